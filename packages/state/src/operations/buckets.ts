/**
 * Token buckets: CL.THROTTLE of redis-cell.
 *
 * The generic cell rate algorithm stores one time: when the bucket will be full again. The key expires then, because a
 * full bucket and no bucket are the same. As in redis-cell, the value is an integer of nanoseconds, if a token takes a whole
 * number of them. Otherwise it is the text `nanoseconds+numerator/denominator`, because rounding would change the rate.
 */
import { codec, type Int64, int64FromBigInt, int64Max, namedResult, resultItems, stringOfBytes } from "@quipu/core";
import { keyFields } from "@quipu/tables/common/codec-fields";
import { minimumEnd } from "@quipu/tables/common/counter-entry";
import { version2Level } from "@quipu/tables/common/feature-level";
import type { KeyName } from "@quipu/tables/common/keys";
import {
  array,
  failure,
  integer,
  type OutcomeValue,
  refusedName,
  textOutcome,
  unmet,
} from "@quipu/tables/common/outcome";
import type { Moment, State } from "@quipu/tables/state";
import { changeExpiry, refusalOfExpiry } from "../access/apply-expiry.ts";
import { stay, type Step, takeStep } from "../access/steps.ts";
import { itemsOf, numberOf } from "../common/outcome-parts.ts";
import { define, oneKey, type OperationOf } from "./kind.ts";

/** `count` tokens come back in each period, and the bucket holds one more than `maxBurst`. */
export interface ThrottleRate {
  readonly maxBurst: Int64;
  readonly count: Int64;
  readonly periodSeconds: Int64;
}

const secondNs = 1_000_000_000n;
const millisecondNs = 1_000_000n;
/**
 * The longest time that an empty bucket may need to fill: a hundred years. Added to any date up to the year 2160, it
 * fits into 64 bits.
 */
const fillTimeMaxNs = 100n * 366n * 86_400n * secondNs;

const fractionText = /^(\d{1,19})\+(\d{1,19})\/([1-9]\d{0,18})$/;
const fractionBytesMax = 3 * 19 + 2;

/** A bucket counts time in ticks, of which a token takes a whole number. */
interface Bucket {
  readonly ticksPerNs: bigint;
  /** The time in which one token comes back. */
  readonly intervalTicks: bigint;
  /** The time in which an empty bucket fills. */
  readonly fillTicks: bigint;
}

/** Returns the bucket for a rate, or undefined if the rate is invalid. Unless it `isExact`, a tick is a nanosecond. */
function bucketOf({ maxBurst, count, periodSeconds }: ThrottleRate, isExact: boolean): Bucket | undefined {
  if (count <= 0 || periodSeconds <= 0 || maxBurst < -1 || maxBurst >= int64Max) return undefined;
  const periodNs = BigInt(periodSeconds) * secondNs;
  const ticksPerNs = isExact && periodNs % BigInt(count) !== 0n ? BigInt(count) : 1n;
  const intervalTicks = (periodNs * ticksPerNs) / BigInt(count);
  const fillTicks = intervalTicks * (BigInt(maxBurst) + 1n);
  const isValid = intervalTicks > 0n && fillTicks <= fillTimeMaxNs * ticksPerNs;
  return isValid ? { ticksPerNs, intervalTicks, fillTicks } : undefined;
}

export function isThrottleRate(rate: ThrottleRate, featureLevel: number = version2Level): boolean {
  return bucketOf(rate, featureLevel >= version2Level) !== undefined;
}

/** True if the key can take a text. One with bounds must stay an integer, and forgets less than a nanosecond in each call. */
function mayHaveFraction({ counters }: State, { database, key }: KeyName): boolean {
  const { minimum, maximum } = counters.rules.find(database, key);
  return minimum === null && maximum === null;
}

/** CL.THROTTLE: array [1 if it was limited, limit, remaining, retry after, reset after], in seconds. */
const throttle = define("throttle", {
  ...keyFields,
  maxBurst: codec.int64,
  count: codec.int64,
  periodSeconds: codec.int64,
  /** The number of tokens to take. 0 only reads the bucket, and a negative number gives tokens back. */
  quantity: codec.int64,
}).writes({
  opcode: 110,
  dependsOnTime: () => true,
  keys: oneKey,
  apply(state, operation) {
    const knowsFractions = state.featureLevel >= version2Level;
    const bucket = bucketOf(operation, knowsFractions);
    if (bucket === undefined) return failure("INVALID_ARGUMENT");
    const hasFraction = bucket.ticksPerNs > 1n && mayHaveFraction(state, operation);
    const nowNs = BigInt(state.logTimeMs) * millisecondNs;
    let expiresAtMs = 0;
    const stepFrom = (current: Int64 | Uint8Array): Step => {
      const owedTicks =
        typeof current === "object" && !knowsFractions ? undefined : ticksToFill(current, bucket, hasFraction, nowNs);
      if (owedTicks === undefined) return stay(failure("NOT_AN_INTEGER"));
      const { nextTicks, outcome } = take(bucket, owedTicks, BigInt(operation.quantity));
      if (nextTicks === owedTicks) return stay(outcome);
      const next = storedTime(nowNs * bucket.ticksPerNs + nextTicks, bucket, hasFraction);
      expiresAtMs = state.logTimeMs + Number(roundedUp(nextTicks, millisecondNs * bucket.ticksPerNs));
      return next === undefined ? stay(failure("OVERFLOW")) : { next, outcome };
    };
    return takeStep(
      state,
      operation,
      stepFrom,
      (id) => changeExpiry(state, id, expiresAtMs),
      (id) => refusalOfExpiry(state, id, expiresAtMs),
    );
  },
});

export type Throttle = OperationOf<typeof throttle>;

/** Returns the time until a stored bucket is full, or undefined if the value is no bucket. */
function ticksToFill(
  stored: Int64 | Uint8Array,
  bucket: Bucket,
  hasFraction: boolean,
  nowNs: bigint,
): bigint | undefined {
  const { ticksPerNs, intervalTicks } = bucket;
  if (typeof stored !== "object") {
    // An integer in place of a fraction is of version 1.0, which rounded the time of a token down. It keeps its tokens.
    const [owedNs, intervalNs] = [later(BigInt(stored) - nowNs, 0n), intervalTicks / ticksPerNs];
    return !hasFraction || intervalNs === 0n ? owedNs * ticksPerNs : (owedNs * intervalTicks) / intervalNs;
  }
  const parts = stored.length > fractionBytesMax ? null : fractionText.exec(stringOfBytes(stored));
  if (parts === null) return undefined;
  const [ns, numerator, denominator] = parts.slice(1).map(BigInt) as [bigint, bigint, bigint];
  return later((ns - nowNs) * ticksPerNs + roundedUp(numerator * ticksPerNs, denominator), 0n);
}

/** Returns the value for a time, or undefined if it is too late. */
function storedTime(ticks: bigint, { ticksPerNs }: Bucket, hasFraction: boolean): Int64 | Uint8Array | undefined {
  const ns = int64FromBigInt(ticks / ticksPerNs);
  if (ns === undefined || !hasFraction) return ns;
  // The text keeps its length, so that a user at its limit of bytes can still use the bucket.
  const numerator = String(ticks % ticksPerNs).padStart(String(ticksPerNs).length, "0");
  return textOutcome(`${ns}+${numerator}/${ticksPerNs}`).value;
}

/** Takes tokens from a bucket that is full after `owedTicks`. */
function take(
  bucket: Bucket,
  owedTicks: bigint,
  quantity: bigint,
): { readonly nextTicks: bigint; readonly outcome: Step["outcome"] } {
  const takenTicks = bucket.intervalTicks * quantity;
  const nextTicks = later(owedTicks + takenTicks, 0n);
  const waitTicks = nextTicks - bucket.fillTicks;
  // Tokens can always be given back, also after the bucket was made smaller.
  if (quantity < 0n || waitTicks <= 0n) return { nextTicks, outcome: replyOf(bucket, nextTicks, undefined, false) };
  const retryTicks = takenTicks <= bucket.fillTicks ? waitTicks : undefined;
  return { nextTicks: owedTicks, outcome: unmet(replyOf(bucket, owedTicks, retryTicks, true)) };
}

/** Builds the reply. `retryTicks` is undefined if there is nothing to wait for, or if the request can never succeed. */
function replyOf(
  { ticksPerNs, intervalTicks, fillTicks }: Bucket,
  resetTicks: bigint,
  retryTicks: bigint | undefined,
  isLimited: boolean,
): OutcomeValue {
  const numbers = resultItems("throttle", {
    isLimited: isLimited ? 1n : 0n,
    limit: fillTicks / intervalTicks,
    remaining: later(fillTicks - resetTicks, 0n) / intervalTicks,
    retryAfterSeconds: retryTicks === undefined ? -1n : secondsOf(retryTicks / ticksPerNs),
    resetAfterSeconds: secondsOf(resetTicks / ticksPerNs),
  });
  return array(numbers.map((number) => integer(int64FromBigInt(number) as Int64)));
}

/**
 * Returns the error with which a limited bucket refuses an all-or-nothing transaction, or undefined if it was not limited.
 * It is that of a counter at its minimum, whose window ends when a retry can succeed.
 */
export function refusalOfBucket(
  { key }: Throttle,
  outcome: OutcomeValue | undefined,
  { logTimeMs, featureLevel }: Moment,
): OutcomeValue | undefined {
  const { isLimited, remaining, retryAfterSeconds } = namedResult("throttle", itemsOf(outcome));
  if (featureLevel < version2Level || numberOf(isLimited) !== 1 || remaining?.type !== "integer") return undefined;
  const waitMs = 1_000 * numberOf(retryAfterSeconds);
  return failure("OUT_OF_BOUNDS", {
    type: "counter",
    key: refusedName(key),
    field: undefined,
    end: minimumEnd,
    value: remaining.value,
    held: 0,
    available: remaining.value,
    holdEndMs: 0,
    windowEndMs: waitMs < 0 ? 0 : logTimeMs + waitMs,
  });
}

/** Rounded up as in redis-cell, which ignores parts of a millisecond. */
function secondsOf(ns: bigint): bigint {
  return roundedUp(ns / millisecondNs, 1_000n);
}

function roundedUp(amount: bigint, unit: bigint): bigint {
  return (amount + unit - 1n) / unit;
}

function later(left: bigint, right: bigint): bigint {
  return left > right ? left : right;
}

export const bucketKinds = [throttle];
