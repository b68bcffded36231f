/**
 * Converts the FROM in key rules of 5c64e61b, which let the windows of one key begin on another day. A key with a hash
 * tag gets the period of its customer, and any other a prefix rule. Both reach further than one key, so the windows of
 * every key are checked afterwards.
 */
import { invalidConfiguration } from "@quipu/core";
import { type ExportedEntry, type Rule, systemDatabase, type Window, zoneRulesOf } from "@quipu/state";
import { isCustomerName, prefixOfCustomer, tagOf } from "@quipu/tables/common/customer-name";
import { type KeyName, keyText } from "@quipu/tables/common/keys";
import { encodePeriod } from "@quipu/tables/rules/period";
import { rulesMax } from "@quipu/tables/rules/rule";
import { RuleSet } from "@quipu/tables/rules/rule-set";
import { isSameWindow, lengthMsOf } from "@quipu/tables/rules/window";
import { firstRuleDatabase, isLive } from "./keys.ts";
import type { Migration } from "./migration.ts";
import { idsOf, type OldState } from "./old-types.ts";

/** A key or a customer, and its windows. */
interface Windowed extends KeyName {
  readonly window: Window;
}

export interface BillingDays {
  /** All prefix rules. */
  readonly rules: readonly Rule[];
  readonly periods: readonly ExportedEntry[];
}

export function convertBillingDays(
  migration: Migration,
  states: readonly OldState[],
  old: readonly Rule[],
): BillingDays {
  const rules = new Map(old.map((rule) => [keyText(rule.database, rule.prefix), rule]));
  const periods = new Map<string, Windowed>();
  let hasChanged = false;
  for (const { database, key, window, hasOwnDay } of windowedKeys(migration, states, "rules")) {
    if (!hasOwnDay) continue;
    const customer = Buffer.concat([prefixOfCustomer(key), tagOf(key) ?? new Uint8Array(0)]);
    hasChanged ||= window !== null;
    if (window === null) migration.notes.count("idleFroms");
    else if (isCustomerName(customer)) periods.set(keyText(database, customer), { database, key: customer, window });
    else {
      rules.set(keyText(database, key), { ...rules.get(keyText(database, key)), database, prefix: key, window });
      migration.notes.count("prefixRules");
    }
  }
  if (rules.size > rulesMax)
    throw refusal(`too many keys without a hash tag have a FROM: each needs one of ${rulesMax} rules`);
  const ruleSet = new RuleSet({ version: 1, rules: [...rules.values()] });
  for (const { database, key, window } of hasChanged ? windowedKeys(migration, states, "all") : []) {
    if (isSameWindow(window, windowToday(ruleSet, periods, { database, key }))) continue;
    const why =
      "a FROM now holds for all keys of a customer (prefix{tag}), or for all that begin with a key without a tag";
    throw refusal(`the windows of ${Buffer.from(key).toString()} in database ${database} would change, because ${why}`);
  }
  return { rules: [...rules.values()], periods: [...periods.values()].map((period) => periodEntry(migration, period)) };
}

function refusal(problem: string): Error {
  return invalidConfiguration(`${problem}. With the old build, give such keys the same FROM or none, and try again`);
}

/** Yields the keys that have a key rule and, for "all", those that exist. */
function* windowedKeys(
  migration: Migration,
  states: readonly OldState[],
  which: "rules" | "all",
): Generator<KeyName & { readonly window: Window | null; readonly hasOwnDay: boolean }, void> {
  for (const state of states) {
    const { counters } = state;
    const { keyRules, rules } = counters;
    if (keyRules === undefined || rules === undefined) continue;
    for (const id of idsOf(counters)) {
      const isRule = counters.database(id) >= firstRuleDatabase;
      const database = counters.database(id) - (isRule ? firstRuleDatabase : 0);
      if (!isRule && (which === "rules" || database >= systemDatabase || !isLive(migration, state, id))) continue;
      const key = counters.key(id);
      const hasOwnDay = keyRules.get(database, key).fromDay !== undefined;
      yield { database, key, window: rules.find(database, key).window, hasOwnDay };
    }
  }
}

/** Decides as the server does (rules/periods.ts in the tables): much shorter windows do not follow a period. */
function windowToday(
  rules: RuleSet,
  periods: ReadonlyMap<string, Windowed>,
  { database, key }: KeyName,
): Window | null {
  const { window } = rules.ruleFor(database, key);
  const tag = tagOf(key);
  if (window === null || tag === undefined) return window;
  for (let length = prefixOfCustomer(key).length; length >= 0; length--) {
    const prefix = key.subarray(0, length);
    const period = periods.get(keyText(database, Buffer.concat([prefix, tag])))?.window;
    if (period === undefined) continue;
    const ofPrefix = rules.ruleFor(database, prefix).window;
    const follows =
      2 * lengthMsOf(window) > lengthMsOf(period) || (ofPrefix !== null && lengthMsOf(window) >= lengthMsOf(ofPrefix));
    return follows ? period : window;
  }
  return window;
}

function periodEntry({ notes }: Migration, { database, key, window }: Windowed): ExportedEntry {
  const { unit, count, anchorMs, zone, offsets } = window;
  const period = { unit, count, anchorMs, zone, zoneRules: zoneRulesOf(offsets) };
  notes.count("periods");
  return {
    database,
    entry: { type: "period", key, stored: encodePeriod({ period, first: null, meantForMs: lengthMsOf(window) }) },
  };
}
