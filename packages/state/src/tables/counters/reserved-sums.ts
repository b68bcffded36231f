/**
 * Escrow (O'Neil, 1986): the amounts that transactions and holds will add to a counter or subtract. Other commands can
 * use the rest of the range between the bounds. So additions that fit never wait, and reserved amounts always fit.
 *
 * Only counters with reservations use memory here. The sums are not stored, because they follow from the reservations.
 */
import { type Int64, int64Max, int64Min, int64Saturate, NumberMap } from "@quipu/core";
import { type BoundEnd, maximumEnd, minimumEnd } from "../../common/counter-entry.ts";

export class ReservedSums {
  /**
   * By counter and end: the sum of amounts towards that end. Never 0. May have more than 64 bits. A safe integer is a
   * number.
   */
  readonly #sums = new NumberMap<number | bigint>();

  /** Adds (`sign` 1) or removes (-1) a reservation of `delta`, which may also be a sum of several. */
  change(id: number, delta: number | bigint, sign: 1 | -1): void {
    const place = id * 2 + (delta > 0 ? maximumEnd : minimumEnd);
    const before = this.#sums.get(place) ?? 0;
    const sum = typeof before === "number" && typeof delta === "number" ? before + sign * delta : Number.NaN;
    const next = Number.isSafeInteger(sum) ? sum : BigInt(before) + BigInt(sign) * BigInt(delta);
    if (Number(next) === 0) this.#sums.delete(place);
    else this.#sums.set(place, Number.isSafeInteger(Number(next)) ? Number(next) : next);
  }

  has(id: number): boolean {
    return this.#sums.has(id * 2) || this.#sums.has(id * 2 + 1);
  }

  /**
   * Returns the sum of amounts towards one end. It may have more than 64 bits, so it cannot go into an outcome
   * unchanged.
   */
  sum(id: number, end: BoundEnd): number | bigint {
    return this.#sums.get(id * 2 + end) ?? 0;
  }

  clear(id: number): void {
    this.#sums.delete(id * 2);
    this.#sums.delete(id * 2 + 1);
  }

  /** Returns the furthest value towards `bound` that leaves room for all reservations in this direction. */
  limit(id: number, end: BoundEnd, bound: Int64 | null): Int64 | null {
    const sum = this.#sums.get(id * 2 + end);
    if (sum === undefined) return bound;
    return int64Saturate(BigInt(bound ?? (end === minimumEnd ? int64Min : int64Max)) - BigInt(sum));
  }
}
