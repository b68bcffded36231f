/** The threshold at which a rule warns: `WARN BELOW 10`, `WARN ABOVE 90%`. */
import { type Codec, codec, type Int64 } from "@quipu/core";

export interface WarningLevel {
  readonly amount: Int64;
  /** True if `amount` is a percentage of the counter's maximum. */
  readonly isPercent: boolean;
}

export type WarningEnd = "below" | "above";

const percentMax = 100;
/**
 * The largest maximum whose product with a percentage, and a hundredth of that, can be computed exactly with numbers.
 */
const exactMax: number = 2 ** 40;

export const warningLevelCodec: Codec<WarningLevel> = codec.struct<WarningLevel>({
  isPercent: codec.flag,
  amount: codec.int64,
});

/** False if the level is a percentage outside 1 to 100. */
export function isWarningLevel(level: WarningLevel | null | undefined): boolean {
  return level?.isPercent !== true || (level.amount >= 1 && level.amount <= percentMax);
}

/**
 * Returns the last value without a warning, or null if the level is a percentage and the counter has no maximum. A
 * fraction is rounded so that exactly the values beyond it raise a warning.
 */
export function limitOf(level: WarningLevel, end: WarningEnd, maximum: Int64 | null): Int64 | null {
  if (!level.isPercent) return level.amount;
  if (maximum === null) return null;
  if (typeof maximum === "number" && Math.abs(maximum) <= exactMax) {
    const part = (maximum * Number(level.amount)) / percentMax;
    // `+ 0` turns -0 into 0, which would be encoded differently.
    return (end === "below" ? Math.ceil(part) : Math.floor(part)) + 0;
  }
  const product = BigInt(maximum) * BigInt(level.amount);
  const rest = product % 100n;
  const whole = product / 100n;
  if (rest === 0n) return plain(whole);
  if (end === "below") return plain(rest > 0n ? whole + 1n : whole);
  return plain(rest < 0n ? whole - 1n : whole);
}

export function isBeyond(value: Int64, limit: Int64, end: WarningEnd): boolean {
  return end === "below" ? value < limit : value > limit;
}

/**
 * True if the value has moved back from the limit by a tenth of the limit, rounded up, so that a counter that hovers
 * around the limit does not warn each time. `bound` is the counter's bound on the safe side. A value at that bound is
 * back too, because it cannot move further.
 */
export function isBack(value: Int64, limit: Int64, end: WarningEnd, bound: Int64 | null): boolean {
  if (isBeyond(value, limit, end)) return false;
  if (bound !== null && (end === "below" ? value >= bound : value <= bound)) return true;
  const distance = end === "below" ? BigInt(value) - BigInt(limit) : BigInt(limit) - BigInt(value);
  const size = limit < 0 ? -BigInt(limit) : BigInt(limit);
  return distance * 10n >= size;
}

function plain(value: bigint): Int64 {
  const number = Number(value);
  return Number.isSafeInteger(number) ? number : value;
}
