/** Compares the machine with the naive model after jumps, which make missing ONLYUP counters start above 0. */
import fc from "fast-check";
import { SlotSet, slotCount } from "@quipu/routing";
import { Model } from "@quipu/state/testing";
import { expect, test } from "vitest";
import { recoveryWriter } from "../src/restore/lost-changes.ts";
import { onlyUpCounters, skipAhead } from "../src/restore/only-up.ts";
import { bytesOf, tameCommand, tameFlush, tameRules } from "./support/arbitraries.ts";
import { buildRecord, Feed, readsOfKeys, refusalRetentionMs, runs, schedule } from "./support/harness.ts";
import { budgetCommand, holdOperation } from "./support/hold-operations.ts";
import { compare, compareReads, stamped } from "./support/views.ts";

const slots = SlotSet.of([[0, slotCount - 1]]);
const window = { unit: "ms", count: 500, anchorMs: 0, zone: "UTC", offsets: [{ fromMs: 0, offsetMs: 0 }] };

const firstRules = fc
  .record({ maximum: fc.constantFrom(null, 5, 12), overdraft: fc.boolean(), hasWindow: fc.boolean() })
  .map(({ hasWindow, ...properties }) => {
    const rules = [0, 3].map((database) => ({ database, prefix: bytesOf(""), onlyUp: true, ...properties }));
    const quota = { database: 0, prefix: bytesOf("b"), window: { ...window, knownUntilMs: 2 ** 42 } };
    return [
      { type: "adoptRules", database: null, list: { version: 1, rules: hasWindow ? [...rules, quota] : rules } },
      { type: "settleWindows", database: null, version: 1 },
    ];
  });

/** The amounts after each record, for all keys and for those that begin with `a`. */
const skips = fc.array(fc.option(fc.record({ "": fc.nat(7), a: fc.nat(3) })), { minLength: 9, maxLength: 9 });

/** Returns the number of counters that were created above a floor. */
function compareWithModel(command, count: number): number {
  let created = 0;
  fc.assert(
    fc.property(firstRules, schedule(command), skips, (rules, steps, amounts) => {
      const model = new Model(refusalRetentionMs);
      const feed = new Feed();
      const { state } = model;
      for (const [at, { stampMs, commands }] of stamped([{ afterMs: 0, commands: rules }, ...steps]).entries()) {
        const before = new Set(state.counters.keys());
        const built = buildRecord(commands, { number: ++feed.number, stampMs });
        const outcomes = feed.applyBuilt(built.record);
        const inOrder = built.order.map((each) => each.command);
        const expected = model.applyRecord({ lsn: feed.position, stampMs }, inOrder);
        for (const [index, outcome] of outcomes.entries()) compare(inOrder[index], expected[index], outcome);
        for (const [name, { database, key }] of state.counters)
          if (!before.has(name) && state.firstValue(database, key) > 0n) created++;
        const { machine } = feed;
        const [skip, nowMs] = [amounts[at], machine.logTimeMs];
        // The model doesn't know the positions at which existing counters would jump.
        if (skip !== null && [...onlyUpCounters(machine, nowMs)].length === 0) {
          skipAhead(machine, recoveryWriter(machine), skip, { given: new Map(), slots, nowMs });
          state.jump((key) => BigInt(key.startsWith("a") ? skip.a : skip[""]));
        }
        compareReads(model, machine, readsOfKeys);
      }
      compareReads(model, feed.machine);
    }),
    runs(count),
  );
  return created;
}

test.each([
  ["any command", tameCommand],
  ["holds", holdOperation],
  ["holds with grants and windows", budgetCommand],
  [
    "rules that change",
    fc.oneof({ weight: 12, arbitrary: holdOperation }, { weight: 3, arbitrary: tameRules }, tameFlush),
  ],
])("replies and reads are the model's: %s", (_, command) => {
  expect(compareWithModel(command, 300)).toBeGreaterThan(0);
});
