/**
 * Drains and removes nodes at an operator's request. Runs on the leader of the metadata group.
 *
 * All checks come before the first change. A call that times out rejects with the reason, and calling it again resumes
 * the work.
 */
import { type CoreView, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { ConsensusGroup } from "@quipu/log";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { MemberChanges } from "./member-changes.ts";
import { refuse } from "./refusal.ts";
import type { ShardMoves } from "./shard-moves.ts";

export interface DeparturesOptions {
  readonly node: ClusterNode;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly members: MemberChanges;
  readonly moves: ShardMoves;
  /** Returns a node's name, for messages. */
  readonly nameOf: (node: number) => string;
  /** Removes the node from the list of nodes that the cluster admits. */
  readonly decommission: (node: number) => Promise<void>;
}

/**
 * The timeout of a leadership transfer, which takes a round trip and an election. The consensus core gives up after one
 * election timeout.
 */
const transferMsMax = 5_000;
const pollMs = 5;

/** Drains and removes nodes. Its methods must be called on the leader of the metadata group. */
export class Departures {
  readonly #options: DeparturesOptions;

  constructor(options: DeparturesOptions) {
    this.#options = options;
  }

  /**
   * Moves all replicas and leaders off the node. Resolves to false if the node led the cluster: it has then handed
   * leadership to another voter, and the request must be repeated there.
   */
  async drain(node: number, untilMs: number): Promise<boolean> {
    this.requireOthers(node);
    if (await this.#handOver(node)) return false;
    await this.#options.moves.drain(node, untilMs);
    return true;
  }

  /**
   * Removes a drained node from the cluster. Resolves to true when its process can be stopped, or to false if
   * leadership was handed over as in {@link drain}.
   */
  async remove(node: number, untilMs: number): Promise<boolean> {
    const { moves, decommission } = this.#options;
    this.requireOthers(node);
    this.#requireEmpty(node);
    if (await this.#handOver(node)) return false;
    await moves.beginDrain(node);
    try {
      // Check again: a move to the node may have begun just before the drain.
      this.#requireEmpty(node);
    } catch (error) {
      await moves.endDrain(node);
      throw error;
    }
    await this.#removeMembers(node, untilMs);
    // Decommission only after that: nodes do not connect to an unlisted node, and the logs may have needed this one
    // until here.
    await decommission(node);
    // The node may have asked to rejoin before it was decommissioned.
    await this.#removeMembers(node, untilMs);
    await moves.endDrain(node);
    return true;
  }

  /** Completes the removals that an earlier leader had to give up after it had decommissioned the node. */
  async completeRemovals(isDecommissioned: (node: number) => boolean, untilMs: number): Promise<void> {
    const { members, moves, nameOf, node: own } = this.#options;
    // This read through a quorum brings the draining marks up to date, and shows whether this node still leads.
    await own.topology?.sync();
    const present = membersOf(members.requireLeader().view.configuration).map(nodeOf);
    for (const node of new Set([...present, ...(own.topology?.draining ?? [])].filter(isDecommissioned))) {
      if (await this.#handOver(node))
        throw new QuipuError("OVERLOADED", `${nameOf(node)} does not lead any more; retry`);
      await this.#removeMembers(node, untilMs);
      await moves.endDrain(node);
    }
  }

  /** Removes the node's members. Resolves when no log of any shard needs the node any more. */
  async #removeMembers(node: number, untilMs: number): Promise<void> {
    const { members, moves } = this.#options;
    await members.removeMembers(node, untilMs);
    // At the last moment, the planner or another operator may have placed a shard that had been on every node, or
    // chosen this node for a shard.
    await moves.releaseShards(node, untilMs);
  }

  /** Throws INVALID_ARGUMENT unless a majority of the voters that would remain without the node is running. */
  requireOthers(node: number): void {
    const { members, nameOf } = this.#options;
    const { view } = members.requireLeader();
    const voters = view.configuration.voters.filter((member) => nodeOf(member) !== node);
    if (voters.length === 0) {
      throw refuse(`${nameOf(node)} is the last voter of the cluster. Let another node join first`);
    }
    const active = voters.filter((member) => isActive(view, member));
    if (active.length * 2 > voters.length) return;
    throw refuse(
      `only ${active.length} of the ${voters.length} voters that would remain are running. Start them first`,
    );
  }

  /** Transfers leadership to another voter if the node leads the cluster. Resolves to true if it did. */
  async #handOver(node: number): Promise<boolean> {
    const { members, nameOf, node: own } = this.#options;
    const { group, view } = members.requireLeader();
    if (nodeOf(view.member) !== node) return false;
    const able = view.progress.filter(({ member, active }) => active && view.configuration.voters.includes(member));
    const [best] = able.toSorted((left, right) => right.match - left.match);
    if (best === undefined) throw refuse(`${nameOf(node)} leads the cluster, and no other voter can be reached`);
    // With a single shard, the leader of its log soon becomes the cluster's leader too, so transfer both.
    const log = own.shards.map.shards.length === 1 ? own.logGroup : undefined;
    const leadsLog = log !== undefined && log !== group && log.leadership.role === "leader";
    if (leadsLog && log.inspect().configuration.voters.includes(best.member)) await this.#transfer(log, best.member);
    await this.#transfer(group, best.member);
    return true;
  }

  async #transfer(group: ConsensusGroup, to: MemberId): Promise<void> {
    const { clock, nameOf } = this.#options;
    const startMs = clock.monotonicMs();
    group.transferLeadership(to);
    while (group.inspect().leader !== to) {
      if (clock.monotonicMs() - startMs > transferMsMax) {
        const name = nameOf(nodeOf(to));
        throw new QuipuError("OVERLOADED", `${name} did not become the leader within ${transferMsMax} ms; retry`);
      }
      await new Promise<void>((resolve) => void clock.setTimer(pollMs, resolve));
    }
  }

  /**
   * Throws if the node still has a replica of a placed shard, which would lose that replica. A node that is no longer a
   * member is not checked, because its removal can only go forward.
   */
  #requireEmpty(node: number): void {
    const { members, moves, nameOf } = this.#options;
    const present = membersOf(members.requireLeader().view.configuration);
    if (!present.some((member) => nodeOf(member) === node)) return;
    const shards = moves.placedOn(node);
    if (shards.length === 0) return;
    const which = shards.length === 1 ? `shard ${shards[0]}` : `${shards.length} shards`;
    throw refuse(`${nameOf(node)} has a replica of ${which}; first: quipu cluster drain ${nameOf(node)}`);
  }
}

function isActive({ member: self, progress }: CoreView, member: MemberId): boolean {
  return member === self || progress.some((each) => each.member === member && each.active);
}
