/** How the entries of a table get from the source of a merge to its target (docs/design/sharding.md#merges). */
import { type Budget, ByteReader, type ByteWriter, DecodeError, type Lsn } from "@quipu/core";
import type { ShardMerge, SlotSet } from "@quipu/routing";
import { type EntryCursor, writeEntry } from "../common/store-entry.ts";
import type { ChangeTracker, TrackedEntries } from "./change-tracker.ts";

export interface TableMerge {
  /** On the source: begins to send the table. */
  export(source: MergeSource): TableExport;
  /** On the target: takes an entry, or a deletion, that the export has written. Throws DecodeError. */
  import(entry: EntryCursor, target: MergeTarget): void;
  /**
   * On the target, after a failed attempt: removes a slice of the imported entries, the same one on every replica. Returns
   * true if none are left. A table needs none if its entries state facts that stay true.
   */
  discard?(target: MergeTarget): boolean;
}

export interface MergeSource {
  readonly slots: SlotSet;
  /** Takes the entries, in the form of `writeEntry`. */
  readonly out: ByteWriter;
  /** Writes a counter now, unless the target has its present content. */
  readonly sendCounter: (id: number) => void;
}

export interface MergeTarget {
  readonly merge: ShardMerge;
  /** The record that is being applied. */
  readonly lsn: Lsn;
  readonly budget: Budget;
}

/** Sends one table. Its methods are called between records. */
export interface TableExport {
  /** Writes the entries that have changed since they were sent. */
  writeChanged?(): void;
  /** Writes some of the entries that were never sent, while the slice `hasRoom`. Returns false if none were left. */
  writeNext?(hasRoom: () => boolean): boolean;
  /** Writes one entry at once, because another one refers to it. */
  writeNow?(id: number): void;
  /** Writes the entries that would take effect in the target at once, one in each step. The source is frozen by then. */
  writeFrozen?(): Iterable<void>;
  close?(): void;
}

/** The entries that are looked at between two checks of the size of a slice. */
export const entriesAtOnce = 64;

/** The merge of a table of which the target gets nothing. */
export const staysInSource: TableMerge = {
  export: () => ({}),
  import({ prefix }) {
    throw new DecodeError(`entries with prefix ${prefix} are not imported`);
  },
};

type Entries = TrackedEntries & { readonly tracker: ChangeTracker; readonly idLimit: number };

/** Sends entries that only state facts ahead of the freeze, and again when they change. It sends no deletions. */
export function exportFacts(
  entries: Entries,
  { out }: MergeSource,
  isWanted: (id: number) => boolean = () => true,
): TableExport {
  /** The first id that was never looked at. */
  let next = 0;
  const changed = new Set<number>();
  const write = (id: number): void => {
    if (entries.isPresent(id) && isWanted(id)) writeEntry(out, entries.storeKey(id), entries.storeValue(id));
  };
  return {
    writeChanged() {
      for (const id of changed) write(id);
      changed.clear();
    },
    writeNext(hasRoom) {
      const hasWork = next < entries.idLimit;
      while (next < entries.idLimit && hasRoom()) write(next++);
      return hasWork;
    },
    close: entries.tracker.listen((id) => void (id < next && changed.add(id))),
  };
}

/** Sends all entries once the source is frozen. Its clients wait meanwhile, so this is only for small tables. */
export function exportWhenFrozen(entries: Entries, { out }: MergeSource): TableExport {
  return {
    *writeFrozen() {
      for (let id = 0; id < entries.idLimit; id++)
        if (entries.isPresent(id)) yield writeEntry(out, entries.storeKey(id), entries.storeValue(id));
    },
  };
}

/** Returns a reader of a copy of the value. A table may keep views of it, which must not keep a whole step in memory. */
export function valueOf(entry: EntryCursor): ByteReader {
  return new ByteReader(entry.value.slice());
}

/** Returns the slot of an entry. Throws DecodeError unless it is one of the source. */
export function importedSlot({ slot }: EntryCursor, { merge }: MergeTarget): number {
  if (!merge.sourceSlots.has(slot)) throw new DecodeError(`slot ${slot} is not being imported`);
  return slot;
}
