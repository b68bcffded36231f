/**
 * Divides the state of a shard that is split (docs/design/sharding.md#splits), in slices, so that a million keys do not
 * block the process. Each table says where its entries go: see {@link TableSplit}.
 *
 * Keys and fields are copied ahead, while the shard still applies records. After the record that splits
 * it, the shard applies none until the rest is divided. The new shard gets all copies first, and only then are the
 * entries removed here. So until then, reads see the state from before the split.
 */
import { invariant } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import type { SplitCommand } from "@quipu/tables/common/split-command";
import { metaEntry } from "@quipu/tables/meta-entry";
import type { State } from "@quipu/tables/state";
import { checkCost } from "@quipu/tables/storage/early-copy";
import type { StateTable } from "@quipu/tables/storage/state-table";
import { type SplitChild, staysInParent, type TableSplit } from "@quipu/tables/storage/table-split";

/** The methods by which a machine loads the state of the new shard. */
interface NewShard {
  loadEntry(key: Uint8Array, value: Uint8Array): void;
  finishLoad(from: "snapshot"): void;
}

/** The state of a new shard, from the announcement of a split until its record. */
export class SplitPreparation<Child extends NewShard> {
  readonly leaving: SlotSet;
  readonly child: Child;
  readonly childState: State;
  readonly tables: readonly { readonly table: StateTable; readonly steps: TableSplit }[];

  /** `childState` is the state of `child`, which must be empty. */
  constructor(state: State, leaving: SlotSet, child: Child, childState: State) {
    this.leaving = leaving;
    this.child = child;
    this.childState = childState;
    for (const { entries } of childState.tables) entries.tracker.expectUnstored();
    const into: SplitChild = {
      slots: leaving,
      put: (key, value) => child.loadEntry(key, value),
    };
    this.tables = state.tables.map((table, at) => {
      const isForgotten = state.failpoint === "split-forgets-scripts" && table === state.scripts;
      return { table, steps: isForgotten ? staysInParent : table.split(into, childState.tables[at] as StateTable) };
    });
  }

  /** Copies about `count` entries. Returns true if there are more. Call it between records. */
  next(count: number): boolean {
    let left = count;
    for (const { steps } of this.tables) if (left > 0) left = steps.prepare?.(left) ?? left;
    return left <= 0;
  }

  close(): void {
    for (const { steps } of this.tables) steps.close?.();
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
    const { logTimeMs, keyLagMs, featureLevel, epoch, retained, shortageEnds, flushes, scriptClock } = state;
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
    this.child.loadEntry(meta.key, meta.value);
    yield* this.#walk("copy");
    this.child.finishLoad("snapshot");
    const { slots, epoch: ofChild } = prepared.childState;
    invariant(
      slots?.equals(leaving) === true && ofChild === epoch,
      `M1: the new shard has other slots, or epoch ${ofChild}`,
    );
    yield* this.#walk("cut");
    for (const { steps } of prepared.tables) steps.finish?.();
    retained.shareWith(prepared.childState.retained);
    state.split = undefined;
    state.noteOverdue();
    this.#onDivided();
  }

  /** Takes a step for each entry of the tables that have this step. Entries that are added during the walk stay. */
  *#walk(step: "copy" | "cut"): Generator<void> {
    for (const { table, steps } of this.#prepared.tables) {
      const count = steps[step] === undefined ? 0 : table.entries.idLimit;
      for (let id = 0; id < count; id++) {
        if (this.#left <= 0) yield;
        this.#left -= table.entries.isPresent(id) && steps[step]?.(id) === true ? 1 : checkCost;
      }
    }
  }
}
