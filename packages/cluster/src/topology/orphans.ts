/** Finds nodes for *orphans*: the shards of a cluster in a datastore whose last node was evicted. Pure. */
import { hasReplicaOn, type Placement } from "./placement.ts";
import { publishedBytesOf, publishedOf, tiedTo } from "./publishing.ts";
import { copied } from "./shard-life.ts";
import { liveShards, type TopologyState, type TopologyWrites, withWrites } from "./state.ts";

export function isOrphan({ phase, nodes }: Placement): boolean {
  return phase === "placed" && nodes.length === 0;
}

/** Adds to `writes` a node for each orphan that fits on one. The largest goes first, since it has the fewest choices. */
export function withOrphansPlaced(before: TopologyState, writes: TopologyWrites): TopologyWrites {
  let [state, all] = [withWrites(before, writes), writes];
  const orphans = liveShards(state).filter((shard) => isOrphan(state.placementOf(shard)));
  for (const shard of largestFirst(state, orphans)) {
    const room = parentOf(state, shard) === undefined ? roomFor(state, shard) : undefined;
    if (room === undefined) continue;
    const placements = new Map(all.placements);
    for (const each of room.displaced) placements.set(each, released(state.placementOf(each), room.node, shard));
    for (const each of [shard, ...orphans.filter((other) => parentOf(state, other) === shard)]) {
      const placement = state.placementOf(each);
      const reason = "all its nodes had left";
      placements.set(each, { ...placement, nodes: [room.node], revision: placement.revision + 1, reason });
    }
    all = { ...all, placements };
    state = withWrites(before, all);
  }
  return all;
}

interface Room {
  readonly node: number;
  /** The shards that have to give up their replica on the node. Each has another one. */
  readonly displaced: readonly number[];
  readonly shards: number;
  readonly freeBytes: number;
}

/** Returns the node that has to give up the fewest replicas for the orphan, and among those the one with the fewest shards. */
function roomFor(state: TopologyState, orphan: number): Room | undefined {
  const able = (state.registry?.nodes ?? []).flatMap(({ node, state: life, process }) =>
    process === undefined || process.isSuspected || process.isAside === true || life === "draining"
      ? []
      : { node, memoryBytes: process.memoryBytes },
  );
  const rooms = able.flatMap(({ node, memoryBytes }) => {
    const own = liveShards(state).filter((shard) => hasReplicaOn(state.placementOf(shard), node));
    const others = able.map((each) => each.node).filter((each) => each !== node);
    const displaced: number[] = [];
    let freeBytes = memoryBytes - bytesOf(state, [orphan, ...own]);
    for (const shard of largestFirst(state, own)) {
      if (freeBytes >= 0 || !canStayOn(state, shard, others)) continue;
      displaced.push(shard);
      freeBytes += publishedBytesOf(state, shard);
    }
    return freeBytes < 0 ? [] : { node, displaced, shards: own.length, freeBytes };
  });
  return rooms.toSorted(
    (left, right) =>
      left.displaced.length - right.displaced.length || left.shards - right.shards || right.freeBytes - left.freeBytes,
  )[0];
}

/** True if the shard is at rest, and has a replica on one of these nodes. */
function canStayOn(state: TopologyState, shard: number, nodes: readonly number[]): boolean {
  const placement = state.placementOf(shard);
  const isSplitting =
    (placement.split ?? state.map?.splitOf(shard) ?? tiedTo(state, shard) ?? parentOf(state, shard)) !== undefined;
  return placement.phase === "placed" && !isSplitting && placement.nodes.some((node) => nodes.includes(node));
}

function released(placement: Placement, node: number, orphan: number): Placement {
  const nodes = placement.nodes.filter((each) => each !== node);
  const reason = `shard ${orphan} had no node and needs the memory of a replica`;
  return copied({ ...placement, nodes, leaving: [node], revision: placement.revision + 1, reason });
}

function largestFirst(state: TopologyState, shards: readonly number[]): readonly number[] {
  return shards.toSorted((left, right) => publishedBytesOf(state, right) - publishedBytesOf(state, left));
}

function bytesOf(state: TopologyState, shards: readonly number[]): number {
  return shards.reduce((sum, shard) => sum + publishedBytesOf(state, shard), 0);
}

/** Returns the shard whose nodes a new shard must have (T7, T10). */
function parentOf(state: TopologyState, shard: number): number | undefined {
  return publishedOf(state, shard).parent ?? state.map?.splits.find(({ child }) => child === shard)?.shard;
}
