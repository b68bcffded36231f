/** Copies a large table to another shard while records change it, ahead of a split or a merge. */
import { IdList, Uint8Column } from "./columns.ts";
import { CopiedEntries, type LargeTable } from "./copied-entries.ts";
import type { StateTable } from "./state-table.ts";

export interface EarlyCopyOptions {
  readonly table: Pick<StateTable, "entries"> & LargeTable;
  /** True if a present entry moves to the new shard. */
  readonly leaves: (id: number) => boolean;
  /** Gives the new shard a copy of an entry, and returns its size in bytes. */
  readonly copy: (id: number) => number;
  /** Takes an entry back from the new shard, by its key in the store. */
  readonly takeBack: (key: Uint8Array) => void;
}

/** The cost of checking an entry that stays, as a fraction of the cost of moving one. */
export const checkCost: number = 1 / 32;

/**
 * An entry that changes loses its copy, and is copied again. So at the end, only the last changes are left to copy
 * (docs/design/sharding.md#splits).
 */
export class EarlyCopy {
  readonly copied: CopiedEntries;
  readonly #options: EarlyCopyOptions;
  /** The first id that was never looked at. */
  #next = 0;
  /** Ids below `#next` that have changed, from `#changedNext` on. */
  readonly #changed = new IdList();
  #changedNext = 0;
  /** 1 if the id is in `#changed`. */
  readonly #isListed = new Uint8Column();
  /** Ids that were listed since the last call of {@link EarlyCopy.next}. */
  #newlyChanged = 0;
  /** The size of the table at the last call of `next`, if that call left work undone. */
  #behindAt: number | undefined;
  readonly #stopListening: () => void;

  constructor(options: EarlyCopyOptions) {
    this.#options = options;
    this.copied = new CopiedEntries(options.table);
    this.#stopListening = options.table.entries.tracker.listen((id) => this.#beforeChange(id));
  }

  /** Stops the copy; later changes are not copied. */
  close(): void {
    this.#stopListening();
  }

  #beforeChange(id: number): void {
    const { table, takeBack } = this.#options;
    if (this.copied.has(id)) {
      takeBack(table.entries.storeKey(id));
      this.copied.delete(id);
    }
    if (id >= this.#next || this.#isListed.get(id) !== 0) return;
    this.#newlyChanged++;
    this.#isListed.ensure(id);
    this.#isListed.set(id, 1);
    this.#changed.push(id);
  }

  /**
   * Copies about `count` entries, and returns the unused part of `count`: if it is positive, the copy is up to date.
   * Call it between records. While the copy is behind, it also handles as many entries as clients have created or
   * changed since the last call, so that they cannot outrun it.
   */
  next(count: number): number {
    const { entries } = this.#options.table;
    const created = entries.idLimit - (this.#behindAt ?? entries.idLimit);
    const changed = this.#behindAt === undefined ? 0 : this.#newlyChanged;
    this.#newlyChanged = 0;
    this.#behindAt = entries.idLimit;
    const left = this.advance(count + Math.max(0, created), changed);
    if (left > 0) this.#behindAt = undefined;
    return Math.min(left, count);
  }

  /** Like {@link EarlyCopy.next}, but for no more than `count` entries, and `changed` more of those that have changed. */
  advance(count: number, changed: number = 0): number {
    const { entries } = this.#options.table;
    let left = count;
    for (; left > 0 && this.#next < entries.idLimit; this.#next++) left -= this.copyNow(this.#next);
    if (left <= 0) return 0;
    for (left += changed; left > 0 && this.#changedNext < this.#changed.length;) {
      const id = this.#changed.at(this.#changedNext++);
      this.#isListed.set(id, 0);
      left -= this.copyNow(id);
    }
    if (left <= 0) return 0;
    this.#changed.clear();
    this.#changedNext = 0;
    return left;
  }

  /** Copies one entry if it leaves and has no copy, and returns the cost. */
  copyNow(id: number): number {
    const { table, leaves, copy } = this.#options;
    const { entries } = table;
    if (!entries.isPresent(id) || this.copied.has(id) || !leaves(id)) return checkCost;
    const bytes = copy(id);
    this.copied.add(id);
    // Each 4 KiB take about as long as a short entry.
    return 1 + (bytes >> 12);
  }
}
