/**
 * Finds the holds that have been open for the longest. Like Q.HOLDS, but it reads one replica in slices, so that
 * clients need not wait.
 */
import type { Database } from "@quipu/tables/common/keys";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { idOfPart } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";
import { describeHold } from "../operations/holds.ts";

export interface OldHold {
  readonly database: Database;
  readonly openedAtMs: number;
  /** The hold as in the reply of Q.HOLDS. A hold with counters on several shards comes in parts with the same id. */
  readonly description: OutcomeValue;
  /** The number of amounts that the description leaves out, because they are many, unwanted or have long keys. */
  readonly omitted: number;
}

/** Entries in one slice: about a millisecond. */
const sliceEntries = 10_000;
/** Reading this many bytes of a hold takes as long as checking an entry. */
const bytesPerEntry = 16;
/** The total size of the keys in the description of a hold. An amount counts `amountBytes` besides its key. */
const describedBytesMax = 1_024;
const amountBytes = 32;

export class OldestHoldsSearch {
  /** The holds found, the oldest first. */
  readonly found: OldHold[] = [];
  /** The number of all open holds. A hold over shards counts on its primary shard. */
  count: number = 0;
  readonly #countMax: number;
  readonly #isWanted: ((key: Uint8Array) => boolean) | undefined;
  #id = 0;

  /** If `isWanted` is given, a hold shows only the counters that it accepts, and needs one, as in Q.HOLDS with a key. */
  constructor(countMax: number, isWanted?: (key: Uint8Array) => boolean) {
    this.#countMax = countMax;
    this.#isWanted = isWanted;
  }

  /** Checks the next slice. Returns false when it has seen all holds. */
  scan(state: State): boolean {
    const { holds } = state;
    for (let left = sliceEntries; left > 0 && this.#id < holds.idLimit; this.#id++, left--) {
      const id = this.#id;
      if (!holds.isOpen(id) || holds.expiresAtMs(id) <= state.logTimeMs || holds.isImported(id)) continue;
      const isOld = holds.openedAtMs(id) < (this.found[this.#countMax - 1]?.openedAtMs ?? Infinity);
      const isWanted = this.#isWanted;
      if (isOld || isWanted !== undefined) left -= Math.floor(holds.contentBytes(id) / bytesPerEntry);
      if (isWanted !== undefined && !holds.content(id).amounts.some(({ key }) => isWanted(key))) continue;
      if (idOfPart(holds.name(id)) === undefined) this.count++;
      if (isOld) this.#take(state, id);
    }
    return this.#id < holds.idLimit;
  }

  /** Restarts the scan for another shard, keeping the results so far. */
  rewind(): void {
    this.#id = 0;
  }

  #take(state: State, id: number): void {
    const openedAtMs = state.holds.openedAtMs(id);
    // Holds are often in the order of their age.
    const at = this.found.findLastIndex((each) => each.openedAtMs <= openedAtMs) + 1;
    let [bytesLeft, omitted] = [describedBytesMax, 0];
    const description = describeHold(state, id, (key) => {
      const { length } = key;
      const fits = amountBytes + length <= bytesLeft && this.#isWanted?.(key) !== false;
      if (fits) bytesLeft -= amountBytes + length;
      else omitted++;
      return fits;
    });
    this.found.splice(at, 0, { database: state.holds.database(id), openedAtMs, description, omitted });
    if (this.found.length > this.#countMax) this.found.pop();
  }
}
