/**
 * Checks the bounds of counters for every way to write one value.
 *
 * Bounds come from the counter itself or from its rule ({@link CounterStore.bound}); what is reserved narrows them
 * ({@link CounterStore.limit}). A value that is outside, because bounds were forced around it, may only come back. A new
 * counter is never outside.
 */
import type { ErrorCode, Int64 } from "@quipu/core";
import { type BoundEnd, type CounterContent, isUnbounded, maximumEnd, minimumEnd } from "../common/counter-entry.ts";
import type { KeyName } from "../common/keys.ts";
import type { CounterStore } from "../tables/counters/counter-store.ts";
import type { EffectiveRule } from "../tables/rules/rule-set.ts";
import type { State } from "../tables/state.ts";

export function isOutside(value: Int64, minimum: Int64 | null, maximum: Int64 | null): boolean {
  return (minimum !== null && value < minimum) || (maximum !== null && value > maximum);
}

/** The place of the key in the table if holds may have taken from its name, otherwise -1. Most of the time there are no such holds. */
function heldPlace(store: CounterStore, { database, key }: KeyName): number {
  const id = store.heldNames.keys === 0 ? -1 : store.lookup(database, key, 0, key.length);
  return id >= 0 && store.isLimitedItself(id) ? id : -1;
}

/** Why the key cannot take the value `next`; null if it can. `id`: of the live key, or -1 for a new one. */
export function refusalOfStep(
  store: CounterStore,
  name: KeyName,
  id: number,
  next: Int64 | Uint8Array,
): ErrorCode | null {
  const { database, key } = name;
  const place = id < 0 ? heldPlace(store, name) : id;
  if (!store.rules.has(database) && (place < 0 || !store.isLimitedItself(place))) return null;
  const rule = id < 0 ? store.rules.find(database, key) : store.ruleOf(id);
  if (rule.onlyUp) {
    if (typeof next === "object") return "NOT_AN_INTEGER";
    const present = id < 0 ? 0 : store.value(id);
    if (typeof present !== "object" && next < present) return "ONLY_UP";
  }
  if (place < 0) return refusalOfNew(rule, next);
  const minimum = store.limit(place, minimumEnd);
  const maximum = store.limit(place, maximumEnd);
  if (id < 0) return refusalOfNew({ minimum, maximum }, next);
  if (minimum === null && maximum === null) return null;
  if (typeof next === "object") return "NOT_AN_INTEGER";
  const value = store.value(id);
  // The text is older than its rule.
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

/** The same, and also checks the limits of memory. */
export function refusalOfWrite(state: State, name: KeyName, id: number, next: Int64 | Uint8Array): ErrorCode | null {
  return (
    refusalOfStep(state.counters, name, id, next) ?? state.refusalOfStoring(id, name.database, name.key.length, next)
  );
}

/** True if a counter's own bound allows values that the rule does not. */
export function goesPast(own: Int64, rule: EffectiveRule, end: BoundEnd): boolean {
  const bound = effectiveBound(rule, end, null);
  if (bound === null) return false;
  return end === minimumEnd ? own < bound : own > bound;
}

/**
 * The own bounds with which an entry comes to this key. An exception from a rule belongs to one counter, so it does not come along:
 * otherwise each user who may rename could take it to any counter.
 */
export function ownBoundsAt(
  store: CounterStore,
  { database, key }: KeyName,
  { minimum, maximum }: Pick<CounterContent, "minimum" | "maximum">,
): Pick<CounterContent, "minimum" | "maximum"> {
  const rule = store.rules.find(database, key);
  return {
    minimum: minimum !== null && goesPast(minimum, rule, minimumEnd) ? null : minimum,
    maximum: maximum !== null && goesPast(maximum, rule, maximumEnd) ? null : maximum,
  };
}

/**
 * Why a whole entry cannot come to this key, where another rule may hold than where it was. Bounds that come with the entry do not
 * matter: its value may have been outside them.
 */
export function refusalOfEntry(
  store: CounterStore,
  { database, key }: KeyName,
  { value, minimum, maximum }: Pick<CounterContent, "value" | "minimum" | "maximum">,
): ErrorCode | null {
  const rule = store.rules.find(database, key);
  const atEnd = (own: Int64 | null, bound: Int64 | null): Int64 | null => (own === null ? bound : null);
  return refusalOfNew({ minimum: atEnd(minimum, rule.minimum), maximum: atEnd(maximum, rule.maximum) }, value);
}

/** The end that holds for a key with its own bound `own`. */
export function effectiveBound(rule: EffectiveRule, end: BoundEnd, own: Int64 | null): Int64 | null {
  if (own !== null) return isUnbounded(own, end) ? null : own;
  return end === minimumEnd ? rule.minimum : rule.maximum;
}
