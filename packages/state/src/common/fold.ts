/**
 * Computes a run in closed form: how many of `count` equal additions succeed, as if they were applied one by one.
 *
 * For a step v -> v': v' above the maximum is refused unless v' <= v, and v' below the minimum unless v' >= v. So a
 * value that is outside forced bounds can only move towards them. All steps of a run go in one direction, so only the
 * bound in that direction counts, and after the first refusal all others are refused too.
 */
import { type ErrorCode, type Int64, int64Add, int64FromBigInt, int64Max, int64Min, invariant } from "@quipu/core";

/**
 * Returns how many of `count` additions of `delta` to `value` are allowed. With a null bound, only the range of int64
 * limits that direction.
 */
export function admittedOf(
  value: Int64,
  delta: Int64,
  count: number,
  minimum: Int64 | null,
  maximum: Int64 | null,
): number {
  const bound = delta > 0 ? maximum : minimum;
  if (typeof value === "number" && typeof delta === "number") {
    if (delta === 0) return count;
    const way = delta * count;
    const target = value + way;
    // Both are safe integers, so comparing them is exact.
    if (Number.isSafeInteger(way) && Number.isSafeInteger(target)) {
      if (bound === null || (delta > 0 ? target <= bound : target >= bound)) return count;
      if (typeof bound === "number") {
        const room = bound - value;
        if (Number.isSafeInteger(room)) {
          if (delta > 0 ? room <= 0 : room >= 0) return 0;
          // `%` is exact, and so is dividing a multiple. `+ 0` turns -0 into 0.
          return Math.min(count, (room - (room % delta)) / delta) + 0;
        }
      }
    }
  }
  return admittedOfBig(BigInt(value), BigInt(delta), count, bound);
}

function admittedOfBig(value: bigint, delta: bigint, count: number, bound: Int64 | null): number {
  if (delta === 0n) return count;
  const limit = bound === null ? (delta > 0n ? int64Max : int64Min) : BigInt(bound);
  const room = limit - value;
  if (delta > 0n ? room <= 0n : room >= 0n) return 0;
  const fitting = room / delta; // Both have the same sign, so BigInt division rounds down.
  return fitting >= BigInt(count) ? count : Number(fitting);
}

/**
 * Returns the error code for a refused addition of `delta`. If there is a bound, the value reaches it before the limit
 * of 64 bits.
 */
export function refusalOf(delta: Int64, minimum: Int64 | null, maximum: Int64 | null): ErrorCode {
  return (delta > 0 ? maximum : minimum) === null ? "OVERFLOW" : "OUT_OF_BOUNDS";
}

/** `value + delta * steps`. The result must fit. */
export function afterSteps(value: Int64, delta: Int64, steps: number): Int64 {
  if (typeof value === "number" && typeof delta === "number") {
    const way = delta * steps;
    if (Number.isSafeInteger(way)) {
      const sum = int64Add(value, way === 0 ? 0 : way);
      if (sum !== undefined) return sum;
    }
  }
  const sum = int64FromBigInt(BigInt(value) + BigInt(delta) * BigInt(steps));
  invariant(sum !== undefined, `admitted past 64 bits: ${value} + ${delta} * ${steps}`);
  return sum;
}
