/**
 * CL.THROTTLE of redis-cell, a token bucket: array [1 if it was limited, limit, remaining, retry after, reset after],
 * in seconds.
 *
 * The generic cell rate algorithm stores one time: when the bucket will be full again. It is an integer value in
 * nanoseconds, as in redis-cell, and the key expires then, because a full bucket and no bucket are the same.
 */
import { codec, type Int64, int64FromBigInt } from "@quipu/core";
import { changeExpiry, refusalOfExpiry } from "../access/apply-expiry.ts";
import { stay, type Step, takeStep } from "../access/steps.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, failure, integer, isZero } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

/** `count` tokens come back in each period, and the bucket holds one more than `maxBurst`. */
export interface ThrottleRate {
  readonly maxBurst: Int64;
  readonly count: Int64;
  readonly periodSeconds: Int64;
}

export interface Throttle extends KeyName, ThrottleRate {
  readonly type: "throttle";
  /** The number of tokens to take. 0 only reads the bucket, and a negative number gives tokens back. */
  readonly quantity: Int64;
}

const secondNs = 1_000_000_000n;
const millisecondNs = 1_000_000n;
/**
 * The longest time that an empty bucket may need to fill: a hundred years. Added to any date up to the year 2160, it
 * fits into 64 bits.
 */
const fillTimeMaxNs = 100n * 366n * 86_400n * secondNs;

interface Bucket {
  /** The time in which one token comes back. */
  readonly intervalNs: bigint;
  /** The time in which an empty bucket fills. */
  readonly fillTimeNs: bigint;
}

/** Returns the bucket for a rate, or undefined if the rate is invalid. */
function bucketOf({ maxBurst, count, periodSeconds }: ThrottleRate): Bucket | undefined {
  if (count <= 0 || periodSeconds <= 0 || maxBurst < -1) return undefined;
  const intervalNs = (BigInt(periodSeconds) * secondNs) / BigInt(count);
  const fillTimeNs = intervalNs * (BigInt(maxBurst) + 1n);
  return intervalNs === 0n || fillTimeNs > fillTimeMaxNs ? undefined : { intervalNs, fillTimeNs };
}

export function isThrottleRate(rate: ThrottleRate): boolean {
  return bucketOf(rate) !== undefined;
}

export const throttle: WriteKind<Throttle> = {
  opcode: 110,
  level: 1,
  mode: "write",
  keys: oneKey,
  encoding: {
    ...keyFields,
    maxBurst: codec.int64,
    count: codec.int64,
    periodSeconds: codec.int64,
    quantity: codec.int64,
  },
  apply(state, operation) {
    const bucket = bucketOf(operation);
    if (bucket === undefined) return failure("INVALID_ARGUMENT");
    const nowNs = BigInt(state.logTimeMs) * millisecondNs;
    const extraNs = state.failpoint === "throttle-admits-one-more" ? bucket.intervalNs : 0n;
    let expiresAtMs = 0;
    return takeStep(
      state,
      operation,
      (current) => {
        const step = throttleStep(current, bucket, BigInt(operation.quantity), nowNs, extraNs);
        if (step.next !== undefined) expiresAtMs = Number(roundedUp(BigInt(step.next as Int64), millisecondNs));
        return step;
      },
      (id) => changeExpiry(state, id, expiresAtMs),
      (id) => refusalOfExpiry(state, id, expiresAtMs),
    );
  },
  isRefusal: (_, outcome) => outcome.type === "array" && !isZero(outcome.items[0]),
};

/** Takes tokens from a bucket. `extraNs` is 0 unless a failpoint is on. */
function throttleStep(
  current: Int64 | Uint8Array,
  bucket: Bucket,
  quantity: bigint,
  nowNs: bigint,
  extraNs: bigint,
): Step {
  if (typeof current === "object") return stay(failure("NOT_AN_INTEGER"));
  const { intervalNs, fillTimeNs } = bucket;
  const fullAtNs = later(BigInt(current), nowNs);
  const takenNs = intervalNs * quantity;
  const nextNs = later(fullAtNs + takenNs, nowNs);
  const waitNs = nextNs - fillTimeNs - nowNs;
  // Tokens can always be given back, also after the bucket was made smaller.
  if (quantity >= 0n && waitNs > extraNs) {
    const retryNs = takenNs <= fillTimeNs ? waitNs : undefined;
    return stay(replyOf(bucket, fullAtNs - nowNs, retryNs, true));
  }
  const outcome = replyOf(bucket, nextNs - nowNs, undefined, false);
  if (nextNs === fullAtNs) return stay(outcome);
  const next = int64FromBigInt(nextNs);
  return next === undefined ? stay(failure("OVERFLOW")) : { next, outcome };
}

/** Builds the reply. `retryNs` is undefined if there is nothing to wait for, or if the request can never succeed. */
function replyOf(
  { intervalNs, fillTimeNs }: Bucket,
  resetNs: bigint,
  retryNs: bigint | undefined,
  isLimited: boolean,
): OutcomeValue {
  const remaining = later(fillTimeNs - resetNs, 0n) / intervalNs;
  const retrySeconds = retryNs === undefined ? -1n : secondsOf(retryNs);
  const numbers = [isLimited ? 1n : 0n, fillTimeNs / intervalNs, remaining, retrySeconds, secondsOf(resetNs)];
  return array(numbers.map((number) => integer(int64FromBigInt(number) as Int64)));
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
