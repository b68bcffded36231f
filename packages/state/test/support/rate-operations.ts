/** Rules with rates and with windows that begin at first use, and commands on their counters, for fast-check. */
import fc from "fast-check";
import type { RuleProperties } from "@quipu/tables/rules/rule";
import type { Window } from "@quipu/tables/rules/window";
import type { Operation } from "../../src/operations/operations.ts";
import type { Command } from "../../src/record/command.ts";
import { bytesOf, keyNames, tameCommand, tameHolds } from "./arbitraries.ts";
import { schedule, type Step } from "./harness.ts";
import { windowRule } from "./hold-commands.ts";
import { shown } from "./views.ts";

const rate = fc.record({ amount: fc.constantFrom(1, 3, 7), intervalMs: fc.constantFrom(10, 70, 1_000) });
const fixed = windowRule("", 40, {}).list.rules[0]?.window as Window;
const none = { rate: null, window: null, keep: null };
const maximum = fc.constantFrom({}, { maximum: 6 }, { maximum: null }, { minimum: 0, overdraft: true });
const properties = fc.oneof<fc.WeightedArbitrary<RuleProperties>[]>(
  { weight: 5, arbitrary: fc.tuple(rate, maximum).map(([each, more]) => ({ ...none, rate: each, ...more })) },
  {
    weight: 3,
    arbitrary: fc
      .tuple(fc.constantFrom(25, 60), fc.constantFrom(null, 2), maximum)
      .map(([count, keep, more]) => ({ ...none, window: { ...fixed, count, fromFirstUse: true }, keep, ...more })),
  },
  { weight: 1, arbitrary: fc.constantFrom(none, { ...none, window: fixed }, { ...none, onlyUp: true }) },
);
export const rateRules: fc.Arbitrary<readonly [RuleProperties, RuleProperties]> = fc.tuple(properties, properties);

/** Returns the command with which a node changes the rules, and gives them to the older counters. */
export function adopting(version: number, [ofAll, ofTag]: readonly [RuleProperties, RuleProperties]): Command {
  const warnAbove = { isPercent: false, amount: 3 };
  const list = [
    { database: 0, prefix: bytesOf(""), warnAbove, ...ofAll },
    { database: 0, prefix: bytesOf("{a}"), ...ofTag },
  ];
  const operations: Operation[] = [
    { type: "adoptRules", database: null, list: { version, rules: list } },
    { type: "enterWindows", database: 0, keys: keyNames.map(bytesOf) },
    { type: "settleWindows", database: null, version },
  ];
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations };
}

const name = { database: fc.constant(0), key: fc.constantFrom(...keyNames).map(bytesOf) };
export const rateCommand: fc.Arbitrary<Command> = fc.oneof<fc.WeightedArbitrary<Command>[]>(
  { weight: 10, arbitrary: tameCommand.filter((one) => !/"(adoptRules|grant)"/.test(shown(one))) },
  { weight: 8, arbitrary: fc.record({ type: fc.constant("add"), ...name, delta: fc.integer({ min: 1, max: 4 }) }) },
  { weight: 3, arbitrary: tameHolds.filter(({ type }) => type !== "grant") },
  {
    weight: 1,
    arbitrary: fc.record({
      type: fc.constant("setKeyRule"),
      ...name,
      change: fc.record({ rate: fc.oneof(rate, fc.constant("rule" as const)) }),
    }),
  },
);

/** Records with such commands. The first one has the rules. */
export const rateSchedule: fc.Arbitrary<Step[]> = fc
  .tuple(rateRules, schedule(rateCommand))
  .map(([rules, steps]) => [{ afterMs: 0, commands: [adopting(1, rules)] }, ...steps]);
