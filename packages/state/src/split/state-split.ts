/**
 * Divides the state of a shard that is split (docs/design/sharding.md#splits), in slices, so that a million keys do not
 * block the process.
 *
 * Counters are copied ahead, while the shard still applies records. After the record that splits
 * it, the shard applies none until the rest is divided. The new shard gets all copies first, and only then are the
 * entries removed here. So until then, reads see the state from before the split.
 */
import { ByteWriter, invariant } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import { EntryCursor } from "@quipu/tables/common/store-entry";
import { storeKeyHeadBytes } from "@quipu/tables/common/store-key";
import { metaEntry } from "@quipu/tables/meta-entry";
import type { State } from "@quipu/tables/state";
import { IdList, Uint8Column } from "@quipu/tables/storage/columns";
import { CopiedEntries, type LargeTable } from "@quipu/tables/storage/copied-entries";
import type { StateTable } from "@quipu/tables/storage/state-table";
import { type Put, SplitRange, splittersOf, type TableSplitter } from "./table-splitters.ts";

/** The methods by which a machine loads the state of the new shard. */
interface NewShard {
  loadEntry(key: Uint8Array, value: Uint8Array): void;
  load(entry: EntryCursor): void;
  finishLoad(from: "snapshot"): void;
}

/** The state of a new shard, from the announcement of a split until its record. */
export class SplitPreparation<Child extends NewShard> {
  readonly leaving: SlotSet;
  readonly child: Child;
  readonly counters: EarlyCopy;
  readonly childState: State;
  readonly put: Put;
  readonly #state: State;

  /** `childState` is the state of `child`, which must be empty. */
  constructor(state: State, leaving: SlotSet, child: Child, childState: State) {
    const { counters, failpoint } = state;
    const range = new SplitRange(leaving);
    this.#state = state;
    this.leaving = leaving;
    this.child = child;
    this.childState = childState;
    for (const { entries } of childState.tables) entries.tracker.expectUnstored();
    this.put = (key, value) => child.loadEntry(key, value);
    const [buffer, entry] = [new ByteWriter(), new EntryCursor()];
    this.counters = new EarlyCopy({
      copy: (id) => {
        buffer.truncate(0);
        counters.writeEntry(id, buffer);
        entry.moveTo(buffer.buffer, 0, buffer.length);
        child.load(entry);
        return buffer.length;
      },
      missesChanges: failpoint === "split-misses-changes",
      table: counters,
      leaves: (id) => range.hasKey(counters.database(id), counters.slot(id)),
      standsAlone: (id) => counters.fields.listOf(id) < 0,
      takeBack: (key) => childState.counters.drop(childState.counters.find(key[3] as number, key, storeKeyHeadBytes)),
    });
  }

  /** Copies about `count` entries. Returns true if there are more. Call it between records. */
  next(count: number): boolean {
    // First sweep the departed entries of an earlier split or a flush, because a table has only one set of them.
    let left = this.#state.counters.departed?.sweep(count) ?? count;
    left = this.#state.holds.lostNames.sweep(left);
    const hasMore = left <= 0 || this.counters.next(left) <= 0;
    this.childState.counters.linkLoaded();
    return hasMore;
  }

  close(): void {
    this.counters.close();
  }
}

/**
 * Completes a split after its record: gives the new shard its remaining entries, then removes them from the old one.
 */
export class StateSplit<Child extends NewShard> {
  readonly split: SplitCommand;
  /** The new shard at position `base`. Complete when {@link StateSplit.next} has returned false. */
  readonly child: Child;
  readonly #state: State;
  readonly #prepared: SplitPreparation<Child>;
  readonly #slices: Iterator<void> = this.#divide();
  /** Entries that the present slice may still move. */
  #left = 0;

  /** `prepared` must be for the slots of `split`; it need not have copied anything yet. */
  constructor(state: State, split: SplitCommand, prepared: SplitPreparation<Child>) {
    this.split = split;
    this.child = prepared.child;
    this.#state = state;
    this.#prepared = prepared;
  }

  /** Moves about `count` entries. Returns true if there are more. */
  next(count: number): boolean {
    this.#left = count;
    return this.#slices.next().done !== true;
  }

  *#divide(): Generator<void> {
    const [state, prepared, { leaving, base }] = [this.#state, this.#prepared, this.split];
    while (prepared.next(this.#left)) yield;
    prepared.close();
    const { logTimeMs, keyLagMs, featureLevel, epoch, counters, retained, shortageEnds, flushes } = state;
    const meta = metaEntry(
      { logTimeMs, keyLagMs, featureLevel, epoch, retained, shortageEnds, flushes, expiredKeys: 0, slots: leaving },
      base,
    );
    prepared.put(meta.key, meta.value);
    const splitters = splittersOf(state, new SplitRange(leaving), prepared.counters.late);
    invariant(
      state.tables.every((table) => splitters.some((splitter) => splitter.table === table)),
      "a table of the state is not divided",
    );
    for (const splitter of splitters) yield* this.#walk(splitter, (id) => splitter.copy(id, prepared.put));
    this.child.finishLoad("snapshot");
    // Readers of events learn the earlier removals from this shard, so the child has forgotten none.
    prepared.childState.counters.removals.recent.since = 0;
    for (const splitter of splitters) yield* this.#walk(splitter, (id) => splitter.cut(id));
    for (let database = 0; database < systemDatabase; database++) counters.slotLists(database)?.clear(leaving);
    prepared.counters.copied.depart();
    if (state.failpoint !== "split-forgets-requests") retained.shareWith(prepared.childState.retained);
    state.split = undefined;
    state.noteOverdue();
  }

  /**
   * Calls `visit` for each entry of a table; `visit` returns true if it has moved anything. Entries that are added
   * during the walk stay.
   */
  *#walk({ table: { entries }, ids }: TableSplitter, visit: (id: number) => boolean): Generator<void> {
    const count = ids?.length ?? entries.idLimit;
    for (let at = 0; at < count; at++) {
      if (this.#left <= 0) yield;
      const id = ids?.at(at) ?? at;
      this.#left -= entries.isPresent(id) && visit(id) ? 1 : checkCost;
    }
  }
}

export interface EarlyCopyOptions {
  readonly table: StateTable & LargeTable;
  /** True if a present entry moves to the new shard. */
  readonly leaves: (id: number) => boolean;
  /** False if other entries depend on the entry. It is then moved together with them, at the split. */
  readonly standsAlone: (id: number) => boolean;
  /** Gives the new shard a copy of an entry, and returns its size in bytes. */
  readonly copy: (id: number) => number;
  /** Takes an entry back from the new shard, by its key in the store. */
  readonly takeBack: (key: Uint8Array) => void;
  /** A failpoint: changed entries are not copied again. */
  readonly missesChanges: boolean;
}

/** The cost of checking an entry that stays, as a fraction of the cost of moving one. */
const checkCost: number = 1 / 32;

/**
 * Copies the entries of a large table to the new shard ahead of a split, while the old shard still applies records
 * (docs/design/sharding.md#splits). An entry that changes loses its copy, and is copied again. So at the split, only
 * the last changes are left to copy.
 */
class EarlyCopy {
  readonly copied: CopiedEntries;
  /** Ids whose entries did not stand alone when they were checked. The ids may have been reused since. */
  readonly late: IdList = new IdList();
  readonly #options: EarlyCopyOptions;
  /** The first id that was never looked at. */
  #next = 0;
  /** Ids below `#next` that have changed, from `#changedNext` on. */
  readonly #changed = new IdList();
  #changedNext = 0;
  /** 1 if the id is in `late` or `#changed`. */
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
    let left = count + Math.max(0, created);
    for (; left > 0 && this.#next < entries.idLimit; this.#next++) left -= this.#copyIfLeaving(this.#next);
    if (left <= 0) return 0;
    for (left += changed; left > 0 && this.#changedNext < this.#changed.length;) {
      const id = this.#changed.at(this.#changedNext++);
      this.#isListed.set(id, 0);
      left -= this.#copyIfLeaving(id);
    }
    if (left <= 0) return 0;
    this.#changed.clear();
    this.#changedNext = 0;
    this.#behindAt = undefined;
    return Math.min(left, count);
  }

  /** Copies one entry if it leaves, and returns the cost. */
  #copyIfLeaving(id: number): number {
    const { table, leaves, standsAlone, copy } = this.#options;
    const { entries } = table;
    if (!entries.isPresent(id) || !leaves(id)) return checkCost;
    if (!standsAlone(id)) {
      this.#list(this.late, id);
      return checkCost;
    }
    const bytes = copy(id);
    this.copied.add(id);
    // Each 4 KiB take about as long as a short entry.
    return 1 + (bytes >> 12);
  }
}
