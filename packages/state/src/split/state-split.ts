/**
 * Divides the state of a shard that is split (docs/design/sharding.md#splits), in slices, so that a million keys do not
 * block the process.
 *
 * Keys and fields are copied ahead, while the shard still applies records. After the record that splits
 * it, the shard applies none until the rest is divided. The new shard gets all copies first, and only then are the
 * entries removed here. So until then, reads see the state from before the split.
 */
import { databaseEnd } from "@quipu/tables/common/field-name";
import { ByteWriter, invariant } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import { EntryCursor } from "@quipu/tables/common/store-entry";
import { storeKeyHeadBytes } from "@quipu/tables/common/store-key";
import { metaEntry } from "@quipu/tables/meta-entry";
import type { State } from "@quipu/tables/state";
import { checkCost, EarlyCopy } from "./early-copy.ts";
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
  readonly #onDivided: () => void;
  readonly #slices: Iterator<void> = this.#divide();
  /** Entries that the present slice may still move. */
  #left = 0;

  /** `prepared` must be for the slots of `split`; it need not have copied anything yet. */
  constructor(state: State, split: SplitCommand, prepared: SplitPreparation<Child>, onDivided: () => void) {
    this.#onDivided = onDivided;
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
    const { logTimeMs, keyLagMs, featureLevel, epoch, counters, retained, shortageEnds, flushes, scriptClock } = state;
    const meta = metaEntry(
      {
        logTimeMs,
        keyLagMs,
        featureLevel,
        epoch,
        retained,
        shortageEnds,
        flushes,
        scriptClock,
        expiredKeys: 0,
        slots: leaving,
      },
      base,
    );
    prepared.put(meta.key, meta.value);
    const splitters = splittersOf(state, new SplitRange(leaving));
    invariant(
      state.tables.every((table) => table === counters || splitters.some((splitter) => splitter.table === table)),
      "a table of the state is not divided",
    );
    for (const splitter of splitters) yield* this.#walk(splitter, (id) => splitter.copy(id, prepared.put));
    this.child.finishLoad("snapshot");
    prepared.childState.counters.removals.recent.inherit(counters.removals.recent);
    for (const splitter of splitters) yield* this.#walk(splitter, (id) => splitter.cut(id));
    for (let database = 0; database < databaseEnd; database++)
      if (database !== systemDatabase) counters.slotLists(database)?.clear(leaving);
    prepared.counters.copied.depart();
    if (state.failpoint !== "split-forgets-requests") retained.shareWith(prepared.childState.retained);
    state.split = undefined;
    state.noteOverdue();
    this.#onDivided();
  }

  /**
   * Calls `visit` for each entry of a table; `visit` returns true if it has moved anything. Entries that are added
   * during the walk stay.
   */
  *#walk({ table: { entries } }: TableSplitter, visit: (id: number) => boolean): Generator<void> {
    const count = entries.idLimit;
    for (let id = 0; id < count; id++) {
      if (this.#left <= 0) yield;
      this.#left -= entries.isPresent(id) && visit(id) ? 1 : checkCost;
    }
  }
}
