/** Models counters that drain. Unlike the machine, it computes all their values again whenever the time or a rule changes. */
import type { KeyRule } from "@quipu/tables/rules/key-rule";
import type { Rate } from "@quipu/tables/rules/rate";
import type { RuleList } from "@quipu/tables/rules/rule";
import type { Counter, ModelDrain } from "./model-counter.ts";
import { type ModelHold, openHoldsOn } from "./model-held.ts";
import { rateOf } from "./model-rules.ts";

/** The members of the model's state that rates use. */
interface State {
  readonly counters: Map<string, Counter>;
  readonly changed: Set<string>;
  readonly holds: ReadonlyMap<string, ModelHold>;
  readonly rules: RuleList;
  readonly logTimeMs: number;
  get(database: number, key: string): Counter | undefined;
  ownRule(database: number, key: string): KeyRule;
}

const abs = (amount: bigint): bigint => (amount < 0n ? -amount : amount);
const roundedUp = (amount: bigint, unit: number): bigint => (amount + BigInt(unit) - 1n) / BigInt(unit);

export function rateFor(state: State, database: number, key: string): Rate | undefined {
  return rateOf(state.rules, database, key, state.ownRule(database, key));
}

/** Returns the rate of a counter that drains. */
export function drainingRate(state: State, { database, key, value, grants = [] }: Counter): Rate | undefined {
  const hasGrants = grants.some(({ left, pending }) => left + pending > 0n);
  return typeof value === "string" || hasGrants ? undefined : rateFor(state, database, key);
}

/** Returns what is left at a time, times the interval. */
function levelAt({ value, atMs, remainder }: ModelDrain, { amount, intervalMs }: Rate, timeMs: number): bigint {
  const interval = BigInt(intervalMs);
  const drained = (remainder < interval ? remainder : interval - 1n) + BigInt(timeMs - atMs) * BigInt(amount);
  const level = abs(value as bigint) * interval - drained;
  return level > 0n ? level : 0n;
}

/** Returns the time at which at most `size` is left. */
export function drainedToAtMs(drain: ModelDrain, rate: Rate, size: bigint): number {
  const excess = levelAt(drain, rate, drain.atMs) - size * BigInt(rate.intervalMs);
  return Math.min(drain.atMs + Math.max(1, Number(roundedUp(excess, rate.amount))), 8e15);
}

/** Returns the counter with its present value and expiry. */
function drained(state: State, counter: Counter): Counter {
  const [{ drain }, rate] = [counter, drainingRate(state, counter)];
  if (drain === undefined || rate === undefined) return counter;
  const size = roundedUp(levelAt(drain, rate, state.logTimeMs), rate.intervalMs);
  const emptyAtMs = drainedToAtMs(drain, rate, 0n);
  let { dueMs = emptyAtMs } = drain;
  if (dueMs <= state.logTimeMs && emptyAtMs > state.logTimeMs) dueMs = emptyAtMs;
  // Holds that are older than the rate belong to the counter, which stays for them.
  const unnamed = openHoldsOn(state, counter).length - openHoldsOn(state, { ...counter, born: -2 }).length;
  if (dueMs <= state.logTimeMs && unnamed > 0) dueMs = state.logTimeMs + 1_000;
  const value = (drain.value as bigint) < 0n ? -size : size;
  return { ...counter, value, expiresAtMs: Math.max(dueMs, emptyAtMs), drain: { ...drain, dueMs } };
}

export function drainAll(state: State): void {
  for (const [name, counter] of state.counters) {
    if (counter.drain === undefined) continue;
    const next = drained(state, counter);
    state.counters.set(name, next);
    if (next.value !== counter.value) state.changed.add(name);
  }
}

/** Runs a change of the rules, under which each counter drains again from its last change. */
export function withNewRates<Result>(state: State, change: () => Result): Result {
  for (const [name, counter] of state.counters) {
    const { drain } = counter;
    if (drain === undefined || drainingRate(state, counter) === undefined) continue;
    state.counters.set(name, { ...counter, value: drain.value, expiresAtMs: drain.dueMs });
    state.changed.add(name);
  }
  const result = change();
  for (const [name, counter] of state.counters) {
    if (drainingRate(state, counter) === undefined) continue;
    const first = { value: counter.value, atMs: state.logTimeMs, remainder: 0n, dueMs: undefined };
    const drain = counter.drain === undefined ? first : { ...counter.drain, dueMs: counter.expiresAtMs };
    state.counters.set(name, { ...counter, drain });
  }
  drainAll(state);
  return result;
}

/** Returns a counter that has got a new value. The fraction stays, unless the counter was empty or changes its sign. */
export function afterWrite(state: State, before: Counter | undefined, counter: Counter): Counter {
  const [{ value }, rate] = [counter, drainingRate(state, counter)];
  if (rate === undefined) return counter;
  const old = before?.drain !== undefined && (before.value as bigint) * (value as bigint) > 0n ? before : undefined;
  const whole = abs((old?.value ?? 0n) as bigint) * BigInt(rate.intervalMs);
  const remainder = old?.drain === undefined ? 0n : whole - levelAt(old.drain, rate, state.logTimeMs);
  return drained(state, { ...counter, drain: { value, atMs: state.logTimeMs, remainder, dueMs: undefined } });
}

/** Gives a counter that was just moved to this key the fraction with which it keeps its end, if there is one. */
export function keepEnd(state: State, database: number, key: string, endMs: number = -1): void {
  const counter = state.get(database, key);
  const rate = counter && drainingRate(state, counter);
  if (counter?.drain === undefined || rate === undefined) return;
  const drain = { ...counter.drain, remainder: 0n, dueMs: undefined };
  const remainder = levelAt(drain, rate, endMs);
  const fits = endMs > drain.atMs && remainder < rate.intervalMs;
  state.counters.set(
    `${database}/${key}`,
    drained(state, { ...counter, drain: fits ? { ...drain, remainder } : drain }),
  );
}
