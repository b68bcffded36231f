/** CL.THROTTLE as a debt of time that the clock pays back. */
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import type { Throttle } from "../operations/counters.ts";
import { refusedValue } from "./model-refusals.ts";
import { type Counter, fits, type ModelState } from "./model-state.ts";
import { array, error, type Expected, integer } from "./replies.ts";
import { textOf } from "./text.ts";

const centuryNs = 100n * 366n * 24n * 3_600n * 10n ** 9n;

const seconds = (ns: bigint): bigint => BigInt(Math.ceil(Number(ns / 1_000_000n) / 1000));

export function throttle(
  state: ModelState,
  operation: Throttle,
  refusalOfExpiry: (change: ExpiryChange, old: Counter | undefined) => Expected | undefined,
): Expected {
  const { database, key } = operation;
  const [burst, count, period] = [operation.maxBurst, operation.count, operation.periodSeconds].map(BigInt) as [
    bigint,
    bigint,
    bigint,
  ];
  if (burst < -1n || count < 1n || period < 1n) return error("INVALID_ARGUMENT");
  const price = (period * 10n ** 9n) / count;
  const credit = price * (burst + 1n);
  if (price === 0n || credit > centuryNs) return error("INVALID_ARGUMENT");

  const name = textOf(key);
  const old = state.get(database, name);
  const present = old?.value ?? 0n;
  if (typeof present === "string") return error("NOT_AN_INTEGER");
  const nowNs = BigInt(state.logTimeMs) * 1_000_000n;
  const debt = present < nowNs ? 0n : present - nowNs;
  const cost = price * BigInt(operation.quantity);
  const next = debt + cost < 0n ? 0n : debt + cost;
  const reply = (isLimited: boolean, owed: bigint, retry: bigint): Expected => {
    const left = owed >= credit ? 0n : (credit - owed) / price;
    return array(...[isLimited ? 1n : 0n, burst + 1n, left, retry, seconds(owed)].map((each) => integer(each)));
  };
  if (cost >= 0n && next > credit) return reply(true, debt, cost > credit ? -1n : seconds(next - credit));
  if (next === debt) return reply(false, debt, -1n);

  const value = nowNs + next;
  if (!fits(value)) return error("OVERFLOW");
  const refused = state.refusal(database, name, value);
  if (refused !== undefined) return refusedValue(state, refused, database, name, value);
  const ms = state.logTimeMs + Math.ceil(Number(next) / 1_000_000);
  const held = refusalOfExpiry({ type: "at", ms }, old);
  if (held !== undefined) return held;
  state.put(database, name, value, ms);
  return reply(false, next, -1n);
}
