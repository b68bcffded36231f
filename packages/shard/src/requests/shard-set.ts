/** The shards of the cluster, as the router and the coordinator of this node use them. */
import type { ShardMap } from "@quipu/routing";
import type { ShardHandler } from "./caller.ts";

export interface ShardSet {
  /** The shard map. It is replaced by a new object when the shards change. */
  readonly map: ShardMap;
  /** Returns the request handler of a shard in `map`. It refuses commands while the replica does not serve. */
  handler(shard: number): ShardHandler;
  /** True if the position is so far ahead that the shard's log has jumped for a merge of which this node knows nothing. */
  isBeyondLog?(shard: number, position: number): boolean;
  /** True if the shard's log has no leader, so that the shard does not answer. */
  isLeaderless?(shard: number): boolean;
}
