/**
 * Any interleaving of transactions, plain commands, repetitions and restarts keeps the rules; and each deliberate bug
 * breaks one.
 */
import fc from "fast-check";
import { effort } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import type { MachineOptions } from "../../src/machine/machine.ts";
import { BrokenRule } from "./rule.ts";
import type { Planned } from "./shard-picture.ts";
import { type Action, type Plan, World } from "./world.ts";

const planned: fc.Arbitrary<Planned> = fc.record({
  type: fc.constantFrom(
    "add" as const,
    "add" as const,
    "add" as const,
    "set" as const,
    "expiring" as const,
    "get" as const,
  ),
  key: fc.constantFrom("a", "a", "b", "c"),
  amount: fc.integer({ min: -4, max: 4 }),
});
/** Key a has bounds, which an expiry would take along. */
const operation = planned.map((each): Planned =>
  each.key === "a" && each.type === "expiring" ? { ...each, type: "add" } : each,
);
const branch = fc.array(operation, { minLength: 1, maxLength: 3 });
const plans = fc.array(fc.record({ branches: fc.tuple(branch, branch) }), { minLength: 1, maxLength: 4 });
const action: fc.Arbitrary<Action> = fc.record({
  type: fc.constantFrom<Action["type"][]>(
    "advance",
    "advance",
    "advance",
    "again",
    "abort",
    "plain",
    "plain",
    "restart",
    "wait",
  ),
  transaction: fc.nat(3),
  shard: fc.nat(1),
  operation,
  ms: fc.constantFrom(1, 30, 150, 700, 2_500),
});

/** Runs the actions, and returns the broken rule, if any. */
function follow(all: readonly Plan[], actions: readonly Action[], options: MachineOptions): string | undefined {
  try {
    const world = new World(options);
    for (const each of actions) world.act(each, all);
    world.end();
    return undefined;
  } catch (error) {
    if (!(error instanceof BrokenRule) && options.failpoint === undefined) throw error;
    return String(error);
  }
}

const check = (options: MachineOptions, numRuns: number): fc.RunDetails<[Plan[], Action[]]> =>
  fc.check<[Plan[], Action[]]>(
    fc.property(plans, fc.array(action, { minLength: 5, maxLength: 40 }), (all, actions) => {
      const broken = follow(all, actions, options);
      if (broken !== undefined) throw new Error(broken);
    }),
    { numRuns, endOnFailure: options.failpoint !== undefined },
  );

test("transactions keep their rules", () => {
  const result = check({}, effort(600));
  expect(result.failed, `${String(result.errorInstance)} ${fc.defaultReportMessage(result) ?? ""}`).toBe(false);
});

test("escrow-ignores-reservations is caught", () => {
  expect(check({ failpoint: "escrow-ignores-reservations" }, 3_000).failed).toBe(true);
});
