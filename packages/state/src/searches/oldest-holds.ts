/**
 * Finds the holds that have been open for the longest. Like Q.HOLDS, but it reads one replica in slices, so that
 * clients need not wait.
 */
import type { Database } from "@quipu/tables/common/keys";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { describeHold } from "../operations/holds.ts";

export interface OldHold {
  readonly database: Database;
  readonly openedAtMs: number;
  /** The hold as in the reply of Q.HOLDS. A hold with counters on several shards comes in parts with the same id. */
  readonly description: OutcomeValue;
}

/** Entries in one slice: about a millisecond. */
const sliceEntries = 10_000;

export class OldestHoldsSearch {
  /** The holds found, the oldest first. */
  readonly found: OldHold[] = [];
  readonly #countMax: number;
  readonly #isWanted: ((key: Uint8Array) => boolean) | undefined;
  #id = 0;

  /** If `isWanted` is given, a hold counts only if it accepts the id and all counters. */
  constructor(countMax: number, isWanted?: (key: Uint8Array) => boolean) {
    this.#countMax = countMax;
    this.#isWanted = isWanted;
  }

  /** Checks the next slice. Returns false when it has seen all holds. */
  scan(state: State): boolean {
    const { holds } = state;
    const end = Math.min(this.#id + sliceEntries, holds.idLimit);
    for (; this.#id < end; this.#id++) {
      if (holds.isOpen(this.#id) && holds.endsAtMs(this.#id) > state.logTimeMs) this.#take(state, this.#id);
    }
    return this.#id < holds.idLimit;
  }

  /** Restarts the scan for another shard, keeping the results so far. */
  rewind(): void {
    this.#id = 0;
  }

  #take(state: State, id: number): void {
    const openedAtMs = state.holds.openedAtMs(id);
    const last = this.found.at(-1);
    if (this.found.length >= this.#countMax && last !== undefined && openedAtMs >= last.openedAtMs) return;
    if (state.holds.isImported(id)) return;
    if (this.#isWanted !== undefined && !keysOf(state, id).every(this.#isWanted)) return;
    // Holds are often in the order of their age.
    const at = this.found.findLastIndex((each) => each.openedAtMs <= openedAtMs) + 1;
    this.found.splice(at, 0, { database: state.holds.database(id), openedAtMs, description: describeHold(state, id) });
    if (this.found.length > this.#countMax) this.found.pop();
  }
}

function keysOf({ holds }: State, id: number): readonly Uint8Array[] {
  const { spread, amounts } = holds.content(id);
  return [spread?.type === "part" ? spread.primary : holds.name(id), ...amounts.map(({ key }) => key)];
}
