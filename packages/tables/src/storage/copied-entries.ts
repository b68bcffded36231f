/**
 * The entries of a large table that were copied to the new shard ahead of a split (docs/design/sharding.md#splits).
 *
 * After the split they are *departed*: no command sees them and no size counts them, but they still take memory. Each
 * replica removes them at its own pace, and before it hashes or stores its state. So the old shard serves again at
 * once, however many entries have left.
 *
 * The counters of a flushed database are departed in the same way (docs/design/state-machine.md#flush).
 */
import { databaseEnd } from "../common/field-name.ts";
import { Uint8Column } from "./columns.ts";
import type { ExpiryHeap } from "./expiry-heap.ts";
import type { FlushedDatabases } from "./flushed-databases.ts";

/** A table that may have millions of entries, each of which belongs to one slot. */
export interface LargeTable {
  /** The departed entries of the table, or undefined if it has none. */
  departed: CopiedEntries | undefined;
  readonly expiry: ExpiryHeap;
  /**
   * Adds a present entry's contribution to the sizes of the table, times `sign`. The table chooses the meaning of each
   * index.
   */
  addSizes(id: number, sizes: Float64Array, sign: 1 | -1): void;
  /** Removes an entry, and leaves no trace of it for clients. */
  drop(id: number): void;
}

/** The length of `sizes`: one figure for the table, and four for each database. */
const sizesLength = 1 + 4 * databaseEnd;
/** The most departed entries that one record removes because they are due. That takes a few milliseconds. */
const endsPerRecordMax = 1_000;
/** The cost of skipping an id, as a fraction of the cost of removing an entry. */
export const skipCost: number = 1 / 128;

export class CopiedEntries {
  /** Sums of {@link LargeTable.addSizes}. */
  readonly sizes: Float64Array = new Float64Array(sizesLength);
  /** The entries of flushed databases, which are departed without having a mark. */
  flushed: FlushedDatabases | undefined = undefined;
  readonly #table: LargeTable;
  readonly #marks = new Uint8Column();
  #count = 0;
  /** All ids below this one are swept. */
  #sweptBelow = 0;
  /** The number of entries that have ended in the record at `#endedInLsn`. */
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
    this.#table.addSizes(id, this.sizes, 1);
  }

  /** Call this before the entry changes. */
  delete(id: number): void {
    this.#table.addSizes(id, this.sizes, -1);
    this.#unmark(id);
  }

  #unmark(id: number): void {
    if (this.#marks.get(id) !== 0) this.#marks.set(id, 0);
    this.#count--;
  }

  /** Counts `count` new entries of {@link CopiedEntries.flushed}, which may be anywhere in the table. */
  addFlushed(count: number): void {
    this.#count += count;
    this.#sweptBelow = 0;
    this.depart();
  }

  /** Makes the table hide these entries. Called when the shard is split. */
  depart(): void {
    if (this.#count > 0) this.#table.departed = this;
  }

  /** Removes a departed entry from the table. */
  remove(id: number): void {
    this.#table.addSizes(id, this.sizes, -1);
    // The entry stays hidden while it is removed, so that watchers of keys see no change.
    this.#table.drop(id);
    this.#unmark(id);
    if (this.#count === 0) this.#table.departed = undefined;
  }

  /**
   * Ends a departed entry that is due in the record at `lsn`. Counters in a window all end together, and removing
   * millions would take seconds. So if many are due, all departed entries leave the expiry heap and wait for the sweep.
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
 * Ends a due entry if it is departed; returns false if it is not. It does not count against the entries that a record
 * may end, because other replicas may have swept it already.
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
