/**
 * Checks whether the logs have caught up with a change of the cluster's members.
 *
 * The metadata group decides which nodes belong to the cluster, and each log's group adopts these members a little
 * later. Until then a removed node may still be needed, for a log's majority or for data that no other node has yet.
 * Only the leader of the metadata group can run these checks.
 */
import { type CoreView, isJoint, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { groupSettings, learnersToPromote } from "@quipu/log";
import type { ClusterNode } from "../node/cluster-node.ts";

export interface FollowedLogsOptions {
  readonly node: Pick<ClusterNode, "shards" | "logOf" | "chainVersions" | "chainVersionsReached" | "topology">;
  /**
   * Returns the last {@link ClusterNode.chainVersionsReached} that a member has reported, or undefined if it has
   * reported none.
   */
  readonly reachedBy: (member: MemberId) => number | undefined;
  /** Returns a node's name, for messages. */
  readonly nameOf: (node: number) => string;
}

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

/** Reports which log, if any, has not adopted the cluster's current members yet. */
export class FollowedLogs {
  readonly #options: FollowedLogsOptions;

  constructor(options: FollowedLogsOptions) {
    this.#options = options;
  }

  /**
   * Returns the reason why the cluster's members may not change again yet, or undefined if they may. Given the number
   * of a `leaving` node, also checks that the others can continue without it.
   */
  behind(view: CoreView, leaving?: number): string | undefined {
    if (isJoint(view.configuration) || view.configurationIndex > view.committed) {
      return "the members of the cluster are being changed";
    }
    const active = new Set(view.progress.filter((each) => each.active).map(({ member }) => member));
    const cluster: ClusterMembers = {
      self: view.member,
      members: membersOf(view.configuration),
      voters: view.configuration.voters,
      isAlive: (member) => member === view.member || active.has(member),
      stays: (member) => nodeOf(member) !== leaving,
    };
    const remaining = cluster.voters.filter(cluster.stays);
    const running = remaining.filter(cluster.isAlive).length;
    if (running * 2 <= remaining.length) return fewRunning(running, remaining.length, "the cluster");
    const behind = this.#first((shard) => this.#unsettled(shard) ?? this.#membersBehind(shard, cluster));
    return behind ?? (leaving === undefined ? undefined : this.#dataMissing(cluster));
  }

  /** Returns the reason why the removed node `left` may not be stopped yet, or undefined if it may. */
  stillNeeds(view: CoreView, left: number): string | undefined {
    const members = membersOf(view.configuration);
    const isLeftOver = (member: MemberId): boolean => nodeOf(member) === left && !members.includes(member);
    const splitting = splitText(this.#options.node);
    if (splitting !== undefined) return splitting;
    return this.#first((shard) => {
      const { segmentMembers } = this.#options.node.logOf(shard);
      const isNeeded = typeof segmentMembers === "object" && segmentMembers.members.some(isLeftOver);
      if (isNeeded) return `${this.#logName(shard)} still needs ${this.#options.nameOf(left)}`;
      return this.#unsettled(shard);
    });
  }

  /**
   * Describes a group in which the node still votes although another node could take its vote. Undefined if there is
   * none.
   */
  votesOf(view: CoreView, node: number): string | undefined {
    const draining = this.#options.node.topology?.draining ?? [];
    const running = [view.member, ...view.progress.filter(({ active }) => active).map(({ member }) => member)];
    const targets = running.filter((member) => !draining.includes(nodeOf(member)));
    const name = this.#options.nameOf(node);
    const { voters, learners } = view.configuration;
    if (isAmong(node, voters) && targets.some((member) => learners.includes(member)))
      return `${name} still votes in the cluster`;
    return this.#first((shard) => {
      const { segmentMembers } = this.#options.node.logOf(shard);
      if (typeof segmentMembers !== "object" || !isAmong(node, segmentMembers.voters)) return undefined;
      // Each log promotes its own learners, so all nodes may vote in it while some are only learners in the metadata
      // group. In that case no node can take the vote.
      const hasTarget = targets.some((member) => !segmentMembers.voters.includes(member));
      return hasTarget ? `${name} still votes in ${this.#logName(shard)}` : undefined;
    });
  }

  /** True if the node votes in the metadata group, or in a log that is on every node. */
  votes(view: CoreView, node: number): boolean {
    const log = this.#first((shard) => {
      const { segmentMembers } = this.#options.node.logOf(shard);
      return typeof segmentMembers === "object" && isAmong(node, segmentMembers.voters)
        ? this.#logName(shard)
        : undefined;
    });
    return isAmong(node, view.configuration.voters) || log !== undefined;
  }

  #first(check: (shard: number) => string | undefined): string | undefined {
    const { shards, topology } = this.#options.node;
    // The log of a placed shard follows its placement, not the members of the cluster.
    for (const shard of shards.map.shards.filter((each) => topology?.placementOf(each).isEverywhere)) {
      const reason = check(shard);
      if (reason !== undefined) return reason;
    }
    return undefined;
  }

  #unsettled(shard: number): string | undefined {
    const log = this.#options.node.logOf(shard);
    if (log.log.chain().next !== undefined) return `${this.#logName(shard)} is moving to another segment`;
    const { segmentMembers } = log;
    if (segmentMembers === undefined) return `the leader of the cluster has no replica of ${this.#logName(shard)} yet`;
    if (segmentMembers === "service" || segmentMembers.isSettled) return undefined;
    return `the members of ${this.#logName(shard)} are being changed`;
  }

  #membersBehind(shard: number, { members, voters, isAlive, stays }: ClusterMembers): string | undefined {
    const { segmentMembers } = this.#options.node.logOf(shard);
    if (typeof segmentMembers !== "object") return undefined;
    const log = this.#logName(shard);
    const gone = segmentMembers.members.find((member) => !members.includes(member));
    if (gone !== undefined) return `${log} still needs ${this.#nameOf(gone)}, which has left the cluster`;
    const remaining = segmentMembers.voters.filter(stays);
    // A node that is down cannot be added, and a draining node gets no vote. Neither may block the replacement of other
    // nodes.
    const draining = this.#options.node.topology?.draining ?? [];
    const mayVote = (member: MemberId): boolean => isAlive(member) && !draining.includes(nodeOf(member));
    const missing = voters.filter((member) => mayVote(member) && !segmentMembers.voters.includes(member));
    const [first] = missing.filter(stays);
    // If the log already has the maximum number of voters, a node gets its vote only after another has left.
    const coming = learnersToPromote(segmentMembers.voters.length, missing.length, groupSettings.votersMax);
    if (first !== undefined && coming > 0) return `${this.#nameOf(first)} does not vote in ${log} yet`;
    const running = remaining.filter(isAlive).length;
    return running * 2 > remaining.length ? undefined : fewRunning(running, remaining.length, log);
  }

  /**
   * Returns the reason to wait if too few remaining voters have all data. After an engine switch, members may vote
   * before they have copied the data from the earlier members.
   */
  #dataMissing({ self, members, voters, isAlive, stays }: ClusterMembers): string | undefined {
    const { node, reachedBy } = this.#options;
    const needed = node.chainVersions;
    if (node.chainVersionsReached < needed) return "the leader of the cluster does not have all data yet";
    // If the leaving node is down, its data cannot be copied, so there is nothing to wait for.
    if (!members.some((member) => !stays(member) && isAlive(member))) return undefined;
    const remaining = voters.filter(stays);
    const hasAll = (member: MemberId): boolean =>
      member === self || (isAlive(member) && (reachedBy(member) ?? 0) >= needed);
    const missing = remaining.filter((member) => !hasAll(member));
    if (missing.length * 2 < remaining.length) return undefined;
    return `${missing.map((member) => this.#nameOf(member)).join(" and ")} still copy the data`;
  }

  #nameOf(member: MemberId): string {
    return this.#options.nameOf(nodeOf(member));
  }

  #logName(shard: number): string {
    return this.#options.node.shards.map.shards.length === 1 ? "the log" : `the log of shard ${shard}`;
  }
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
