/**
 * Generated lives of customers under plans. Every reply and every counter is compared with the naive model, and a ledger
 * checks the promises without it. A failure names its seed: PLAN_SEED=17 runs that one alone, and shows all its steps.
 */
import { effort, isFullEffort, testSeed } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import { PlanGenerator } from "./support/plan-generator.ts";

/** What must have happened, so that the test cannot pass because nothing does. */
const events: readonly string[] = [
  ...["admit: ALLOWED", "renew: ALLOWED", "finish: ALLOWED", "cancel: ALLOWED"],
  ...["admit: WAIT", "admit: PAY", "admit: NEVER", "renew: WAIT", "renew: PAY", "renew: NEVER"],
  ...[
    "admit: HOLD_ENDED",
    "finish: HOLD_ENDED",
    "renew: NO_HOLD",
    "admit: IDEMPOTENCY_EXPIRED",
    "admit: INVALID_ARGUMENT",
  ],
  ...["admit: OVERLOADED", "admit: OVERLOADED in doubt", "a decision in a backlog"],
  ...["running: WAIT", "speed: WAIT", "session: WAIT", "hourly: WAIT", "trial: WAIT", "pack: PAY"],
  ...["allowance", "rate", "slots"].map((kind) => `an admission that fills a limit: ${kind}`),
  ...["debt within the overruns", "debt in a closed period", "the first payment of a closed period"],
  ...["a closed period becomes final", "jobs that end in another order", "a change of the plans"],
  ...["setPlan", "setKeyRule", "setPeriod", "newPeriod", "revoke", "add", "hold", "erase"].map(
    (type) => `${type}: done`,
  ),
  ...["lease: ALLOWED", "lease: WAIT", "lease: NEVER", "a lease is charged", "a charge is corrected"],
  ...["erase: HELD", "a node that dies between its steps", "an overdue ticket or part"],
  "export with open passes",
];

test("decisions are the model's, and keep the promises of plans", () => {
  const only = process.env["PLAN_SEED"];
  const seeds = only ? [Number(only)] : Array.from({ length: effort(60) }, (_, at) => testSeed("plans") + at);
  const counts = new Map<string, number>();
  for (const seed of seeds) {
    const generator = new PlanGenerator(seed, (event) => counts.set(event, (counts.get(event) ?? 0) + 1));
    try {
      generator.run(80);
    } catch (cause) {
      throw new Error(`seed ${seed}:\n${generator.world.trace.slice(only ? 0 : -12).join("\n")}`, { cause });
    }
  }
  const wanted = only ? [] : isFullEffort() ? events : events.slice(0, 3);
  expect(wanted.filter((event) => !counts.has(event))).toEqual([]);
});
