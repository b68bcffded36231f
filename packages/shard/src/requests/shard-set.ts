/** The shards of which this node has replicas, as the router and the coordinator use them. */
import type { ShardMap } from "@quipu/routing";
import type { ShardHandler } from "./caller.ts";

export interface ShardSet {
  /** A new object if the shards of the cluster have changed. */
  readonly map: ShardMap;
  /** The door of a shard in `map`. It refuses commands while the replica does not serve. */
  handler(shard: number): ShardHandler;
  /** False: the replicas of the shard are on other nodes. Absent: all are here. */
  hasReplica?(shard: number): boolean;
  /** True if its log has no leader, so that it does not answer. */
  isLeaderless?(shard: number): boolean;
}
