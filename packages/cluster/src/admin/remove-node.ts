/**
 * The operations that drain a node and remove it. If that node leads the cluster, another voter becomes leader and
 * resumes the request.
 */
import { z } from "zod";
import { nodeNamed } from "../topology/node-registry.ts";
import type { AdminContext } from "./admin-context.ts";
import { completeRemovals, decommission, drainFully, endDrain } from "./member-changes.ts";
import { hasVote } from "./membership-checks.ts";
import { type AdminOperation, nameField } from "./operation.ts";

/** Moves all replicas off a node, so that it can be removed. With `isCancelled`, the node may get replicas again. */
export interface DrainRequest {
  readonly type: "drain";
  readonly name: string;
  readonly isCancelled: boolean;
}

export const drainNode: AdminOperation<DrainRequest> = {
  type: "drain",
  fields: { name: nameField, isCancelled: z.boolean() },
  runsOn: ["cluster"],
  isResumable: true,
  async run(request, admin) {
    const { name } = request;
    if (request.isCancelled) {
      await endDrain(admin, admin.registered(name).node);
      return { text: `${name} may have replicas and leaders again; what was moved away stays where it is` };
    }
    const node = await leavingNode(name, admin);
    const isDone = await admin.inTurn((untilMs) => drainFully(admin, node, untilMs));
    if (!isDone) return await admin.askLeader(request);
    const isNeeded = hasVote(admin, node);
    const how = `quipu cluster remove ${name}`;
    const text = isNeeded
      ? `${name} has no shard of its own any more, but it still votes, since no other node can take its place. Before you switch it off: ${how}`
      : `${name} is empty: the cluster does not need it any more. You can switch it off. To remove it for good: ${how}`;
    return { text };
  },
};

/** Removes a node permanently. */
export interface RemoveRequest {
  readonly type: "remove";
  readonly name: string;
}

export const removeNode: AdminOperation<RemoveRequest> = {
  type: "remove",
  fields: { name: nameField },
  runsOn: ["cluster"],
  isResumable: true,
  async run(request, admin) {
    const { name } = request;
    const node = await leavingNode(name, admin);
    admin.leaving.set(name, node);
    const isDone = await admin.inTurn((untilMs) => decommission(admin, node, untilMs));
    if (!isDone) return await admin.askLeader(request);
    return { text: `${name} is out of the cluster; its process can be stopped and its data directory removed` };
  },
};

/**
 * Returns the number of a node. A repeated request may name a node that is no longer registered: the name is removed
 * before the last steps, and the answer may have been lost.
 */
async function leavingNode(name: string, admin: AdminContext): Promise<number> {
  const known = nodeNamed(admin.topology.registry, name)?.node ?? admin.leaving.get(name);
  if (known !== undefined) return known;
  // Whoever hears that the name is unknown switches the machine off. So the answer must not come from a stale copy of
  // the registry, nor while the last steps of a removal are missing.
  await admin.inTurn((untilMs) => completeRemovals(admin, untilMs));
  return admin.registered(name).node;
}
