/**
 * Finds the counters that have the least left before a bound stops them: how much is available above the minimum, or
 * how much fits below the maximum. It reads one replica in slices, outside the log.
 */
import { type Int64, int64Compare } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { firstFieldDatabase } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { State } from "@quipu/tables/state";
import { amountAvailable, balanceOf, usedEnd } from "../access/amount-left.ts";
import { isOverdue } from "../access/overdue.ts";

export interface LeftOfCounter extends KeyName {
  readonly left: Int64;
  readonly value: Int64;
  readonly end: "minimum" | "maximum";
  /** What is left when nothing is used: the limit of a quota, or the span of a stock with two bounds. Otherwise null. */
  readonly capacity: number | null;
  /** The record that changed it last. */
  readonly lsn: number;
}

/** Entries in one slice: about a millisecond. */
const sliceEntries = 2_000;
/** Counters with longer keys are counted but not listed, so that the lists are small. */
const keyBytesMax = 1_024;

export class LeastLeftSearch {
  /** The counters with nothing left, the most recently changed first. */
  readonly empty: LeftOfCounter[] = [];
  /** The total number of counters with nothing left, by database. */
  readonly emptyCounts: Map<number, number> = new Map();
  /** The other counters that have a capacity, the smallest share of it first. */
  readonly #byShare: LeftOfCounter[] = [];
  /** The other counters, the least left first. */
  readonly #byAmount: LeftOfCounter[] = [];
  readonly #countMax: number;
  readonly #isWanted: ((key: Uint8Array) => boolean) | undefined;
  #id = 0;

  /** `countMax` is the most counters to find of each kind. `isWanted` filters keys; by default all count. */
  constructor(countMax: number, isWanted?: (key: Uint8Array) => boolean) {
    this.#countMax = countMax;
    this.#isWanted = isWanted;
  }

  get emptyCount(): number {
    return [...this.emptyCounts.values()].reduce((sum, count) => sum + count, 0);
  }

  /**
   * The counters with something left, the scarcest first. Shares and amounts cannot be compared, so they take turns.
   * Counters with more than half of their capacity come last.
   */
  get scarce(): readonly LeftOfCounter[] {
    const low = this.#byShare.filter((each) => shareOf(each) <= 0.5);
    const turns = Array.from({ length: this.#countMax }, (_, at) => [low[at] ?? [], this.#byAmount[at] ?? []].flat());
    return [...turns.flat(), ...this.#byShare.slice(low.length)].slice(0, this.#countMax);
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
    const balance = balanceOf(state, id);
    const end = usedEnd(balance);
    const left = amountAvailable(balance);
    if (left === null) return;
    if (this.#isWanted?.(counters.key(id)) === false) return;
    const database = counters.database(id);
    if (left <= 0) this.emptyCounts.set(database, (this.emptyCounts.get(database) ?? 0) + 1);
    if (counters.keyLength(id) > keyBytesMax) return;
    const { minimum, maximum } = balance;
    const span = maximum === null ? 0 : Number(maximum) - Number(end === minimumEnd ? minimum : 0);
    const capacity = span > 0 ? span : null;
    const list = left <= 0 ? this.empty : capacity === null ? this.#byAmount : this.#byShare;
    const order = left <= 0 ? latestFirst : leastFirst;
    const last = list.at(-1);
    const rank = { left, capacity, lsn: counters.versionLsn(id) };
    if (list.length >= this.#countMax && last !== undefined && order(rank, last) >= 0) return;
    const found: LeftOfCounter = {
      database,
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

type Ordered = Pick<LeftOfCounter, "left" | "capacity" | "lsn">;

const shareOf = ({ left, capacity }: Ordered): number => (capacity === null ? 0 : Number(left) / capacity);
const latestFirst = (one: Ordered, other: Ordered): number => other.lsn - one.lsn;
const leastFirst = (one: Ordered, other: Ordered): number =>
  shareOf(one) - shareOf(other) || int64Compare(one.left, other.left) || latestFirst(one, other);
