/** A million customers: changing their plan and ending their period visit none of them at once. */
import { lsn } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import { PlanBench } from "./support/plan-bench.ts";
import { admit, setPlan } from "./support/plan-commands.ts";
import { periodsOf } from "./support/plan-periods.ts";

const fileOf = (included: number) => ({
  default: "free",
  plans: {
    free: { monthly: { meter: "tokens", included: 10, every: "period" } },
    pro: { monthly: { meter: "tokens", included, every: "period" } },
  },
});

/** Returns the number of entries that `work` changes. */
function changesOf(machine: CounterMachine, work: () => void): number {
  let changes = 0;
  machine["state"].counters.tracker.listen(() => void changes++);
  work();
  return changes;
}

test("a million customers get a changed plan with one write, and a new period before their old one is closed", () => {
  const count = effort(1_000_000);
  const bench = new PlanBench(fileOf(100), {}, new CounterMachine());
  for (let number = 0; number < count; number++) {
    bench.builder.command(setPlan(`c${number}`, "pro"));
    bench.builder.command(admit(`c${number}`, { use: { tokens: 50 + (number % 50) } }));
    if (number % 1_000 === 999) bench.machine.apply(lsn(++bench.lsn), bench.finish());
  }
  expect(bench.machine.statistics.keys).toBe(count);
  const sample = [0, 1, 49, count / 2 + 7, count - 1];
  const left = (): unknown[] => sample.map((number) => bench.rows(`c${number}`)["monthly"]?.left);
  expect(changesOf(bench.machine, () => bench.apply(fileOf(200)))).toBe(0);
  expect(left()).toEqual(sample.map((number) => 150 - (number % 50)));

  expect(changesOf(bench.machine, () => bench.tickTo(Date.UTC(2027, 1)))).toBeLessThan(1_000);
  for (const number of sample) {
    expect(bench.admit({ use: { tokens: 200 } }, `c${number}`).verdict).toBe("ALLOWED");
    const periods = [
      { included: 50 + (number % 50), isFinal: true },
      { included: 200, isFinal: false },
    ];
    expect(periodsOf(bench.machine, `c${number}`)).toMatchObject(periods);
  }
});
