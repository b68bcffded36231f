/** The rate at which a counter drains, and its exact arithmetic (docs/design/state-machine.md#rates). */
import { type Codec, DecodeError } from "@quipu/core";
import { dayMs } from "./window.ts";

/** `amount` drains evenly in each `intervalMs`. Both are positive safe integers. */
export interface Rate {
  readonly amount: number;
  readonly intervalMs: number;
}

/** The longest interval: a month. A counter stores its part of one in 32 bits. */
export const rateIntervalMsMax: number = 31 * dayMs;

export function isRate({ amount, intervalMs }: Rate): boolean {
  const isInterval = Number.isInteger(intervalMs) && intervalMs >= 1 && intervalMs <= rateIntervalMsMax;
  return isInterval && Number.isSafeInteger(amount) && amount >= 1;
}

export const rateCodec: Codec<Rate> = {
  bytesMin: 2,
  write(writer, { amount, intervalMs }) {
    writer.varint(amount);
    writer.varint(intervalMs);
  },
  read(reader) {
    const rate = { amount: reader.varint(), intervalMs: reader.varint() };
    if (!isRate(rate)) throw new DecodeError(`a rate of ${rate.amount} in ${rate.intervalMs} ms`);
    return rate;
  },
};

// The functions below count in parts: a unit has `intervalMs` of them, and `amount` parts drain in a millisecond.
// `remainder` is the number of parts of the next unit that had drained at the start.

/** Returns the whole units that drain in `ms`. */
export function unitsIn({ amount, intervalMs }: Rate, ms: number, remainder: number): number | bigint {
  const parts = ms * amount + remainder;
  if (parts <= Number.MAX_SAFE_INTEGER) return (parts - (parts % intervalMs)) / intervalMs;
  return (BigInt(ms) * BigInt(amount) + BigInt(remainder)) / BigInt(intervalMs);
}

/** Returns the remainder after `ms`. */
export function remainderAfter({ amount, intervalMs }: Rate, ms: number, remainder: number): number {
  const parts = ms * amount + remainder;
  if (parts <= Number.MAX_SAFE_INTEGER) return parts % intervalMs;
  return Number((BigInt(ms) * BigInt(amount) + BigInt(remainder)) % BigInt(intervalMs));
}

/** Returns the time in which at least one unit drains, rounded up. It is exact if it is a safe integer. */
export function msToDrain({ amount, intervalMs }: Rate, units: number | bigint, remainder: number): number {
  const all = Number(units) * intervalMs;
  if (all > Number.MAX_SAFE_INTEGER)
    return Number((BigInt(units) * BigInt(intervalMs) - BigInt(remainder) - 1n) / BigInt(amount) + 1n);
  const parts = all - remainder - 1;
  return (parts - (parts % amount)) / amount + 1;
}

/** Returns the amount that drains in `ms`, rounded up. At most the largest safe integer. */
export function drainedIn(rate: Rate, ms: number): number {
  return ms <= 0 ? 0 : Math.min(Number(unitsIn(rate, ms, rate.intervalMs - 1)), Number.MAX_SAFE_INTEGER);
}
