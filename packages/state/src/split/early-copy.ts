/**
 * Copies the entries of a large table that will leave the shard to the new one, while the old one still applies records (decision 0041). An
 * entry that changes loses its copy, and is copied again. So at the split, only the last changes are left to do.
 */
import { IdList, Uint8Column } from "../storage/columns.ts";
import { CopiedEntries, type LargeTable } from "../storage/copied-entries.ts";
import type { StateTable } from "../storage/state-table.ts";

export interface EarlyCopyOptions {
  readonly table: StateTable & LargeTable;
  /** Whether a present entry goes to the new shard. */
  readonly leaves: (id: number) => boolean;
  /** False: other entries depend on it, so it is divided together with them, at the split. */
  readonly standsAlone: (id: number) => boolean;
  readonly put: (key: Uint8Array, value: Uint8Array) => void;
  /** Takes an entry back from the new shard, by its key in the store. */
  readonly takeBack: (key: Uint8Array) => void;
  /** Deliberate bug. */
  readonly missesChanges: boolean;
}

/** Looking at an entry that stays takes so much of the time that one takes which moves. */
export const lookCost: number = 1 / 32;

export class EarlyCopy {
  readonly copied: CopiedEntries;
  /** Ids whose entries did not stand alone when they were looked at. They may be other entries by now. */
  readonly late: IdList = new IdList();
  readonly #options: EarlyCopyOptions;
  /** The first id that was never looked at. */
  #next = 0;
  /** Ids below `#next` that have changed, from `#changedNext` on. */
  readonly #changed = new IdList();
  #changedNext = 0;
  /** 1: the id is in one of the two lists. */
  readonly #isListed = new Uint8Column();
  /** Ids that were listed since the last call of {@link EarlyCopy.next}. */
  #newlyChanged = 0;
  /** The size of the table at the last call, if that has left work. */
  #behindAt: number | undefined;
  readonly #stopListening: () => void;

  constructor(options: EarlyCopyOptions) {
    this.#options = options;
    this.copied = new CopiedEntries(options.table);
    this.#stopListening = options.table.entries.tracker.listen((id) => this.#beforeChange(id));
  }

  /** Later changes are not copied. */
  close(): void {
    this.#stopListening();
  }

  #beforeChange(id: number): void {
    if (id >= this.#next || this.#isListed.get(id) !== 0) return;
    const { table, takeBack, missesChanges } = this.#options;
    if (this.copied.has(id)) {
      if (missesChanges) return;
      takeBack(table.entries.storeKey(id));
      this.copied.delete(id);
    }
    this.#list(this.#changed, id);
    this.#newlyChanged++;
  }

  #list(list: IdList, id: number): void {
    this.#isListed.ensure(id);
    this.#isListed.set(id, 1);
    list.push(id);
  }

  /**
   * Copies about `count` entries. Returns how many of `count` are left: if any are, the copy is up to date. Call it between records.
   * While it is behind, it also does as many as clients have created or changed since the last call, so that they cannot outrun it.
   */
  next(count: number): number {
    const { entries } = this.#options.table;
    const created = entries.idLimit - (this.#behindAt ?? entries.idLimit);
    const changed = this.#behindAt === undefined ? 0 : this.#newlyChanged;
    this.#newlyChanged = 0;
    this.#behindAt = entries.idLimit;
    let left = count + Math.max(0, created);
    for (; left > 0 && this.#next < entries.idLimit; this.#next++) left -= this.#look(this.#next);
    if (left <= 0) return 0;
    for (left += changed; left > 0 && this.#changedNext < this.#changed.length;) {
      const id = this.#changed.at(this.#changedNext++);
      this.#isListed.set(id, 0);
      left -= this.#look(id);
    }
    if (left <= 0) return 0;
    this.#changed.clear();
    this.#changedNext = 0;
    this.#behindAt = undefined;
    return Math.min(left, count);
  }

  /** Returns what it has cost. */
  #look(id: number): number {
    const { table, leaves, standsAlone, put } = this.#options;
    const { entries } = table;
    if (!entries.isPresent(id) || !leaves(id)) return lookCost;
    if (!standsAlone(id)) {
      this.#list(this.late, id);
      return lookCost;
    }
    put(entries.storeKey(id), entries.storeValue(id));
    this.copied.add(id);
    return 1;
  }
}
