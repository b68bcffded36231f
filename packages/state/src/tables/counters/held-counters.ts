/**
 * The amounts that open holds have reserved of each counter. A hold belongs to the counter, not to its name: if the
 * counter is removed and another one is created under the same key, the hold does not affect the new one. So a counter
 * gets a mark with its first hold, and each hold remembers this mark.
 *
 * Only the mark is stored, with the counter. Everything else is derived from the open holds.
 *
 * A hold on a missing key has no counter to belong to. It reserves under the name: until it ends, it affects whichever
 * counter has that key. So it creates no counter, and leaves none behind.
 */
import { type Int64, int64Saturate } from "@quipu/core";
import type { BoundEnd } from "../../common/counter-entry.ts";
import type { Position } from "../../common/keys.ts";
import { Float64Column } from "../../storage/columns.ts";
import { ReservedSums } from "./reserved-sums.ts";

// Fields of a counter that has a mark.
const fieldMarkLsn = 0;
const fieldMarkIndex = 1;
const fieldHolds = 2;
const fieldUntilMs = 3;
const fields = 4;

/** Returns the amount held towards one end, for outcomes and messages: from 0 up to the highest 64-bit integer. */
export function amountHeld(held: Pick<HeldCounters, "sum">, id: number, end: BoundEnd): Int64 {
  const sum = held.sum(id, end);
  return typeof sum === "number" ? Math.abs(sum) : int64Saturate(sum < 0n ? -sum : sum);
}

export class HeldCounters {
  readonly #fields = new Float64Column(fields);
  readonly #sums = new ReservedSums();
  /** The values of {@link HeldCounters.untilMs} before each change, kept while an undo journal is open. */
  #earlierEnds: { readonly id: number; readonly untilMs: number }[] = [];
  /** For each open journal, the length of `#earlierEnds` at its start. */
  readonly #journals: number[] = [];

  /** The position of the counter's first hold. */
  mark(id: number): Position {
    return {
      lsn: this.#fields.get(id, fieldMarkLsn) as Position["lsn"],
      index: this.#fields.get(id, fieldMarkIndex),
    };
  }

  /** Sets the mark of a counter that has no holds yet. */
  setMark(id: number, { lsn, index }: Position): void {
    this.#fields.ensure(id);
    this.#fields.set(id, lsn, fieldMarkLsn);
    this.#fields.set(id, index, fieldMarkIndex);
  }

  /** Adds (`sign` 1) or removes (-1) a hold of `delta`. */
  change(id: number, delta: Int64, sign: 1 | -1): void {
    this.#fields.ensure(id);
    this.#sums.change(id, delta, sign);
    const holds = this.#fields.get(id, fieldHolds) + sign;
    this.#fields.set(id, holds, fieldHolds);
    if (holds === 0) this.#setUntil(id, 0);
  }

  /** Open holds on the counter. */
  holds(id: number): number {
    return this.#fields.get(id, fieldHolds);
  }

  /** Records that a hold on the counter ends at this time. */
  noteEnd(id: number, endsAtMs: number): void {
    if (endsAtMs > this.untilMs(id)) this.#setUntil(id, endsAtMs);
  }

  #setUntil(id: number, untilMs: number): void {
    if (this.#journals.length > 0) this.#earlierEnds.push({ id, untilMs: this.untilMs(id) });
    this.#fields.set(id, untilMs, fieldUntilMs);
  }

  openJournal(): void {
    this.#journals.push(this.#earlierEnds.length);
  }

  /**
   * Closes a journal, and after a rollback restores the end times. The sums are restored with the holds, but a latest
   * time cannot be subtracted: without this, messages would keep showing the end of a hold that was rolled back.
   */
  closeJournal(isRolledBack: boolean): void {
    const start = this.#journals.pop();
    for (const { id, untilMs } of isRolledBack ? this.#earlierEnds.splice(start ?? 0).reverse() : []) {
      if (untilMs > 0 && this.holds(id) > 0) this.#fields.set(id, untilMs, fieldUntilMs);
    }
    if (this.#journals.length === 0 && this.#earlierEnds.length > 0) this.#earlierEnds = [];
  }

  /**
   * Returns a time by which all current holds will have ended, unless one is extended. It is only for messages: it may
   * reflect holds that have ended, and so differs between replicas.
   */
  untilMs(id: number): number {
    return this.#fields.get(id, fieldUntilMs);
  }

  /**
   * The sum of held amounts towards one end: 0 or less for the minimum, 0 or more for the maximum. It may have more
   * than 64 bits, for example if a counter at the lowest value has two holds of the highest amount. Outcomes use
   * {@link amountHeld}.
   */
  sum(id: number, end: BoundEnd): number | bigint {
    return this.#sums.sum(id, end);
  }

  /** Clears the data of a counter that is removed. */
  clear(id: number): void {
    this.#sums.clear(id);
    for (let field = 0; field < fields; field++) this.#fields.set(id, 0, field);
  }
}

/** The totals of the amounts held of counters and under their names. */
export class HeldTotals {
  readonly #ofCounters: HeldCounters;
  readonly #ofNames: HeldCounters;

  constructor(ofCounters: HeldCounters, ofNames: HeldCounters) {
    this.#ofCounters = ofCounters;
    this.#ofNames = ofNames;
  }

  openJournal(): void {
    this.#ofCounters.openJournal();
    this.#ofNames.openJournal();
  }

  closeJournal(isRolledBack: boolean): void {
    this.#ofCounters.closeJournal(isRolledBack);
    this.#ofNames.closeJournal(isRolledBack);
  }

  holds(id: number): number {
    return this.#ofCounters.holds(id) + this.#ofNames.holds(id);
  }

  /** Returns the number of open holds that identify the counter by its mark. */
  holdsByMark(id: number): number {
    return this.#ofCounters.holds(id);
  }

  untilMs(id: number): number {
    return Math.max(this.#ofCounters.untilMs(id), this.#ofNames.untilMs(id));
  }

  /** May have more than 64 bits: see {@link HeldCounters.sum}. */
  sum(id: number, end: BoundEnd): number | bigint {
    const ofName = this.#ofNames.sum(id, end);
    const ofCounter = this.#ofCounters.sum(id, end);
    if (ofName === 0) return ofCounter;
    return ofCounter === 0 ? ofName : BigInt(ofName) + BigInt(ofCounter);
  }
}
