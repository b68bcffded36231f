/** From where on a rule warns: `WARN BELOW 10`, `WARN ABOVE 90%`. */
import type { ByteReader, ByteWriter, Int64 } from "@quipu/core";
import { readFlag, writeFlag } from "../../common/codec-fields.ts";

export interface WarningLevel {
  readonly amount: Int64;
  /** Of the counter's maximum. */
  readonly isPercent: boolean;
}

export type WarningEnd = "below" | "above";

const percentMax = 100;
/** So far a product with a percentage, and its hundredth, are exact as numbers. */
const exactMax: number = 2 ** 40;

export function writeWarningLevel(writer: ByteWriter, level: WarningLevel | null): void {
  writeFlag(writer, level !== null);
  if (level === null) return;
  writeFlag(writer, level.isPercent);
  writer.int64(level.amount);
}

export function readWarningLevel(reader: ByteReader): WarningLevel | null {
  if (!readFlag(reader)) return null;
  const isPercent = readFlag(reader);
  return { isPercent, amount: reader.int64() };
}

/** False: a percentage that is none. */
export function isWarningLevel(level: WarningLevel | null | undefined): boolean {
  return level?.isPercent !== true || (level.amount >= 1 && level.amount <= percentMax);
}

/**
 * The last value without a warning; null: there is none, because the counter has no maximum of which the rule says a part. A part of a number is
 * rounded so that exactly the values beyond it are warned of.
 */
export function limitOf(level: WarningLevel, end: WarningEnd, maximum: Int64 | null): Int64 | null {
  if (!level.isPercent) return level.amount;
  if (maximum === null) return null;
  if (typeof maximum === "number" && Math.abs(maximum) <= exactMax) {
    const part = (maximum * Number(level.amount)) / percentMax;
    // Never -0, which is another value for encodings.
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
 * True if the value is back by a tenth of the limit, rounded up. So a counter that moves around the limit does not warn each time. `bound`: how far
 * the counter may move away from the limit on the safe side. There it is back, too, because it cannot get any further.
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
