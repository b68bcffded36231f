/**
 * The stored form of the shard map, used in the cluster's metadata and in the identity of a recovered cluster's initial
 * member.
 */
import { ShardMap, type ShardSplit, type Slots, SlotSet } from "@quipu/routing";

/** A shard map as JSON. The optional fields are absent in a cluster that has had no split. */
export interface StoredMap {
  readonly epoch: number;
  readonly ranges: readonly (readonly [shard: number, first: number, last: number])[];
  readonly epochs?: readonly (readonly [shard: number, epoch: number])[];
  readonly nextShard?: number;
  readonly splits?: readonly StoredSplit[];
  readonly past?: readonly StoredSplit[];
}

interface StoredSplit {
  readonly shard: number;
  readonly child: number;
  readonly epoch: number;
  readonly leaving: readonly Slots[];
}

export function toStoredMap({ epoch, ranges, epochs, nextShard, splits, past }: ShardMap): StoredMap {
  const stored = { epoch, ranges: ranges.map(({ shard, first, last }) => [shard, first, last] as const) };
  if (epochs.size === 0 && splits.length === 0) return stored;
  return { ...stored, epochs: [...epochs], nextShard, splits: splits.map(toStored), past: past.map(toStored) };
}

/** Converts a stored map to a {@link ShardMap}. Throws if it is invalid. */
export function fromStoredMap({ epoch, ranges, epochs, nextShard, splits = [], past = [] }: StoredMap): ShardMap {
  return new ShardMap(
    epoch,
    ranges.map(([shard, first, last]) => ({ shard, first, last })),
    {
      epochs: new Map(epochs),
      ...(nextShard === undefined ? {} : { nextShard }),
      splits: splits.map(fromStored),
      past: past.map(fromStored),
    },
  );
}

function toStored(split: ShardSplit): StoredSplit {
  return { ...split, leaving: split.leaving.ranges };
}

function fromStored(split: StoredSplit): ShardSplit {
  return { ...split, leaving: SlotSet.of(split.leaving) };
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
