/**
 * What open holds have taken of each counter. A hold belongs to the counter that it took from, not to its name: if the
 * counter goes and another one comes under the same key, the hold has no part in that one. So a counter gets a mark with
 * its first hold, and each hold remembers this mark.
 *
 * Only the mark is stored, with the counter. Everything else follows from the open holds.
 *
 * A hold on a key that does not exist has no counter to belong to. It takes from the name: from whichever counter is there, until the hold
 * ends. So it creates no counter, and leaves none behind.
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

/** How much is held towards one end, 0 or more, for outcomes and messages: at most the highest 64-bit integer. */
export function amountHeld(held: Pick<HeldCounters, "sum">, id: number, end: BoundEnd): Int64 {
  const sum = held.sum(id, end);
  return typeof sum === "number" ? Math.abs(sum) : int64Saturate(sum < 0n ? -sum : sum);
}

export class HeldCounters {
  readonly #fields = new Float64Column(fields);
  readonly #sums = new ReservedSums();
  /** While an undo journal is open: what {@link HeldCounters.untilMs} was before each change. */
  #earlierEnds: { readonly id: number; readonly untilMs: number }[] = [];
  /** For each open journal, the length of that list at its start. */
  readonly #journals: number[] = [];

  /** The position of the counter's first hold. */
  mark(id: number): Position {
    return {
      lsn: this.#fields.get(id, fieldMarkLsn) as Position["lsn"],
      index: this.#fields.get(id, fieldMarkIndex),
    };
  }

  /** The counter has no holds yet. */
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

  /** A hold on the counter ends at this time. */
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

  /** The sums come back with the holds. But a time cannot be subtracted, so the end of a hold that was taken back would stay in messages. */
  closeJournal(isRolledBack: boolean): void {
    const start = this.#journals.pop();
    for (const { id, untilMs } of isRolledBack ? this.#earlierEnds.splice(start ?? 0).reverse() : []) {
      if (untilMs > 0 && this.holds(id) > 0) this.#fields.set(id, untilMs, fieldUntilMs);
    }
    if (this.#journals.length === 0 && this.#earlierEnds.length > 0) this.#earlierEnds = [];
  }

  /**
   * By then all present holds have ended, if none is extended. Differs between replicas, because it may remember holds
   * that have ended, so it is only for messages.
   */
  untilMs(id: number): number {
    return this.#fields.get(id, fieldUntilMs);
  }

  /**
   * The sum of held amounts towards one end: 0 or less for the minimum, 0 or more for the maximum. It may have more than
   * 64 bits, for example if a counter at the lowest value has two holds of the highest amount. Outcomes use {@link amountHeld}.
   */
  sum(id: number, end: BoundEnd): number | bigint {
    return this.#sums.sum(id, end);
  }

  /** The counter is removed. */
  clear(id: number): void {
    this.#sums.clear(id);
    for (let field = 0; field < fields; field++) this.#fields.set(id, 0, field);
  }
}

/** What holds have taken of the counters themselves and of their names together. */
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

  /** Open holds that know the counter by its mark. */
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
