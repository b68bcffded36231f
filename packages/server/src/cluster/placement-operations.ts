/**
 * Executes operators' requests about the placement and slots of shards: `quipu shards move`, `quipu shards split`, and
 * the cancellation of `quipu cluster drain`. It runs on the node that leads the cluster.
 */
import { type ClusterNode, requestSplit, type ShardMoves, untilSplit, upperHalf } from "@quipu/cluster";
import type { Clock } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import type { ClusterAnswer, ClusterRequest } from "../api/cluster-requests.ts";

export type DrainRequest = Extract<ClusterRequest, { readonly type: "drain" }>;

export interface PlacementOperationsOptions {
  readonly node: ClusterNode;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly moves: ShardMoves;
  /** Returns the number of the node with this name. Throws INVALID_ARGUMENT if there is none. */
  readonly numberOf: (name: string) => number;
}

export class PlacementOperations {
  readonly #node: ClusterNode;
  readonly #clock: PlacementOperationsOptions["clock"];
  readonly #moves: ShardMoves;
  readonly #numberOf: PlacementOperationsOptions["numberOf"];

  constructor({ node, clock, moves, numberOf }: PlacementOperationsOptions) {
    this.#node = node;
    this.#clock = clock;
    this.#moves = moves;
    this.#numberOf = numberOf;
  }

  async moveShard(
    { shard, to }: Extract<ClusterRequest, { readonly type: "moveShard" }>,
    untilMs: number,
  ): Promise<ClusterAnswer> {
    await this.#moves.move(shard, to.map(this.#numberOf), untilMs);
    const wanted = this.#node.placements?.replicas ?? to.length;
    const fewer = `. Shards of this cluster are to have ${wanted}, so the planner adds the others, unless it is off`;
    return { text: `shard ${shard} has its replicas on ${to.join(", ")}${to.length < wanted ? fewer : ""}` };
  }

  async splitShard(
    { shard, slots }: Extract<ClusterRequest, { readonly type: "splitShard" }>,
    untilMs: number,
  ): Promise<ClusterAnswer> {
    const own = this.#node.shards.map.rangesOf(shard);
    const half = (): readonly { readonly first: number; readonly last: number }[] =>
      own.length === 0 ? [] : upperHalf({ slots: own, busiestSlots: [], commandsPerSecond: 0 }, "keys");
    const leaving = SlotSet.of((slots ?? half()).map(({ first, last }) => [first, last]));
    const split = await requestSplit(this.#node, shard, leaving);
    await untilSplit(this.#node, split, this.#clock, untilMs);
    const names = leaving.ranges.map(([first, last]) => (first === last ? `${first}` : `${first}-${last}`)).join(", ");
    return { text: `shard ${split.child} is new: it has the slots ${names} of shard ${shard}` };
  }

  async cancelDrain(name: string): Promise<ClusterAnswer> {
    await this.#moves.endDrain(this.#numberOf(name));
    return { text: `${name} may have replicas and leaders again; what was moved away stays where it is` };
  }
}
