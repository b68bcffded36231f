/**
 * Starts a node's two controllers for shard placement: one for its own replicas, and one for the moves of the shards
 * that it leads.
 */
import type { Configuration } from "@quipu/consensus";
import type { Clock, Random } from "@quipu/core";
import type { ClusterFailpoint, ControllerMonitor } from "@quipu/shard";
import type { ClusterLog } from "../backends/node-log.ts";
import type { LogView } from "../logs/log-view.ts";
import type { NodeShards } from "../shards/node-shards.ts";
import { PlacementController } from "./placement-controller.ts";
import { ReplicaController } from "./replica-controller.ts";

export interface NodePlacementOptions {
  readonly log: ClusterLog;
  /** The logs, by shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  readonly shards: NodeShards;
  /** Returns the members of the cluster, or undefined if they are not known. */
  readonly cluster: () => Configuration | undefined;
  readonly clock: Clock;
  readonly random: Random;
  readonly engineOfSeveral: string;
  readonly onFatal: (error: unknown) => void;
  readonly failpoint: ClusterFailpoint | undefined;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

export class NodePlacement {
  readonly #follower: ReplicaController;
  readonly #controller: PlacementController;

  constructor({ log, logs, shards, cluster, failpoint, ...common }: NodePlacementOptions) {
    const { placements, chainOf, engines: groups } = log.opening;
    const parts = { ...common, member: log.member, placements, chainOf };
    for (const [shard, replica] of shards.entries()) chainOf(shard).follow(replica);
    this.#controller = new PlacementController({ ...parts, logs, cluster, failpoint });
    const onLog = (shard: number, opened: LogView["log"]): void => logs.get(shard)?.reopened(opened);
    this.#follower = new ReplicaController({ ...parts, groups, shards, logs, onLog, failpoint });
  }

  /** Stops both controllers. Resolves when no replica is being added or removed any more. */
  async close(): Promise<void> {
    this.#controller.close();
    await this.#follower.close();
  }
}
