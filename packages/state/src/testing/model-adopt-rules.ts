/** Models the effect of a new list of rules on existing counters. */
import type { RuleList } from "@quipu/tables/rules/rule";
import { hasDoubt, timeInDoubt } from "./model-doubt.ts";
import { ruled } from "./model-rules.ts";
import type { ModelState } from "./model-state.ts";
import { error, type Expected, integer } from "./replies.ts";
import { textOf } from "./text.ts";

export function adoptRules(state: ModelState, list: RuleList): Expected {
  // Windows, rates and ONLYUP decide when a counter ends. If they are the same for all prefixes, they are for all keys.
  const endOf = (rules: RuleList, database: number, prefix: string): string =>
    JSON.stringify([
      ruled(rules, database, prefix, "window") ?? null,
      ruled(rules, database, prefix, "onlyUp") === true,
      Boolean(ruled(rules, database, prefix, "rate")),
    ]);
  // KEEP and MAX decide what remains of a window.
  const remainsOf = (rules: RuleList, database: number, prefix: string): string => {
    const keep = ruled(rules, database, prefix, "keep") ?? null;
    return keep === null ? "" : `${keep} ${ruled(rules, database, prefix, "maximum") ?? ""}`;
  };
  const changes = (of: typeof endOf): boolean =>
    [...state.rules.rules, ...list.rules].some(
      ({ database, prefix }) => of(state.rules, database, textOf(prefix)) !== of(list, database, textOf(prefix)),
    );
  const isChanged = changes(endOf);
  const concernsWindows = isChanged || changes(remainsOf);
  if (concernsWindows && hasDoubt(state)) return timeInDoubt;
  const rateOf = (rules: RuleList, database: number, prefix: string): string =>
    JSON.stringify(ruled(rules, database, prefix, "rate") ?? null);
  if ((concernsWindows || changes(rateOf)) && !state.areWindowsSettled) return error("OVERLOADED");
  const retentions = state.rules.rules.map(({ retentionMs }) => retentionMs ?? Infinity);
  const isSet = [...state.rules.rules, ...list.rules].some(
    ({ retentionMs, refusalRetentionMs }) => (retentionMs ?? refusalRetentionMs ?? null) !== null,
  );
  // The time of an idempotency key may be a day ahead.
  const untilMs = state.clockMs + 86_400_000;
  const shortestMs = Math.min(state.earlierRetention.shortestMs, ...retentions);
  if (isSet) state.earlierRetention = { untilMs, shortestMs };
  // The books of a key begin with the value that it has when KEEP comes.
  const enterAll = (sum: "booked" | "dropped"): void => {
    for (const { database, key, value } of state.counters.values())
      if (state.keepOf(database, key) !== undefined) state.enter(database, key, sum, value);
  };
  enterAll("dropped");
  state.rules = list;
  enterAll("booked");
  state.adopted = [...state.adopted, { list, sinceMs: state.logTimeMs }];
  if (!isChanged) return integer(1);
  state.areWindowsSettled = !list.rules.some(
    ({ window, rate, onlyUp }) => (window ?? rate ?? null) !== null || onlyUp === true,
  );
  // Existing counters keep their values, and expire with the current window. Those that may only grow never expire
  // without a window.
  for (const [id, counter] of state.counters) {
    const endMs = state.windowEndMs(counter.database, counter.key);
    const isOwn = ruled(list, counter.database, counter.key, "window")?.fromFirstUse === true;
    const expiresAtMs = isOwn ? Math.min(endMs as number, counter.expiresAtMs ?? Infinity) : endMs;
    const mayOnlyGrow = ruled(list, counter.database, counter.key, "onlyUp") === true;
    if (expiresAtMs !== undefined || mayOnlyGrow) state.counters.set(id, { ...counter, expiresAtMs });
  }
  return integer(1);
}
