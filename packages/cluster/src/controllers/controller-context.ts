/** The view of its cluster that a node gives to each of its controllers. */
import type { MemberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import type { GroupEngines } from "@quipu/log";
import type { ClusterFailpoint, ControllerContext } from "@quipu/shard";
import type { LogView } from "../logs/log-view.ts";
import type { ShardLog } from "../logs/shard-log.ts";
import type { NodeShards } from "../shards/node-shards.ts";
import type { Topology } from "../topology/topology.ts";

export interface ClusterControllerContext extends ControllerContext {
  readonly clock: Clock;
  readonly member: MemberId;
  readonly topology: Topology;
  /** The consensus groups of this node. */
  readonly groups: Pick<GroupEngines, "group" | "made">;
  /** The open logs, by shard. */
  readonly logs: ReadonlyMap<number, LogView>;
  /** Returns the chain of a shard whose log is open. */
  readonly chainOf: (shard: number) => ShardLog;
  readonly shards: NodeShards;
  /** True if another member reports that it is sick. */
  readonly isSick: (member: MemberId) => boolean;
  /** Called with an unexpected error, such as a broken invariant. */
  readonly onFatal: (error: unknown) => void;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}
