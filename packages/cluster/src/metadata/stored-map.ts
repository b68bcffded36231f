/**
 * The stored form of the shard map, used in the cluster's metadata and in the identity of a recovered cluster's initial
 * member.
 */
import { type AnnouncedMerge, ShardMap, type ShardMerge, type ShardSplit, type Slots, SlotSet } from "@quipu/routing";

/** A shard map as JSON. The optional fields are absent in a cluster that has had no split or merge. */
export interface StoredMap {
  readonly epoch: number;
  readonly ranges: readonly (readonly [shard: number, first: number, last: number])[];
  readonly epochs?: readonly (readonly [shard: number, epoch: number])[];
  readonly nextShard?: number;
  readonly splits?: readonly StoredSplit[];
  readonly past?: readonly StoredSplit[];
  readonly merges?: readonly StoredMerge<AnnouncedMerge>[];
  readonly merged?: readonly StoredMerge<ShardMerge>[];
  readonly lastMergeId?: number;
  readonly forgotten?: ShardMap["forgotten"];
}

type StoredMerge<Merge> = Omit<Merge, "sourceSlots" | "targetSlots"> &
  Readonly<Record<"sourceSlots" | "targetSlots", readonly Slots[]>>;

interface StoredSplit extends Omit<ShardSplit, "leaving"> {
  readonly leaving: readonly Slots[];
}

export function toStoredMap(map: ShardMap): StoredMap {
  const { epoch, ranges, epochs, nextShard, splits, past, merges, merged, lastMergeId, forgotten } = map;
  const stored = { epoch, ranges: ranges.map(({ shard, first, last }) => [shard, first, last] as const) };
  if (epochs.size === 0 && nextShard === map.shards.length && lastMergeId === 0) return stored;
  return {
    ...stored,
    epochs: [...epochs],
    nextShard,
    splits: splits.map(toStored),
    past: past.map(toStored),
    ...(lastMergeId > 0 && { merges: merges.map(toStoredMerge), merged: merged.map(toStoredMerge), lastMergeId }),
    ...(forgotten.merges > 0 && { forgotten }),
  };
}

/** Converts a stored map to a {@link ShardMap}. Throws if it is invalid. */
export function fromStoredMap(stored: StoredMap): ShardMap {
  const {
    epoch,
    ranges,
    epochs,
    nextShard,
    splits = [],
    past = [],
    merges = [],
    merged = [],
    lastMergeId = 0,
  } = stored;
  return new ShardMap(
    epoch,
    ranges.map(([shard, first, last]) => ({ shard, first, last })),
    {
      epochs: new Map(epochs),
      ...(nextShard === undefined ? {} : { nextShard }),
      splits: splits.map(fromStored),
      past: past.map(fromStored),
      merges: merges.map((merge) => ({ ...merge, ...fromStoredMerge(merge) })),
      merged: merged.map(fromStoredMerge),
      lastMergeId,
      ...(stored.forgotten && { forgotten: stored.forgotten }),
    },
  );
}

/** Decodes the value of the map's register. */
export function decodeMap(value: Uint8Array): ShardMap {
  return fromStoredMap(JSON.parse(new TextDecoder().decode(value)) as StoredMap);
}

function toStored(split: ShardSplit): StoredSplit {
  return { ...split, leaving: split.leaving.ranges };
}

function fromStored(split: StoredSplit): ShardSplit {
  return { ...split, leaving: SlotSet.of(split.leaving) };
}

function toStoredMerge<Merge extends ShardMerge>(merge: Merge): StoredMerge<Merge> {
  return { ...merge, sourceSlots: merge.sourceSlots.ranges, targetSlots: merge.targetSlots.ranges };
}

function fromStoredMerge(merge: StoredMerge<ShardMerge>): ShardMerge {
  return { ...merge, sourceSlots: SlotSet.of(merge.sourceSlots), targetSlots: SlotSet.of(merge.targetSlots) };
}

/** True if untrusted input is a valid stored map. */
export function isStoredMap(value: unknown): value is StoredMap {
  try {
    fromStoredMap(value as StoredMap);
    return true;
  } catch {
    return false;
  }
}
