/**
 * Drains and removes nodes at an operator's request. Runs on the leader of the metadata group.
 *
 * All checks come before the first change. A change of members begins when all logs have adopted the previous one. A
 * removal ends when no log needs the removed node, so that it can be stopped. A call that times out rejects with the
 * reason, and calling it again resumes the work.
 */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { bestSuccessor } from "../controllers/leader-spread.ts";
import { type AdminContext, runningMembers } from "./admin-context.ts";
import { hasVote, whyLogsLag, whyStillNeeded, whyStillVoting } from "./membership-checks.ts";
import { refuse } from "./refusal.ts";
import { moveAway, placedOn, requireTargets, whyStillPlaced } from "./shard-moves.ts";

/**
 * Moves all replicas and leaders off the node, and also its vote if another node can take it. The node stays a member.
 * Rejects with INVALID_ARGUMENT, and changes nothing, if there are too few other nodes.
 *
 * Resolves to false if the node led the cluster: it has then handed leadership to another voter, and the request must
 * be repeated there.
 */
export async function drainFully(admin: AdminContext, node: number, untilMs: number): Promise<boolean> {
  requireOthers(admin, node);
  if (await handOver(admin, node)) return false;
  requireTargets(admin, node);
  await beginDrain(admin, node);
  await admin.waitFor(untilMs, "INDOUBT", `${admin.nameOf(node)} is being drained`, async () => {
    await moveAway(admin, node);
    return (
      whyStillPlaced(admin, node) ??
      whyStillLeading(admin, node) ??
      whyLogsLag(admin, node) ??
      whyStillVoting(admin, node)
    );
  });
  return true;
}

/**
 * Removes a drained node from the cluster. Resolves to true when its process can be stopped, or to false if
 * leadership was handed over as in {@link drainFully}.
 */
export async function decommission(admin: AdminContext, node: number, untilMs: number): Promise<boolean> {
  requireOthers(admin, node);
  requireEmpty(admin, node);
  if (await handOver(admin, node)) return false;
  await beginDrain(admin, node);
  try {
    // Check again: a move to the node may have begun just before the drain.
    requireEmpty(admin, node);
  } catch (error) {
    await endDrain(admin, node);
    throw error;
  }
  // A node that rejoins before the logs have dropped it keeps its votes there, so it has to be removed again.
  await admin.waitFor(untilMs, "INDOUBT", `${admin.nameOf(node)} is being removed; do not stop it yet`, async () => {
    await removeEverywhere(admin, node, untilMs);
    const isNeeded = hasVote(admin, node) && admin.failpoint !== "leaves-while-a-log-needs-it";
    return isNeeded ? `${admin.nameOf(node)} has rejoined, and still votes` : undefined;
  });
  // Change the registry only now: nodes do not connect to an unlisted node, and the logs may have needed this one.
  await admin.topology.changeRegistry((all) => ({ ...all, nodes: all.nodes.filter((each) => each.node !== node) }));
  // The node may have rejoined while it was still listed.
  await removeEverywhere(admin, node, untilMs);
  await endDrain(admin, node);
  return true;
}

/** Completes the removals that an earlier leader had to give up after it had taken the node out of the registry. */
export async function completeRemovals(admin: AdminContext, untilMs: number): Promise<void> {
  const { topology } = admin;
  // This also shows whether this node still leads.
  await topology.sync();
  const { nodes = [], nextNode = 0 } = topology.registry ?? {};
  for (const node of new Set([...admin.nodes.all, ...topology.draining])) {
    if (node >= nextNode || nodes.some((each) => each.node === node)) continue;
    if (await handOver(admin, node))
      throw new QuipuError("OVERLOADED", `${admin.nameOf(node)} does not lead any more; retry`);
    await removeEverywhere(admin, node, untilMs);
    await endDrain(admin, node);
  }
}

/** Marks the node as draining, so that it gets no new leaders or replicas. */
export async function beginDrain(admin: AdminContext, node: number): Promise<void> {
  const { all } = admin.nodes;
  await admin.topology.changeDraining((present) => [
    ...new Set([...present.filter((each) => all.includes(each)), node]),
  ]);
}

/** Removes the draining mark, so that the node may get leaders and replicas again. */
export function endDrain(admin: AdminContext, node: number): Promise<void> {
  return admin.topology.changeDraining((present) => present.filter((each) => each !== node));
}

/** Removes all members of a node from the cluster. Resolves when the logs on all nodes no longer need it. */
export async function removeMembers(admin: AdminContext, node: number, untilMs: number): Promise<void> {
  const waits = admin.failpoint !== "leaves-while-a-log-needs-it";
  if (waits && admin.nodes.all.includes(node)) {
    await admin.waitFor(untilMs, "OVERLOADED", `${admin.nameOf(node)} is still in the cluster`, () =>
      whyLogsLag(admin, node),
    );
  }
  if (admin.nodes.all.includes(node)) {
    const { group, view } = admin.requireLeader();
    const stays = (member: MemberId): boolean => nodeOf(member) !== node;
    await group.changeMembers(view.configuration.voters.filter(stays), view.configuration.learners.filter(stays));
  }
  if (waits) await admin.waitFor(untilMs, "INDOUBT", outText(admin, node), () => whyStillNeeded(admin, node));
}

/** Removes the node's members. Resolves when no log of any shard needs the node any more. */
async function removeEverywhere(admin: AdminContext, node: number, untilMs: number): Promise<void> {
  await removeMembers(admin, node, untilMs);
  // At the last moment, the planner or another operator may have moved a shard that had been on every node, or
  // chosen this node for a shard.
  await admin.waitFor(untilMs, "INDOUBT", outText(admin, node), async () => {
    await moveAway(admin, node);
    return whyStillPlaced(admin, node);
  });
}

function outText(admin: AdminContext, node: number): string {
  return `${admin.nameOf(node)} is out of the cluster, but do not stop it yet`;
}

/** Describes a shard that the node still leads. Undefined if there is none. */
function whyStillLeading(admin: AdminContext, node: number): string | undefined {
  const led = admin.node.shards.map.shards.find((shard) => {
    const { leader } = admin.node.leadershipOf(shard);
    return leader !== undefined && nodeOf(leader) === node;
  });
  return led === undefined ? undefined : `${admin.nameOf(node)} still leads shard ${led}`;
}

/** Throws INVALID_ARGUMENT unless a majority of the voters that would remain without the node is running. */
export function requireOthers(admin: AdminContext, node: number): void {
  const { view } = admin.requireLeader();
  const voters = view.configuration.voters.filter((member) => nodeOf(member) !== node);
  if (voters.length === 0)
    throw refuse(`${admin.nameOf(node)} is the last voter of the cluster. Let another node join first`);
  const running = runningMembers(view).filter((member) => voters.includes(member));
  if (running.length * 2 > voters.length) return;
  throw refuse(`only ${running.length} of the ${voters.length} voters that would remain are running. Start them first`);
}

/** Transfers leadership to another voter if the node leads the cluster. Resolves to true if it did. */
async function handOver(admin: AdminContext, node: number): Promise<boolean> {
  const { group, view } = admin.requireLeader();
  if (nodeOf(view.member) !== node) return false;
  const best = bestSuccessor(view);
  if (best === undefined) throw refuse(`${admin.nameOf(node)} leads the cluster, and no other voter can be reached`);
  // With a single shard, the leader of its log soon becomes the cluster's leader too, so transfer both.
  const log = admin.node.shards.map.shards.length === 1 ? admin.node.logGroup : undefined;
  if (log?.leadership.role === "leader" && log.configuration.voters.includes(best)) {
    await admin.transferLeadership(log, best);
  }
  await admin.transferLeadership(group, best);
  return true;
}

/**
 * Throws if the placement of a shard still lists the node. A node that is no longer a member is not checked, because its
 * removal can only go forward.
 */
function requireEmpty(admin: AdminContext, node: number): void {
  const shards = admin.nodes.all.includes(node) ? placedOn(admin, node) : [];
  if (shards.length === 0) return;
  const which = shards.length === 1 ? `shard ${shards[0]}` : `${shards.length} shards`;
  throw refuse(`${admin.nameOf(node)} has a replica of ${which}; first: quipu cluster drain ${admin.nameOf(node)}`);
}
