/**
 * Finds out whether a node is running now. The leader counts a node as running for up to two election timeouts after it
 * has died, so that alone is no reason to refuse a request for good.
 */
import { nodeOf } from "@quipu/consensus";
import { waitUntil } from "@quipu/core";
import { runningMembers } from "../controllers/node-controller.ts";
import type { AdminContext } from "./admin-context.ts";
import { featureLevels } from "./upgrade.ts";

/** `unknown`: the leader counts the node as running, but it has not responded. It may be loading its state. */
export type Liveness = "running" | "down" | "unknown";

const wait = { timeoutMs: 5_000, pollMs: 20 };

/**
 * Waits until the node responds to a request, or the leader stops counting it as running. Rejects like
 * {@link AdminContext.requireLeader}.
 */
export async function livenessOf(admin: AdminContext, node: number): Promise<Liveness> {
  const runningMember = () =>
    runningMembers(admin.requireLeader().view, admin.node).find((member) => nodeOf(member) === node);
  const member = runningMember();
  if (member === undefined) return "down";
  if (member === admin.node.member) return "running";
  let hasResponded = false;
  // Any request that every node answers itself would do.
  admin.peers.ask(member, { type: featureLevels.type })?.then(
    () => (hasResponded = true),
    () => undefined,
  );
  if (!(await waitUntil(admin.clock, wait, () => hasResponded || runningMember() === undefined))) return "unknown";
  return hasResponded ? "running" : "down";
}
