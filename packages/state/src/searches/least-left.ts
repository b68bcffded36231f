/**
 * Finds the counters that have the least left before a bound stops them: how much is available above the minimum, or
 * how much fits below the maximum. It reads one replica in slices, outside the log.
 */
import { type Int64, int64Compare } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { firstFieldDatabase } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { State } from "@quipu/tables/state";
import { amountAvailable, balanceOf, isFull, usedEnd } from "../access/amount-left.ts";
import { isOverdue } from "../access/overdue.ts";

export interface LeftOfCounter extends KeyName {
  readonly left: Int64;
  readonly value: Int64;
  readonly end: "minimum" | "maximum";
  readonly isFull: boolean;
  /** The record that changed it last. */
  readonly lsn: number;
}

/** Entries in one slice: about a millisecond. */
const sliceEntries = 2_000;
/** Counters with longer keys are left out, so that a slice is short and the lists are small. */
const keyBytesMax = 1_024;

export class LeastLeftSearch {
  /** The counters with something left, the least first. Full stocks come last, or free seats would hide all others. */
  readonly scarce: LeftOfCounter[] = [];
  /** The counters with nothing left, the most recently changed first. */
  readonly empty: LeftOfCounter[] = [];
  /** The total number of counters with nothing left. */
  emptyCount = 0;
  readonly #countMax: number;
  readonly #isWanted: ((key: Uint8Array) => boolean) | undefined;
  #id = 0;

  /** `countMax` is the most counters to find of each kind. `isWanted` filters keys; by default all count. */
  constructor(countMax: number, isWanted?: (key: Uint8Array) => boolean) {
    this.#countMax = countMax;
    this.#isWanted = isWanted;
  }

  /** Checks the next slice. Returns false when it has seen all counters. */
  scan(state: State): boolean {
    const { counters } = state;
    const end = Math.min(this.#id + sliceEntries, counters.idLimit);
    for (; this.#id < end; this.#id++) {
      const id = this.#id;
      if (!state.owns(id) || counters.database(id) >= firstFieldDatabase || !counters.isInteger(id)) continue;
      if (!state.hasOverdue || !isOverdue(state, id)) this.#take(state, id);
    }
    return this.#id < counters.idLimit;
  }

  /** Restarts the scan for another shard, keeping the results so far. */
  rewind(): void {
    this.#id = 0;
  }

  #take(state: State, id: number): void {
    const { counters } = state;
    if (counters.bound(id, minimumEnd) === null && counters.bound(id, maximumEnd) === null) return;
    if (counters.keyLength(id) > keyBytesMax) return;
    const balance = balanceOf(state, id);
    const end = usedEnd(balance);
    const left = amountAvailable(balance);
    if (left === null) return;
    if (this.#isWanted?.(counters.key(id)) === false) return;
    const isEmpty = left <= 0;
    if (isEmpty) this.emptyCount++;
    const [list, order] = isEmpty ? [this.empty, latestFirst] : [this.scarce, leastFirst];
    const last = list.at(-1);
    const rank = { left, isFull: isFull(balance), lsn: counters.versionLsn(id) };
    if (list.length >= this.#countMax && last !== undefined && order(rank, last) >= 0) return;
    const found: LeftOfCounter = {
      database: counters.database(id),
      key: counters.key(id),
      value: balance.value,
      end: end === minimumEnd ? "minimum" : "maximum",
      ...rank,
    };
    const at = list.findIndex((each) => order(found, each) < 0);
    list.splice(at < 0 ? list.length : at, 0, found);
    if (list.length > this.#countMax) list.pop();
  }
}

type Ordered = Pick<LeftOfCounter, "left" | "isFull" | "lsn">;

const latestFirst = (one: Ordered, other: Ordered): number => other.lsn - one.lsn;
const leastFirst = (one: Ordered, other: Ordered): number =>
  Number(one.isFull) - Number(other.isFull) || int64Compare(one.left, other.left) || latestFirst(one, other);
