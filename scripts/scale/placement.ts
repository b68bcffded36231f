/** The even placement that the planner aims at: all nodes have about the same number of replicas and of leaders. */
import { systemShard } from "@quipu/cluster";
import type { Replicas } from "./model-node.ts";

/** Returns the nodes of each shard, the leader first. Every node has the first shard. */
export function placeEvenly(nodes: number, shards: number, replicas: number): readonly Replicas[] {
  return Array.from({ length: shards }, (_, shard) => {
    const count = shard === systemShard ? nodes : Math.min(replicas, nodes);
    const leader = shard % nodes;
    // Each round over the nodes uses a different distance, so that a node shares shards with all others and not only
    // with adjacent ones.
    const distance = 1 + (Math.floor(shard / nodes) % Math.max(1, nodes - 1));
    const chosen = new Set([leader]);
    for (let at = leader + distance; chosen.size < count; at += distance) {
      while (chosen.has(at % nodes)) at += 1;
      chosen.add(at % nodes);
    }
    return [...chosen];
  });
}
