/**
 * The entries of a large table that the new shard of a split has got ahead of time (decision 0041).
 *
 * After the split they are *departed*: no command sees them and no size counts them, but they still take memory. Each replica removes them at
 * its own pace, and before it hashes or stores its state. So the old shard serves again at once, however many entries have left.
 *
 * The counters of a flushed database are departed in the same way (decision 0068).
 */
import { databaseEnd } from "../common/field-name.ts";
import { OwnerUsage } from "../common/owners.ts";
import { Uint8Column } from "./columns.ts";
import type { ExpiryHeap } from "./expiry-heap.ts";
import type { FlushedDatabases } from "./flushed-databases.ts";

/** A table that may have millions of entries, each of which belongs to one slot. */
export interface LargeTable {
  /** Undefined: it has none. */
  departed: CopiedEntries | undefined;
  readonly expiry: ExpiryHeap;
  /** Adds what a present entry counts in the sizes of the table, times `sign`. The table chooses the meaning of each index. */
  addSizes(id: number, sizes: Float64Array, sign: 1 | -1): void;
  /** The same for its owner, if entries have one. */
  addOwned?(id: number, owned: OwnerUsage, sign: 1 | -1): void;
  /** Removes an entry, and leaves no trace of it for clients. */
  drop(id: number): void;
}

/** Enough for one size of the table, and four for each database. */
const sizesLength = 1 + 4 * databaseEnd;
/** Departed entries that one record removes because their time has come: some milliseconds. */
const endsPerRecordMax = 1_000;
/** Skipping an id takes so much of the time that removing an entry takes. */
export const skipCost: number = 1 / 128;

export class CopiedEntries {
  /** Sums of {@link LargeTable.addSizes}. */
  readonly sizes: Float64Array = new Float64Array(sizesLength);
  /** Sums of {@link LargeTable.addOwned}. */
  readonly owned: OwnerUsage = new OwnerUsage();
  /** Departed entries that have no mark. */
  flushed: FlushedDatabases | undefined = undefined;
  readonly #table: LargeTable;
  readonly #marks = new Uint8Column();
  #count = 0;
  /** All ids below it are swept. */
  #sweptBelow = 0;
  /** How many entries have ended in the record at `#endedInLsn`. */
  #ended = 0;
  #endedInLsn = 0;

  constructor(table: LargeTable) {
    this.#table = table;
  }

  get count(): number {
    return this.#count;
  }

  has(id: number): boolean {
    return this.#marks.get(id) !== 0 || this.flushed?.has(id) === true;
  }

  add(id: number): void {
    this.#marks.ensure(id);
    this.#marks.set(id, 1);
    this.#count++;
    this.#addSizes(id, 1);
  }

  /** Call this before the entry changes. */
  delete(id: number): void {
    this.#addSizes(id, -1);
    this.#unmark(id);
  }

  #addSizes(id: number, sign: 1 | -1): void {
    this.#table.addSizes(id, this.sizes, sign);
    this.#table.addOwned?.(id, this.owned, sign);
  }

  #unmark(id: number): void {
    if (this.#marks.get(id) !== 0) this.#marks.set(id, 0);
    this.#count--;
  }

  /** {@link CopiedEntries.flushed} has `count` more entries, which may be anywhere in the table. */
  addFlushed(count: number): void {
    this.#count += count;
    this.#sweptBelow = 0;
    this.depart();
  }

  /** The shard is split: from now on the table hides these entries. */
  depart(): void {
    if (this.#count > 0) this.#table.departed = this;
  }

  /** Removes a departed entry from the table. */
  remove(id: number): void {
    this.#addSizes(id, -1);
    // It stays hidden while it is removed, so that those who watch keys see no change.
    this.#table.drop(id);
    this.#unmark(id);
    if (this.#count === 0) this.#table.departed = undefined;
  }

  /**
   * The time of a departed entry has come, in the record at `lsn`. Counters in a window all end together, and removing millions would take
   * seconds. So if many end, all departed entries lose their turn, and wait for the sweep.
   */
  end(id: number, lsn: number): void {
    this.#ended = lsn === this.#endedInLsn ? this.#ended + 1 : 1;
    this.#endedInLsn = lsn;
    if (this.#ended <= endsPerRecordMax) this.remove(id);
    else this.#table.expiry.retire((each) => this.has(each));
  }

  /** Removes up to `count` departed entries. Returns how many of `count` are left. */
  sweep(count: number): number {
    let left = count;
    for (; left > 0 && this.#count > 0; this.#sweptBelow++) {
      const isDeparted = this.has(this.#sweptBelow);
      if (isDeparted) this.remove(this.#sweptBelow);
      left -= isDeparted ? 1 : skipCost;
    }
    return Math.max(0, left);
  }
}

/**
 * Ends an entry whose time has come if it is departed. It does not count among those that a record may end: other replicas have swept it
 * already. False: it is not departed.
 */
export function endDeparted(
  { departed }: LargeTable,
  id: number,
  context: { readonly lsn: number; stayed: number },
): boolean {
  if (departed?.has(id) !== true) return false;
  departed.end(id, context.lsn);
  context.stayed++;
  return true;
}
