/** How a table divides its entries between the two halves of a shard (docs/design/sharding.md#splits). */
import type { SlotSet } from "@quipu/routing";
import type { TrackedEntries } from "./change-tracker.ts";

/** The new shard of a split, while it loads its state. */
export interface SplitChild {
  readonly slots: SlotSet;
  readonly put: (key: Uint8Array, value: Uint8Array) => void;
}

/** A table's steps in one split, in their order. Each step is taken for all tables before the next one begins. */
export interface TableSplit {
  /**
   * Works on about `count` entries between records, from the announcement of the split on. Returns the unused part of
   * `count`, which is positive if nothing is left to do for now.
   */
  prepare?(count: number): number;
  /** Ends the preparation. It is also called if no split follows. */
  close?(): void;
  /** Gives the new shard its part of a present entry. Returns false if it gets nothing. */
  copy?(id: number): boolean;
  /** Removes the part of a present entry that has moved. Returns false if the entry is unchanged. */
  cut?(id: number): boolean;
  finish?(): void;
}

/** The split of a table of which the new shard gets nothing. */
export const staysInParent: TableSplit = {};

/** Returns the split of a table of which both shards get all entries, or all that are `wanted`. */
export function copyToChild(
  entries: TrackedEntries,
  child: SplitChild,
  wanted: (id: number) => boolean = () => true,
): TableSplit {
  return {
    copy(id) {
      if (!wanted(id)) return false;
      child.put(entries.storeKey(id), entries.storeValue(id));
      return true;
    },
  };
}

/** Returns the split of a table whose entries move with their slots. Both shards get an entry without a slot. */
export function splitBySlot(
  entries: TrackedEntries,
  child: SplitChild,
  slotOf: (id: number) => number | undefined,
  drop: (id: number) => void,
): TableSplit {
  const leaves = (id: number): boolean | undefined => {
    const slot = slotOf(id);
    return slot === undefined ? undefined : child.slots.has(slot);
  };
  return {
    ...copyToChild(entries, child, (id) => leaves(id) ?? true),
    cut(id) {
      if (leaves(id) !== true) return false;
      drop(id);
      return true;
    },
  };
}
