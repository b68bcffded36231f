/**
 * Proves that the properties detect bugs: the failpoints of a single shard (failpoint.ts) make them fail, and without one they hold.
 *
 * One property stands in for all of machine.property.test.ts: it compares records with the model, with faults of the
 * log in between and a restart from a snapshot halfway.
 */
import fc from "fast-check";
import { lsn } from "@quipu/core";
import { agrees, type Expected, Model } from "@quipu/state/testing";
import type { CounterFailpoint } from "@quipu/tables/common/failpoint";
import { expect, test } from "vitest";
import { CounterMachine, type MachineOptions } from "../src/machine/machine.ts";
import { epochMs, tameCommand, tameOnce, tameOperation, tameRules, tameSession } from "./support/arbitraries.ts";
import {
  applyRecord,
  buildRecord,
  readsOfKeys,
  refusalRetentionMs,
  schedule,
  type Step,
  withPresentVersions,
} from "./support/harness.ts";
import { budgetCommand, holdOperation } from "./support/hold-operations.ts";
import { lockCommand } from "./support/lock-commands.ts";

/** Many retries, so that they meet the entries of what they repeat. */
const commands = fc.oneof(
  { weight: 3, arbitrary: tameCommand },
  { weight: 1, arbitrary: tameOnce },
  { weight: 1, arbitrary: tameSession },
);

/** The rules change every few writes, so that counters have cached rules that are out of date. */
const underRules = fc.oneof({ weight: 6, arbitrary: tameOperation }, { weight: 1, arbitrary: tameRules });

function holds(steps: readonly Step[], given: MachineOptions): boolean {
  const options = { ...given, idempotencyRefusalRetentionMs: refusalRetentionMs };
  let machine = new CounterMachine(options);
  const model = new Model(refusalRetentionMs);
  let stampMs = epochMs;
  let position = 0;
  for (const [at, step] of steps.entries()) {
    stampMs += step.afterMs;
    const wanted = withPresentVersions(step.commands, machine);
    const built = buildRecord(wanted, { number: at + 1, stampMs });
    const outcomes = applyRecord(machine, lsn(++position), built.record);
    if (typeof outcomes === "string") return false;
    const expected = model.applyRecord(
      { lsn: position, stampMs },
      built.order.map(({ command }) => command),
    );
    if (!outcomes.every((outcome, index) => agrees(expected[index] as Expected, outcome))) return false;
    if (machine.apply(lsn(++position), built.record) !== "duplicate") return false;
    if (machine.apply(lsn(++position), buildRecord(wanted, { number: at + 3, stampMs }).record) !== "void")
      return false;
    if (!readsOfKeys.every((read) => agrees(model.read(read), machine.read(read)))) return false;
    if (at % 3 !== 1) continue;
    const restored = new CounterMachine(options);
    for (const { key, value } of machine.snapshot()) restored.loadEntry(key, value);
    restored.finishLoad();
    machine = restored;
  }
  return true;
}

const check = (options: MachineOptions, numRuns: number, from = commands): fc.RunDetails<[Step[]]> =>
  fc.check(
    fc.property(schedule(from), (steps) => holds(steps, options)),
    { seed: 20_261_123, numRuns, endOnFailure: true },
  );

test("no failpoint: the property holds", () => {
  expect(check({}, 120).failed).toBe(false);
  expect(check({}, 60, holdOperation).failed).toBe(false);
  expect(check({}, 300, budgetCommand).failed).toBe(false);
  expect(check({}, 60, underRules).failed).toBe(false);
  expect(check({}, 120, lockCommand).failed).toBe(false);
});

test.each<[CounterFailpoint, number, typeof commands]>([
  ["once-entry-not-stored", 500, commands],
  ["bounds-lost-on-set", 500, commands],
  ["writer-gap-accepted", 500, commands],
  ["late-settle-without-room", 3_000, holdOperation],
  ["snapshot-without-holds", 3_000, holdOperation],
  ["grant-id-forgotten", 3_000, budgetCommand],
  ["lock-with-two-owners", 500, lockCommand],
])("%s is caught", (failpoint, runs, from) => {
  expect(check({ failpoint }, runs, from).failed).toBe(true);
});
