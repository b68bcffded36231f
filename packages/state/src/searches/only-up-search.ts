/** Finds the counters that may only grow, in slices. A restore moves them ahead (docs/design/backup.md#backups). */
import type { Int64 } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { maximumEnd } from "@quipu/tables/common/counter-entry";
import { clientDatabaseOf, isWindowDatabase } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { RuleSet } from "@quipu/tables/rules/rule-set";
import { expiresAt } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";

export interface OnlyUpCounter extends KeyName {
  /** 0 if the counter has reset. */
  readonly value: Int64;
  /** Null if the counter has no maximum. */
  readonly maximum: Int64 | null;
}

/** Entries in one slice: about a millisecond. */
const sliceEntries = 5_000;

export class OnlyUpSearch {
  #found: OnlyUpCounter[] = [];
  #id = 0;
  readonly #nowMs: number;
  /** Rules that the state has not adopted yet. */
  readonly #newer: RuleSet | undefined;

  /** Counters whose window ends by `nowMs` count as reset. So do those of which only closed windows are left. */
  constructor(nowMs: number, newer?: RuleSet) {
    this.#nowMs = nowMs;
    this.#newer = newer;
  }

  /** Checks the next slice. Returns false when it has seen all counters. */
  scan(state: State): boolean {
    const { counters } = state;
    if (!counters.rules.hasOnlyUp && this.#newer?.hasOnlyUp !== true) return false;
    const end = Math.min(this.#id + sliceEntries, counters.idLimit);
    for (; this.#id < end; this.#id++) {
      const id = this.#id;
      if (!state.owns(id)) this.#noteHeldName(state, id);
      else if (isWindowDatabase(counters.database(id))) this.#noteWindows(state, id);
      else if (this.#isOnlyUp(state, id)) this.#noteCounter(state, id);
    }
    return this.#id < counters.idLimit;
  }

  #isOnlyUp({ counters }: State, id: number): boolean {
    return counters.ruleOf(id).onlyUp || this.#newer?.ruleFor(counters.database(id), counters.key(id)).onlyUp === true;
  }

  #noteCounter(state: State, id: number): void {
    const { counters } = state;
    const [stored, hash] = [counters.value(id), counters.fields.ownerOf(id)];
    if (typeof stored === "object") return;
    const endMs = expiresAt(state, hash < 0 ? id : hash);
    const [value, maximum] = [endMs >= 0 && endMs <= this.#nowMs ? 0 : stored, counters.bound(id, maximumEnd)];
    this.#found.push({ database: counters.database(id), key: counters.key(id), value, maximum });
  }

  /** A missing counter with open holds has to jump like one that exists, because a floor would leave them no room. */
  #noteHeldName(state: State, id: number): void {
    const { counters } = state;
    const { heldNames } = counters;
    if (heldNames.keys === 0 || heldNames.hasLost(id) || heldNames.amounts.holds(id) === 0) return;
    const [database, key] = [counters.database(id), counters.key(id)];
    const { onlyUp, maximum } = counters.rules.find(database, key);
    if (onlyUp && !state.isImporting(keySlot(key))) this.#found.push({ database, key, value: 0, maximum });
  }

  #noteWindows({ counters }: State, id: number): void {
    const [database, key] = [clientDatabaseOf(counters.database(id)), counters.key(id)];
    const { onlyUp, maximum } = counters.rules.find(database, key);
    if (onlyUp && counters.find(database, key) < 0) this.#found.push({ database, key, value: 0, maximum });
  }

  /** Returns the counters found since the last call. */
  take(): readonly OnlyUpCounter[] {
    const found = this.#found;
    this.#found = [];
    return found;
  }
}
