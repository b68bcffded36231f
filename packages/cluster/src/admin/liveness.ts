/**
 * Finds out whether a node is running now. The leader counts a node as running for up to two election timeouts after it
 * has died, so that alone is no reason to refuse a request for good.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { waitUntil } from "@quipu/core";
import { runningMembers } from "../controllers/node-controller.ts";
import type { AdminContext } from "./admin-context.ts";
import { featureLevels } from "./upgrade.ts";

/**
 * `sick`: its process responds, but the leader does not count on it. `unknown`: the leader counts on it or has a link to
 * it, but it has not responded. It may be loading its state.
 */
export type Liveness = "running" | "sick" | "down" | "unknown";

const wait = { timeoutMs: 5_000, pollMs: 20 };

/**
 * Waits until the node responds to a request, or the leader has no sign of it any more. Rejects like
 * {@link AdminContext.requireLeader}.
 */
export async function livenessOf(admin: AdminContext, node: number): Promise<Liveness> {
  const isIt = (member: MemberId): boolean => nodeOf(member) === node;
  const runningMember = () => runningMembers(admin.requireLeader().view, admin.node).find(isIt);
  const presentMember = () => runningMember() ?? admin.node.reachable.find(isIt);
  const member = presentMember();
  if (member === undefined) return "down";
  if (member === admin.node.member) return "running";
  let hasResponded = false;
  // Any request that every node answers itself would do.
  admin.peers.ask(member, { type: featureLevels.type })?.then(
    () => (hasResponded = true),
    () => undefined,
  );
  if (!(await waitUntil(admin.clock, wait, () => hasResponded || presentMember() === undefined))) return "unknown";
  if (!hasResponded) return "down";
  return runningMember() === undefined ? "sick" : "running";
}
