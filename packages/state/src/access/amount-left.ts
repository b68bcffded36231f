/** Computes what is left of a counter, for Q.AVAILABLE, Q.INFO, refusals and the search for scarce counters. */
import { type Int64, int64Saturate } from "@quipu/core";
import { type BoundEnd, maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import type { KeyName } from "@quipu/tables/common/keys";
import type { Rate } from "@quipu/tables/rules/rate";
import { expiresAt } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import { firstValueOf } from "./first-value.ts";
import { valueForRead } from "./grant-ends.ts";
import { expiryOfNew } from "./windows.ts";

/** A counter with its bounds and holds. */
export interface Balance {
  readonly value: Int64;
  readonly minimum: Int64 | null;
  readonly maximum: Int64 | null;
  /** True if a rule says `MAX`, even `MAX NONE`. */
  readonly namesMaximum: boolean;
  readonly rate: Rate | null;
  /** The sums of what open holds take (0 or less) and add. They may have more than 64 bits. */
  readonly down: number | bigint;
  readonly up: number | bigint;
  readonly holds: number;
  /** The end of the present window, or 0 if the counter has no windows. */
  readonly windowEndMs: number;
}

/** Returns the balance of a live key. A value that is not an integer counts as 0. */
export function balanceOf(state: State, id: number, value: Int64 | Uint8Array = valueForRead(state, id)): Balance {
  const { counters } = state;
  const { minimum, maximum, namesMaximum, rate, window } = counters.ruleOf(id);
  return {
    value: typeof value === "object" ? 0 : value,
    minimum,
    maximum,
    namesMaximum,
    rate,
    down: counters.held.sum(id, minimumEnd),
    up: counters.held.sum(id, maximumEnd),
    holds: counters.held.holds(id),
    windowEndMs: window?.fromFirstUse === true ? expiresAt(state, id) : expiryOfNew(state, id, 0),
  };
}

/** Returns the balance of a counter that does not exist. Holds may have reserved under its name. */
export function balanceOfMissing(state: State, { database, key }: KeyName, nowMs: number = state.logTimeMs): Balance {
  const { counters } = state;
  const { minimum, maximum, namesMaximum, rate } = counters.rules.find(database, key);
  const times = counters.periods.timesFor(database, key);
  const id = counters.lookup(database, key, 0, key.length);
  const { amounts } = counters.heldNames;
  return {
    value: firstValueOf(state, { database, key }, nowMs),
    minimum,
    maximum,
    namesMaximum,
    rate,
    down: id < 0 ? 0 : amounts.sum(id, minimumEnd),
    up: id < 0 ? 0 : amounts.sum(id, maximumEnd),
    holds: id < 0 ? 0 : amounts.holds(id),
    windowEndMs: times?.at(nowMs).endMs ?? 0,
  };
}

/**
 * Returns the end towards which a counter is used up. A quota counts up: its rules say `MAX` and it has either no minimum
 * or windows, or it has windows and no bounds, or a rate. Every other counter is a stock, and counts down.
 */
export function usedEnd({ minimum, namesMaximum, windowEndMs, rate }: Balance): BoundEnd {
  const isQuota = minimum === null ? namesMaximum || windowEndMs > 0 : namesMaximum && windowEndMs > 0;
  return isQuota || rate !== null ? maximumEnd : minimumEnd;
}

/** Returns what is left of a stock or a quota, or null for a quota without a limit. */
export function amountAvailable(balance: Balance): Int64 | null {
  const end = usedEnd(balance);
  return end === maximumEnd && balance.maximum === null ? null : amountLeft(balance, end);
}

/** Returns the distance to a bound, without what is held. Negative beyond the bound. A missing bound counts as 0. */
export function amountLeft(balance: Balance, end: BoundEnd): Int64 {
  const { value, minimum, maximum, down, up } = balance;
  return end === minimumEnd ? exactSum(value, down, -(minimum ?? 0)) : exactSum(maximum ?? 0, -value, -up);
}

/** Adds without bigints where it can, because refusals can be as frequent as additions. */
function exactSum(first: number | bigint, second: number | bigint, third: number | bigint): Int64 {
  if (typeof first === "number" && typeof second === "number" && typeof third === "number") {
    // Adding 0 turns -0 into 0.
    const sum = first + second + third + 0;
    if (Number.isSafeInteger(first + second) && Number.isSafeInteger(sum)) return sum;
  }
  return int64Saturate(BigInt(first) + BigInt(second) + BigInt(third));
}

/** Returns what open holds have reserved towards one end, without its sign. */
export function amountReserved({ down, up }: Balance, end: BoundEnd): Int64 {
  return exactSum(end === minimumEnd ? -down : up, 0, 0);
}

/** True for a stock of which nothing is taken or held, such as a free seat. It is not running out, however small it is. */
export function isFull(balance: Balance): boolean {
  const { value, maximum, down } = balance;
  return maximum !== null && value >= maximum && down >= 0 && usedEnd(balance) === minimumEnd;
}
