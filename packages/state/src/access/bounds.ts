/**
 * Checks the bounds of counters for every way to write one value.
 *
 * Bounds come from the rules of the key and its prefixes ({@link KeyStore.bound}); reservations narrow them ({@link
 * KeyStore.limit}). A value can be outside its bounds if they came later; it may then only move towards
 * them. A new counter is always within its bounds.
 */
import type { ErrorCode, Int64 } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import type { KeyName } from "@quipu/tables/common/keys";
import type { KeyStore } from "@quipu/tables/counters/key-store";
import type { EffectiveRule } from "@quipu/tables/rules/rule-set";
import type { State } from "@quipu/tables/state";
import { afterSteps } from "../common/fold.ts";

export function isOutside(value: Int64, minimum: Int64 | null, maximum: Int64 | null): boolean {
  return (minimum !== null && value < minimum) || (maximum !== null && value > maximum);
}

/**
 * Returns the id of a missing key if holds may have reserved amounts under its name, otherwise -1. Such holds are rare.
 */
function heldEntry(store: KeyStore, { database, key }: KeyName): number {
  const id = store.heldNames.keys === 0 ? -1 : store.lookup(database, key, 0, key.length);
  return id >= 0 && store.isLimitedItself(id) ? id : -1;
}

/**
 * Returns the error code if the key cannot take the value `next`, otherwise null. `id` is that of the live key, or -1
 * for a new one.
 */
export function refusalOfStep(store: KeyStore, name: KeyName, id: number, next: Int64 | Uint8Array): ErrorCode | null {
  const { database, key } = name;
  if (typeof next === "object" && id >= 0 && store.grants.has(id)) return "NOT_AN_INTEGER";
  const entry = id < 0 ? heldEntry(store, name) : id;
  if (!store.rules.has(database) && (entry < 0 || !store.isLimitedItself(entry))) return null;
  const rule = id < 0 ? store.rules.find(database, key) : store.ruleOf(id);
  if (rule.rate !== null && typeof next === "object") return "NOT_AN_INTEGER";
  if (rule.onlyUp) {
    if (typeof next === "object") return "NOT_AN_INTEGER";
    const present = id < 0 ? 0 : store.value(id);
    if (typeof present !== "object" && next < present) return "ONLY_UP";
  }
  if (entry < 0) return refusalOfNew(rule, next);
  const minimum = store.limit(entry, minimumEnd);
  const maximum = store.limit(entry, maximumEnd);
  if (id < 0) return refusalOfNew({ minimum, maximum }, next);
  if (minimum === null && maximum === null) return null;
  if (typeof next === "object") return "NOT_AN_INTEGER";
  const value = store.value(id);
  // The key got its string value before the rule existed.
  if (typeof value === "object") return isOutside(next, minimum, maximum) ? "OUT_OF_BOUNDS" : null;
  if (maximum !== null && next > maximum && next > value) return "OUT_OF_BOUNDS";
  if (minimum !== null && next < minimum && next < value) return "OUT_OF_BOUNDS";
  return null;
}

function refusalOfNew(
  { minimum, maximum }: Pick<EffectiveRule, "minimum" | "maximum">,
  next: Int64 | Uint8Array,
): ErrorCode | null {
  if (minimum === null && maximum === null) return null;
  if (typeof next === "object") return "NOT_AN_INTEGER";
  return isOutside(next, minimum, maximum) ? "OUT_OF_BOUNDS" : null;
}

/** Like {@link refusalOfStep}, but also checks the memory limits. */
export function refusalOfWrite(state: State, name: KeyName, id: number, next: Int64 | Uint8Array): ErrorCode | null {
  return (
    refusalOfStep(state.counters, name, id, next) ?? state.refusalOfStoring(id, name.database, name.key.length, next)
  );
}

/** Returns the error code if a value cannot move to this key, whose rule may differ from that of its old key. */
export function refusalOfEntry(
  store: KeyStore,
  { database, key }: KeyName,
  value: Int64 | Uint8Array,
): ErrorCode | null {
  const rule = store.rules.find(database, key);
  return rule.rate !== null && typeof value === "object" ? "NOT_AN_INTEGER" : refusalOfNew(rule, value);
}

/** Returns where a reserved subtraction ends if a rate has drained some of what it would take: at the minimum. */
export function minimumOfRate(
  { counters }: State,
  { database, key, delta }: KeyName & { readonly delta: Int64 },
  value: Int64,
): Int64 | undefined {
  if (delta >= 0 || !counters.rules.hasRates) return undefined;
  const { rate, minimum } = counters.rules.find(database, key);
  if (rate === null || minimum === null || afterSteps(value, delta, 1) >= minimum) return undefined;
  return value < minimum ? value : minimum;
}
