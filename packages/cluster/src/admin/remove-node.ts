/**
 * The operations that drain a node, remove it, or replace its machine. Each stores the operator's wish, and then only
 * waits while the controllers carry it out (topology/node-life.ts). If that node leads the cluster, another voter
 * becomes leader and resumes the request.
 */
import { nodeOf } from "@quipu/consensus";
import { formatAddress, isSameAddress, type PeerAddress } from "@quipu/core";
import { z } from "zod";
import { lackOfVoters, runningMembers, whyRelays, whyVotersNeed } from "../controllers/node-controller.ts";
import { type DecommissionNode, shardThatNeeds } from "../topology/node-life.ts";
import { isDeparting, nodeNumbered, type RegisteredNode } from "../topology/node-registry.ts";
import { drainMoves } from "../topology/shard-steps.ts";
import { refuse } from "../topology/state.ts";
import type { AdminContext } from "./admin-context.ts";
import type { ClusterAnswer } from "./answer.ts";
import { livenessOf } from "./liveness.ts";
import { whyMoving } from "./move-shard.ts";
import { addressField, adminOperation, nameField } from "./operation.ts";

/**
 * Moves all replicas and leaders off a node, and its votes if another node can take them. With `isCancelled`, it ends a
 * drain, or a removal that has not passed its point of no return.
 */
export const drainNode = adminOperation({
  type: "drain",
  fields: { name: nameField, isCancelled: z.boolean() },
  runsOn: ["cluster"],
  isResumable: true,
  async run({ name, isCancelled }, admin) {
    const { topology } = admin;
    const untilMs = admin.deadlineMs();
    const registered = await current(admin, name);
    const { node } = registered;
    if (isCancelled) {
      await topology.change({ type: "cancelDrain", node });
      return { text: `${name} can receive replicas and leaders again; anything already moved stays where it is` };
    }
    // Scripts repeat the drain before they repeat a removal.
    if (isDeparting(registered) && registered.replacedAt === undefined) {
      await waitForDeparture(admin, registered, untilMs);
      return removalAnswer(admin, registered);
    }
    requireOthers(admin, node);
    requireTargets(admin, node);
    // This asks all logs anew. If each repetition did so, a drain that outlasts one request would never end.
    if (registered.state !== "draining" || whyNeeded(admin, registered) === undefined)
      await topology.change({ type: "drainNode", node });
    await admin.waitFor(untilMs, `${name} is being drained`, () => {
      if (!topology.draining.includes(node)) throw refuse(`the drain of ${name} was canceled`);
      const { view } = admin.requireLeader();
      return (
        whyNeeded(admin, registered) ??
        whyInCharge(admin, registered) ??
        whyRelays(view, registered, admin.node, topology.draining)
      );
    });
    const how = `quipu cluster remove ${name}`;
    const text = hasVote(admin, node)
      ? `${name} is drained, but it still votes because no other node can take its place. Before you shut it down, run: ${how}`
      : `${name} is drained, and the cluster no longer needs it. You can shut it down. To remove it permanently, run: ${how}`;
    return { text };
  },
});

/** Removes a node permanently. */
export const removeNode = adminOperation({
  type: "remove",
  fields: { name: nameField },
  runsOn: ["cluster"],
  isResumable: true,
  async run({ name }, admin) {
    const untilMs = admin.deadlineMs();
    const registered = await current(admin, name);
    await decommission(admin, { type: "decommissionNode", node: registered.node }, untilMs);
    return removalAnswer(admin, registered);
  },
});

/** Removes the member of a lost machine, so that another machine can join under the same name. */
export const replaceNode = adminOperation({
  type: "replace",
  fields: { name: nameField, address: addressField.optional(), force: z.boolean() },
  runsOn: ["cluster"],
  isResumable: true,
  async run({ name, address, force }, admin) {
    const untilMs = admin.deadlineMs();
    const registered = await current(admin, name);
    const { node, address: former, replacements = 0 } = registered;
    const replacedAt = address ?? former;
    // A replacement that is stored goes on, whatever runs under that name by now. So it cannot be refused any more.
    if (registered.replacedAt !== undefined && isSameAddress(registered.replacedAt, replacedAt))
      await waitForDeparture(admin, registered, untilMs);
    else await decommission(admin, await replacementOf(admin, registered, replacedAt, force), untilMs);
    const after = nodeNumbered(admin.topology.registry, node);
    if (after === undefined || (after.replacements ?? 0) <= replacements || !isSameAddress(after.address, replacedAt))
      throw refuse(`the replacement of ${name} was canceled`);
    const where = address === undefined ? "" : ` at ${formatAddress(address)}`;
    return { text: `start ${name}${where} with an empty data directory; it will replace the old node automatically` };
  },
});

/** Returns the change that begins a replacement. Throws INVALID_ARGUMENT if the node's process stands in its way. */
async function replacementOf(
  admin: AdminContext,
  { name, node, address: from, replacements = 0 }: RegisteredNode,
  replacedAt: PeerAddress,
  force: boolean,
): Promise<DecommissionNode> {
  if (nodeOf(admin.requireLeader().view.member) === node)
    throw refuse(`${name} is the leader, so it is alive and does not need to be replaced`);
  const isAlive = (await livenessOf(admin, node)) !== "down";
  // The leader stores the address of every node that is connected, which would undo the replacement.
  if (isAlive && !isSameAddress(replacedAt, from)) {
    const advice = "Stop it first. If you can't, drain and remove it, and give the new machine another name";
    throw refuse(`${name} is still running at ${formatAddress(from)}. ${advice}`);
  }
  if (isAlive && !force) throw refuse(`${name} is alive; stop it first, or add --force`);
  // For a process that runs, however sick, --force only says that it may go. It does not declare its data lost.
  const running = isAlive ? [...admin.nodes.running, node] : force ? undefined : admin.nodes.running;
  return { type: "decommissionNode", node, replacedAt, replacements, from, running };
}

/** Returns a node's entry. Whoever hears that the name is unknown switches the machine off, so a stale copy won't do. */
async function current(admin: AdminContext, name: string): Promise<RegisteredNode> {
  await admin.topology.sync();
  return admin.registered(name);
}

/** Begins the departure of a node, and resolves when it is complete or was cancelled. */
function decommission(admin: AdminContext, change: DecommissionNode, untilMs: number): Promise<void> {
  const { topology } = admin;
  const { node } = change;
  return admin.inTurn(async () => {
    // A refusal says that the node stays, but a departure that is stored goes on as soon as the voters are back.
    if (topology.registry?.nodes.find(isDeparting)?.node !== node) requireOthers(admin, node);
    await topology.change(change);
    await waitForDeparture(admin, change, untilMs);
  });
}

function waitForDeparture(admin: AdminContext, who: Omit<DecommissionNode, "type">, untilMs: number): Promise<void> {
  const { node, replacedAt } = who;
  const what = `${admin.nameOf(node)} is being ${replacedAt === undefined ? "removed; do not stop it yet" : "replaced"}`;
  return admin.waitFor(untilMs, what, () => {
    const departing = nodeNumbered(admin.topology.registry, node);
    if (departing === undefined || !isDeparting(departing)) return undefined;
    return (
      whyVotersNeed(admin.requireLeader().view, departing, admin.node, admin.topology.draining) ??
      whyNeeded(admin, departing) ??
      "its vote is being removed"
    );
  });
}

/** Returns the answer for a removal that has ended. Throws INVALID_ARGUMENT if it was cancelled. */
function removalAnswer({ topology }: AdminContext, { name, node }: RegisteredNode): ClusterAnswer {
  if (nodeNumbered(topology.registry, node) !== undefined) throw refuse(`the removal of ${name} was canceled`);
  return { text: `${name} was removed from the cluster; you can stop its process and delete its data directory` };
}

function requireOthers(admin: AdminContext, node: number): void {
  const lack = lackOfVoters(admin.requireLeader().view, node, admin.node);
  if (lack !== undefined) throw refuse(`the cluster needs ${admin.nameOf(node)}: ${lack}`);
}

/** Throws INVALID_ARGUMENT unless other nodes can take the replicas and the leaders of this one. */
function requireTargets({ topology, nodes: { running }, nameOf }: AdminContext, node: number): void {
  drainMoves(topology.state, { node, running, replicas: topology.replicas, nowMs: 0 });
  const others = running.filter((each) => each !== node);
  if (others.length === 0 || others.some((each) => !topology.draining.includes(each))) return;
  const what = `${others.map(nameOf).join(" and ")} ${others.length === 1 ? "is" : "are"} drained, so no node is left to lead`;
  throw refuse(`${what}. Remove the drained nodes, or cancel a drain: quipu cluster drain NAME --cancel`);
}

/** Describes a shard that has not given up the node yet. Undefined if there is none. */
function whyNeeded(admin: AdminContext, node: RegisteredNode): string | undefined {
  const shard = shardThatNeeds(admin.topology.state, node);
  if (shard === undefined) return undefined;
  if (admin.topology.placementOf(shard).phase !== "everywhere")
    return `shard ${shard}: ${whyMoving(admin, shard) ?? `it still has a replica on ${node.name}`}`;
  const until = "until a majority of its other voters are running and have all its data";
  return `the log of shard ${shard} needs ${node.name}, ${until}`;
}

/** Describes a role in the metadata group that the node still has, although another node could take it. */
function whyInCharge(admin: AdminContext, { name, node }: RegisteredNode): string | undefined {
  const { view } = admin.requireLeader();
  if (nodeOf(view.member) === node) return `${name} still leads the cluster`;
  const { voters, outgoing, learners } = view.configuration;
  const able = runningMembers(view, admin.node).filter((member) => !admin.topology.draining.includes(nodeOf(member)));
  const hasSuccessor = outgoing.length > 0 || able.some((member) => learners.includes(member));
  const votes = [...voters, ...outgoing].some((member) => nodeOf(member) === node);
  return votes && hasSuccessor ? `${name} still votes in the cluster` : undefined;
}

/** True if the node votes in the metadata group, or in a log that is on all nodes. */
function hasVote({ node: leader, topology }: AdminContext, node: number): boolean {
  const logs = leader.shards.map.shards.flatMap((shard) =>
    topology.placementOf(shard).phase === "everywhere" ? [leader.logOf(shard).segmentMembers] : [],
  );
  return [topology.members, ...logs].some((log) => typeof log === "object" && log.voters.map(nodeOf).includes(node));
}
