/** Finds the counters that may only grow, in slices. A restore moves them ahead (docs/design/backup.md#backups). */
import type { Int64 } from "@quipu/core";
import { maximumEnd } from "@quipu/tables/common/counter-entry";
import type { KeyName } from "@quipu/tables/common/keys";
import type { State } from "@quipu/tables/state";

export interface OnlyUpCounter extends KeyName {
  readonly value: Int64;
  /** Null if the counter has no maximum. */
  readonly maximum: Int64 | null;
}

/** Entries in one slice: about a millisecond. */
const sliceEntries = 5_000;

export class OnlyUpSearch {
  #found: OnlyUpCounter[] = [];
  #id = 0;

  /** Checks the next slice. Returns false when it has seen all counters. */
  scan(state: State): boolean {
    const { counters } = state;
    if (!counters.rules.hasOnlyUp) return false;
    const end = Math.min(this.#id + sliceEntries, counters.idLimit);
    for (; this.#id < end; this.#id++) {
      const id = this.#id;
      if (!state.owns(id) || !counters.ruleOf(id).onlyUp) continue;
      const value = counters.value(id);
      if (typeof value === "object") continue;
      const maximum = counters.bound(id, maximumEnd);
      this.#found.push({ database: counters.database(id), key: counters.key(id), value, maximum });
    }
    return this.#id < counters.idLimit;
  }

  /** Returns the counters found since the last call. */
  take(): readonly OnlyUpCounter[] {
    const found = this.#found;
    this.#found = [];
    return found;
  }
}
