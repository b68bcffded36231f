/** Chooses new nodes for the replicas of a node that is being drained. Pure. */
import { QuipuError } from "@quipu/core";
import type { Placement } from "./placement.ts";

export interface DrainRequest {
  readonly node: number;
  /** The placements of all placed shards, by shard. */
  readonly placements: ReadonlyMap<number, Placement>;
  /** The nodes that may take a replica: the other running nodes that are not being drained. */
  readonly takers: readonly number[];
  /** The number of replicas that a shard should have. */
  readonly replicas: number;
  readonly nameOf: (node: number) => string;
}

/**
 * Returns the new nodes of each shard that has a replica on the drained node. Each replica goes to the node with the
 * fewest; a surplus replica is dropped. Throws INVALID_ARGUMENT if there are too few nodes.
 */
export function drainPlan(request: DrainRequest): ReadonlyMap<number, readonly number[]> {
  const { node, placements, takers, nameOf } = request;
  const replicas = new Map(takers.map((taker) => [taker, 0]));
  for (const { nodes } of placements.values()) {
    for (const each of nodes) if (replicas.has(each)) replicas.set(each, (replicas.get(each) ?? 0) + 1);
  }
  const plan = new Map<number, readonly number[]>();
  for (const [shard, { nodes }] of placements) {
    if (!nodes.includes(node)) continue;
    const staying = nodes.filter((each) => each !== node);
    const [taker] = takers
      .filter((each) => !staying.includes(each))
      .toSorted((left, right) => (replicas.get(left) ?? 0) - (replicas.get(right) ?? 0) || left - right);
    if (staying.length >= request.replicas) {
      plan.set(shard, staying);
      continue;
    }
    if (taker === undefined) {
      const needed = nodes.length === 1 ? "1 replica" : `${nodes.length} replicas`;
      const others = takers.length === 1 ? "1 other node" : `${takers.length} other nodes`;
      const what = `shard ${shard} has ${needed}, and only ${others} than ${nameOf(node)} can have one`;
      throw new QuipuError(
        "INVALID_ARGUMENT",
        `${what}. Start or add another node first, or lower the number: quipu cluster replicas`,
      );
    }
    replicas.set(taker, (replicas.get(taker) ?? 0) + 1);
    // The new node goes last, because the first node is the preferred leader.
    plan.set(shard, [...staying, taker]);
  }
  return plan;
}
