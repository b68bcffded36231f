/**
 * How nodes leave a cluster when an operator asks for it, on the node that leads the metadata group: a node is drained, and then taken out.
 * Everything is checked before the first change. What takes too long is refused with the reason; asked again, it goes on where it was.
 */
import { type CoreView, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, QuipuError } from "@quipu/core";
import type { ConsensusGroup } from "@quipu/log";
import { drainingKey } from "../metadata/register-names.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { MemberChanges } from "./member-changes.ts";
import type { ShardMoves } from "./shard-moves.ts";

export interface DeparturesOptions {
  readonly node: ClusterNode;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly members: MemberChanges;
  readonly moves: ShardMoves;
  /** The name of a node, for people. */
  readonly nameOf: (node: number) => string;
  /** Removes the node from the list of those that the cluster lets in. */
  readonly decommission: (node: number) => Promise<void>;
}

/** A transfer takes a round trip and an election; the core gives up after an election timeout. */
const transferMsMax = 5_000;
const pollMs = 5;

export class Departures {
  readonly #options: DeparturesOptions;

  constructor(options: DeparturesOptions) {
    this.#options = options;
  }

  /**
   * Moves everything that the node has to other nodes. Resolves to false if the node led the cluster: then another voter leads now, and has to be
   * asked to go on.
   */
  async drain(node: number, untilMs: number): Promise<boolean> {
    this.requireOthers(node);
    if (await this.#handOver(node)) return false;
    await this.#options.moves.drain(node, untilMs);
    return true;
  }

  /** Takes an empty node out of the cluster. Resolves when its process can be stopped; to false as {@link drain} does. */
  async remove(node: number, untilMs: number): Promise<boolean> {
    const { moves, decommission } = this.#options;
    this.requireOthers(node);
    this.#requireEmpty(node);
    if (await this.#handOver(node)) return false;
    await moves.beginDrain(node);
    try {
      // A move may have begun just before.
      this.#requireEmpty(node);
    } catch (error) {
      await moves.endDrain(node);
      throw error;
    }
    await this.#takeOut(node, untilMs);
    // Only now: other nodes have no connection to one that is not listed, and the logs may have needed it until here.
    await decommission(node);
    // A node that leads in the meantime may not know that yet. If there is one, this one learns of it by asking the others.
    await this.#options.node.metadata?.get(drainingKey);
    // It may have asked to be let in again before that.
    await this.#takeOut(node, untilMs);
    await moves.endDrain(node);
    return true;
  }

  /** Resolves when no log needs the node any more, wherever the replicas of its shard are. */
  async #takeOut(node: number, untilMs: number): Promise<void> {
    const { members, moves } = this.#options;
    await members.takeOut(node, untilMs);
    // The planner, or another operator, may have placed a shard at the last moment that had been on every node, or chosen this one for it.
    await moves.letGo(node, untilMs);
  }

  /** Throws INVALID_ARGUMENT unless the voters that would remain without the node can decide. */
  requireOthers(node: number): void {
    const { members, nameOf } = this.#options;
    const { view } = members.leading();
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

  /** If the node leads the cluster, another voter takes over. Resolves to whether it did. */
  async #handOver(node: number): Promise<boolean> {
    const { members, nameOf, node: own } = this.#options;
    const { group, view } = members.leading();
    if (nodeOf(view.member) !== node) return false;
    const able = view.progress.filter(({ member, active }) => active && view.configuration.voters.includes(member));
    const [best] = able.toSorted((left, right) => right.match - left.match);
    if (best === undefined) throw refuse(`${nameOf(node)} leads the cluster, and no other voter can be reached`);
    // The leader of the only log leads the cluster soon after, so both go.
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
        throw new QuipuError("OVERLOADED", `${name} did not take over within ${transferMsMax} ms; retry`);
      }
      await new Promise<void>((resolve) => void clock.setTimer(pollMs, resolve));
    }
  }

  /** Shards that are on some nodes only would lose a replica. One that is out of the cluster already has no other way than out. */
  #requireEmpty(node: number): void {
    const { members, moves, nameOf } = this.#options;
    const present = membersOf(members.leading().view.configuration);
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

function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", message);
}
