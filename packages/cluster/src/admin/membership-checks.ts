/**
 * Checks whether the logs that are on all nodes have caught up with a change of the cluster's members.
 *
 * The metadata group decides which nodes belong to the cluster, and each log's group adopts these members a little
 * later. Until then a removed node may still be needed, for a log's majority or for data that no other node has yet.
 * Only the leader of the metadata group can run these checks.
 */
import { isJoint, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { learnersToPromote } from "@quipu/log";
import type { ClusterNode } from "../node/cluster-node.ts";
import { type AdminContext, runningMembers } from "./admin-context.ts";

/** The members of the cluster, in the form that the checks need. */
interface ClusterMembers {
  /** The leader, which runs the check. */
  readonly self: MemberId;
  readonly members: readonly MemberId[];
  readonly voters: readonly MemberId[];
  readonly isAlive: (member: MemberId) => boolean;
  /** True unless the member belongs to the leaving node. */
  readonly stays: (member: MemberId) => boolean;
}

/**
 * Returns the reason why the cluster's members may not change again yet, or undefined if they may. Given the number
 * of a `leaving` node, also checks that the others can continue without it.
 */
export function whyLogsLag(admin: AdminContext, leaving?: number): string | undefined {
  const { view } = admin.requireLeader();
  if (isJoint(view.configuration) || view.configurationIndex > view.committed) {
    return "the members of the cluster are being changed";
  }
  const active = new Set(runningMembers(view));
  const cluster: ClusterMembers = {
    self: view.member,
    members: membersOf(view.configuration),
    voters: view.configuration.voters,
    isAlive: (member) => active.has(member),
    stays: (member) => nodeOf(member) !== leaving,
  };
  const remaining = cluster.voters.filter(cluster.stays);
  const running = remaining.filter(cluster.isAlive).length;
  if (running * 2 <= remaining.length) return fewRunning(running, remaining.length, "the cluster");
  const behind = firstReason(admin, (shard) => unsettled(admin, shard) ?? membersBehind(admin, shard, cluster));
  return behind ?? (leaving === undefined ? undefined : dataMissing(admin, cluster));
}

/** Returns the reason why the removed node may not be stopped yet, or undefined if it may. */
export function whyStillNeeded(admin: AdminContext, removed: number): string | undefined {
  const { view } = admin.requireLeader();
  const members = membersOf(view.configuration);
  const isLeftOver = (member: MemberId): boolean => nodeOf(member) === removed && !members.includes(member);
  const splitting = splitText(admin.node);
  if (splitting !== undefined) return splitting;
  return firstReason(admin, (shard) => {
    const { segmentMembers } = admin.node.logOf(shard);
    const isNeeded = typeof segmentMembers === "object" && segmentMembers.members.some(isLeftOver);
    if (isNeeded) return `${logName(admin, shard)} still needs ${admin.nameOf(removed)}`;
    return unsettled(admin, shard);
  });
}

/**
 * Describes a group in which the node still votes although another node could take its vote. Undefined if there is
 * none.
 */
export function whyStillVoting(admin: AdminContext, node: number): string | undefined {
  const { view } = admin.requireLeader();
  const { draining } = admin.topology;
  const targets = runningMembers(view).filter((member) => !draining.includes(nodeOf(member)));
  const name = admin.nameOf(node);
  const { voters, learners } = view.configuration;
  if (isAmong(node, voters) && targets.some((member) => learners.includes(member)))
    return `${name} still votes in the cluster`;
  return firstReason(admin, (shard) => {
    const { segmentMembers } = admin.node.logOf(shard);
    if (typeof segmentMembers !== "object" || !isAmong(node, segmentMembers.voters)) return undefined;
    // Each log promotes its own learners, so all nodes may vote in it while some are only learners in the metadata
    // group. In that case no node can take the vote.
    const hasTarget = targets.some((member) => !segmentMembers.voters.includes(member));
    return hasTarget ? `${name} still votes in ${logName(admin, shard)}` : undefined;
  });
}

/** True if the node votes in the metadata group, or in a log that is on every node. */
export function hasVote(admin: AdminContext, node: number): boolean {
  const { view } = admin.requireLeader();
  const log = firstReason(admin, (shard) => {
    const { segmentMembers } = admin.node.logOf(shard);
    return typeof segmentMembers === "object" && isAmong(node, segmentMembers.voters)
      ? logName(admin, shard)
      : undefined;
  });
  return isAmong(node, view.configuration.voters) || log !== undefined;
}

/** Returns the first reason that `check` finds. It skips the logs whose placement lists their nodes. */
function firstReason({ node }: AdminContext, check: (shard: number) => string | undefined): string | undefined {
  for (const shard of node.shards.map.shards) {
    const reason = node.placementOf(shard).isEverywhere ? check(shard) : undefined;
    if (reason !== undefined) return reason;
  }
  return undefined;
}

function unsettled(admin: AdminContext, shard: number): string | undefined {
  const log = admin.node.logOf(shard);
  if (log.log.chain().next !== undefined) return `${logName(admin, shard)} is moving to another segment`;
  const { segmentMembers } = log;
  if (segmentMembers === undefined) return `the leader of the cluster has no replica of ${logName(admin, shard)} yet`;
  if (segmentMembers === "service" || segmentMembers.isCommitted) return undefined;
  return `the members of ${logName(admin, shard)} are being changed`;
}

function membersBehind(
  admin: AdminContext,
  shard: number,
  { members, voters, isAlive, stays }: ClusterMembers,
): string | undefined {
  const { segmentMembers } = admin.node.logOf(shard);
  if (typeof segmentMembers !== "object") return undefined;
  const log = logName(admin, shard);
  const gone = segmentMembers.members.find((member) => !members.includes(member));
  if (gone !== undefined) return `${log} still needs ${admin.nameOf(nodeOf(gone))}, which has left the cluster`;
  const remaining = segmentMembers.voters.filter(stays);
  // A node that is down cannot be added, and a draining node gets no vote. Neither may block the replacement of other
  // nodes.
  const { draining } = admin.topology;
  const mayVote = (member: MemberId): boolean => isAlive(member) && !draining.includes(nodeOf(member));
  const missing = voters.filter((member) => mayVote(member) && !segmentMembers.voters.includes(member));
  const [first] = missing.filter(stays);
  // If the log already has the maximum number of voters, a node gets its vote only after another has left.
  const promotable = learnersToPromote(segmentMembers.voters.length, missing.length, admin.topology.votersMax);
  if (first !== undefined && promotable > 0) return `${admin.nameOf(nodeOf(first))} does not vote in ${log} yet`;
  const running = remaining.filter(isAlive).length;
  return running * 2 > remaining.length ? undefined : fewRunning(running, remaining.length, log);
}

/**
 * Returns the reason to wait if too few remaining voters have all data. After an engine switch, members may vote
 * before they have copied the data from the earlier members.
 */
function dataMissing(
  admin: AdminContext,
  { self, members, voters, isAlive, stays }: ClusterMembers,
): string | undefined {
  const { node } = admin;
  const needed = node.chainVersions;
  if (node.chainVersionsReached < needed) return "the leader of the cluster does not have all data yet";
  // If the leaving node is down, its data cannot be copied, so there is nothing to wait for.
  if (!members.some((member) => !stays(member) && isAlive(member))) return undefined;
  const remaining = voters.filter(stays);
  const hasAll = (member: MemberId): boolean =>
    member === self || (isAlive(member) && admin.chainVersionsOf(member) >= needed);
  const missing = remaining.filter((member) => !hasAll(member));
  if (missing.length * 2 < remaining.length) return undefined;
  return `${missing.map((member) => admin.nameOf(nodeOf(member))).join(" and ")} still copy the data`;
}

function logName(admin: AdminContext, shard: number): string {
  return admin.node.shards.map.shards.length === 1 ? "the log" : `the log of shard ${shard}`;
}

/**
 * Describes a split in progress, or returns undefined if there is none. No node may be shut down during a split: the
 * new shard is not in the map yet, so no check notices if its log needs that node.
 */
export function splitText({ shards }: Pick<ClusterNode, "shards">): string | undefined {
  const [split] = shards.map.splits;
  return split && `shard ${split.shard} is being split`;
}

function isAmong(node: number, members: readonly MemberId[]): boolean {
  return members.some((member) => nodeOf(member) === node);
}

function fewRunning(running: number, remaining: number, where: string): string {
  return `only ${running} of the ${remaining} voters that would remain in ${where} are running`;
}
