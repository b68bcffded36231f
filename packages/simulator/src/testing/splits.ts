/** Begins splits in tests. */
import { type ClusterNode, toStoredMap } from "@quipu/cluster";
import { invariant } from "@quipu/core";
import type { ShardSplit, SlotSet } from "@quipu/routing";

/** Requests a split and announces it at once, without waiting for the leader's copy. It is then certain to happen. */
export async function announceSplit(
  { topology }: ClusterNode,
  shard: number,
  leaving: SlotSet,
  isPlanned: boolean = false,
): Promise<ShardSplit> {
  await topology?.change({ type: "requestSplit", shard, leaving, isPlanned });
  const { splits = [], past = [] } = (await topology?.change({ type: "announceSplit", shard }))?.map ?? {};
  const split = [...past, ...splits].findLast((each) => each.shard === shard);
  invariant(split !== undefined, `the split of shard ${shard} was not announced`);
  return split;
}

/** Lets the next shard of the cluster get this number, as after very many splits. */
export async function skipShardNumbers({ topology, metadata }: ClusterNode, nextShard: number): Promise<void> {
  const stored = await metadata?.get("shards");
  invariant(stored !== undefined && topology?.map !== undefined, "the cluster has no shard map");
  const value = new TextEncoder().encode(JSON.stringify(toStoredMap(topology.map.with({ nextShard }))));
  await metadata?.compareAndSet("shards", stored.version, value);
}
