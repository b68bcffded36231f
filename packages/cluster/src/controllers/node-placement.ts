/** What a node of a cell does about the placements of the shards: its own replicas, and the moves of those whose log it leads. */
import type { Configuration } from "@quipu/consensus";
import type { Clock, Random } from "@quipu/core";
import type { CellMutation } from "@quipu/shard";
import type { CellLog } from "../backends/node-log.ts";
import type { LogView } from "../logs/log-view.ts";
import type { NodeShards } from "../shards/node-shards.ts";
import { PlacementKeeper } from "./placement-keeper.ts";
import { ReplicaFollower } from "./replica-follower.ts";

export interface NodePlacementOptions {
  readonly log: CellLog;
  /** By shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  readonly shards: NodeShards;
  /** Who belongs to the cell; undefined: not known. */
  readonly cell: () => Configuration | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly engineOfSeveral: string;
  readonly onFatal: (error: unknown) => void;
  readonly mutation: CellMutation | undefined;
}

export class NodePlacement {
  readonly #follower: ReplicaFollower;
  readonly #keeper: PlacementKeeper;

  constructor({ log, logs, shards, cell, mutation, ...common }: NodePlacementOptions) {
    const { placements, chainOf, engines: groups } = log.opening;
    const parts = { ...common, member: log.member, placements, chainOf };
    for (const [shard, replica] of shards.entries()) chainOf(shard).follow(replica);
    this.#keeper = new PlacementKeeper({ ...parts, logs, cell, mutation });
    const onLog = (shard: number, opened: LogView["log"]): void => logs.get(shard)?.reopened(opened);
    this.#follower = new ReplicaFollower({ ...parts, groups, shards, logs, onLog, mutation });
  }

  /** Resolves when no replica comes or goes any more. */
  async close(): Promise<void> {
    this.#keeper.close();
    await this.#follower.close();
  }
}
