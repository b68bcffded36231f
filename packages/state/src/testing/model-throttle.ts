/** CL.THROTTLE as a debt of time that the clock pays back. */
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import type { Throttle } from "../operations/buckets.ts";
import { refusedValue } from "./model-refusals.ts";
import type { Counter } from "./model-counter.ts";
import { fits, type ModelState } from "./model-state.ts";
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
  const name = textOf(key);
  const { minimum, maximum } = state.boundsOf(database, name);
  const periodNs = period * 10n ** 9n;
  // Times are fractions of nanoseconds with this denominator.
  const parts = state.isVersion2 && periodNs % count !== 0n ? count : 1n;
  const isText = parts > 1n && minimum === undefined && maximum === undefined;
  const price = (periodNs * parts) / count;
  const credit = price * (burst + 1n);
  if (price === 0n || credit > centuryNs * parts || !fits(burst + 1n)) return error("INVALID_ARGUMENT");

  const old = state.get(database, name);
  const present = old?.value ?? 0n;
  const nowNs = BigInt(state.logTimeMs) * 1_000_000n;
  let debt: bigint;
  if (typeof present === "string") {
    const [ns, above, below] = (/^(\d+)\+(\d+)\/(\d+)$/.exec(present)?.slice(1) ?? []).map(BigInt);
    if (ns === undefined || above === undefined || below === undefined) return error("NOT_AN_INTEGER");
    debt = (ns - nowNs) * parts + (above * parts + below - 1n) / below;
  } else
    debt = !isText || periodNs < count ? (present - nowNs) * parts : ((present - nowNs) * price) / (periodNs / count);
  if (debt < 0n) debt = 0n;
  const cost = price * BigInt(operation.quantity);
  const next = debt + cost < 0n ? 0n : debt + cost;
  const reply = (isLimited: boolean, owed: bigint, retry: bigint): Expected => {
    const left = owed >= credit ? 0n : (credit - owed) / price;
    return array(...[isLimited ? 1n : 0n, burst + 1n, left, retry, seconds(owed / parts)].map((each) => integer(each)));
  };
  if (cost >= 0n && next > credit) return reply(true, debt, cost > credit ? -1n : seconds((next - credit) / parts));
  if (next === debt) return reply(false, debt, -1n);

  const fullNs = nowNs + next / parts;
  if (!fits(fullNs)) return error("OVERFLOW");
  const value = isText ? `${fullNs}+${String(next % parts).padStart(String(parts).length, "0")}/${parts}` : fullNs;
  const refused = state.refusal(database, name, value);
  if (refused !== undefined) return refusedValue(state, refused, database, name, value);
  const ms = state.logTimeMs + Number((next + parts * 1_000_000n - 1n) / (parts * 1_000_000n));
  const held = refusalOfExpiry({ type: "at", ms }, old);
  if (held !== undefined) return held;
  state.put(database, name, value, ms);
  return reply(false, next, -1n);
}
