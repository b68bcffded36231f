/**
 * The topology of a cluster as a value, and the writes with which a transaction changes it. The other pure modules of
 * this folder work on these types; {@link Topology} stores them.
 */
import { QuipuError, requireSupported } from "@quipu/core";
import type { Chain } from "@quipu/log";
import type { ShardMap } from "@quipu/routing";
import { featureLevelMin } from "@quipu/state";
import type { NodeRegistry } from "./node-registry.ts";
import type { Placement } from "./placement.ts";
import type { Published } from "./published.ts";

/**
 * The numbers that were issued for new groups of a shard's log, and may still enter its chain: `from` to `to`, both
 * included. Every lower number is in the chain or never will be, and no higher one was issued yet.
 */
export interface ReservedGroups {
  readonly from: number;
  readonly to: number;
}

/** The topology at one position of the metadata log. */
export interface TopologyState {
  /** Undefined on a single server, and until the leader of a new cluster has written it. */
  readonly registry: NodeRegistry | undefined;
  /** Undefined until an initial member has created it. */
  readonly map: ShardMap | undefined;
  /** Undefined before the map exists, and in a restored cluster until a node has loaded a shard. */
  readonly featureLevel?: number | undefined;
  /** The numbers of the cluster's nodes: those of the registry, or without one, the members of the metadata group. */
  readonly nodes: readonly number[];
  placementOf(shard: number): Placement;
  /** Undefined until the shard has a log. */
  chainOf(shard: number): Chain | undefined;
  groupsOf(shard: number): ReservedGroups;
  /** Only in a datastore. */
  readonly datastore?: { publishedOf(shard: number): Published } | undefined;
}

/** The parts of the topology that a transaction replaces. The maps are by shard. */
export interface TopologyWrites {
  readonly registry?: NodeRegistry;
  readonly map?: ShardMap;
  readonly featureLevel?: number | undefined;
  readonly placements?: ReadonlyMap<number, Placement>;
  readonly chains?: ReadonlyMap<number, Chain>;
  readonly groups?: ReadonlyMap<number, ReservedGroups>;
  readonly published?: ReadonlyMap<number, Published>;
}

/** The result of a change that is done already, or is out of date. */
export const noWrites: TopologyWrites = {};

/** Returns the topology after the writes. It reads the rest from `state` on demand. */
export function withWrites(state: TopologyState, writes: TopologyWrites): TopologyState {
  const { datastore } = state;
  return {
    datastore: datastore && { publishedOf: (shard) => writes.published?.get(shard) ?? datastore.publishedOf(shard) },
    registry: writes.registry ?? state.registry,
    map: writes.map ?? state.map,
    get featureLevel() {
      return writes.featureLevel ?? state.featureLevel;
    },
    nodes: writes.registry?.nodes.map(({ node }) => node) ?? state.nodes,
    placementOf: (shard) => writes.placements?.get(shard) ?? state.placementOf(shard),
    chainOf: (shard) => writes.chains?.get(shard) ?? state.chainOf(shard),
    groupsOf: (shard) => writes.groups?.get(shard) ?? state.groupsOf(shard),
  };
}

/** Returns the shards that have slots, and those that an announced split will create. */
export function liveShards({ map }: TopologyState): readonly number[] {
  return map === undefined ? [] : [...map.shards, ...map.splits.map(({ child }) => child)];
}

/** Throws VERSION_TOO_OLD or VERSION_TOO_NEW unless a node with these feature levels can run in the cluster. */
export function requireFeatureLevel({ featureLevel }: TopologyState, max: number, min: number = featureLevelMin): void {
  if (featureLevel !== undefined) requireSupported("the cluster has feature level", featureLevel, { min, max });
}

/** Returns the error for a request that has changed nothing, and that is useless to repeat as it is. */
export function refuse(message: string): QuipuError {
  return new QuipuError("INVALID_ARGUMENT", message);
}

/** Returns the error for a request that has changed nothing, because other work has to end first. */
export function busy(message: string): QuipuError {
  return new QuipuError("OVERLOADED", message);
}
