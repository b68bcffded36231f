/** Lists the periods of customers, a slice at a time. */
import { clientDatabaseOf, isPeriodDatabase } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { Period } from "@quipu/tables/rules/period";
import type { State } from "@quipu/tables/state";

/** The number of entries in a slice. If all are periods, decoding them takes a few milliseconds. */
const sliceEntries = 2_000;

export class PeriodSearch {
  /** The periods in the last slice. */
  found: (KeyName & { readonly period: Period })[] = [];
  #next = 0;

  /** Reads the next slice. Returns true if there are more. */
  scan(state: State): boolean {
    const { counters } = state;
    this.found = [];
    for (const end = Math.min(this.#next + sliceEntries, counters.idLimit); this.#next < end; this.#next++) {
      const id = this.#next;
      if (!state.owns(id) || !isPeriodDatabase(counters.database(id))) continue;
      const { period } = counters.periods.get(id);
      this.found.push({ database: clientDatabaseOf(counters.database(id)), key: counters.key(id), period });
    }
    return this.#next < counters.idLimit;
  }
}
