/** Topologies as plain values, for tests of the pure functions. */
import { ShardMap } from "@quipu/routing";
import { noGroupsOf } from "../src/topology/chain-changes.ts";
import { type TopologyChange, writesOf } from "../src/topology/change.ts";
import type { NodeRegistry } from "../src/topology/node-registry.ts";
import { everywhere } from "../src/topology/placement.ts";
import { type TopologyState, withWrites } from "../src/topology/state.ts";

/** Returns the topology of a new cluster whose shards have no logs yet. */
export function newTopology(registry: NodeRegistry, shards: number = 1): TopologyState {
  const nodes = registry.nodes.map(({ node }) => node);
  const ofShards = { placementOf: () => everywhere, chainOf: () => undefined, groupsOf: noGroupsOf };
  return { registry, nodes, map: ShardMap.even(shards), ...ofShards };
}

/** Returns the topology after the changes. */
export function after(state: TopologyState, ...changes: readonly TopologyChange[]): TopologyState {
  return changes.reduce((present, change) => withWrites(present, writesOf(present, change)), state);
}
