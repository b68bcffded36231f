/** What sets a lease apart from other passes (docs/design/leases.md). */
import type { PlanDefinition } from "@quipu/core";
import { expect, test } from "vitest";
import { revoke } from "./support/hold-commands.ts";
import { dayMs, PlanBench } from "./support/plan-bench.ts";
import { unconfirmedOf } from "./support/plan-periods.ts";

const meter = "tokens";
// oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
const monthly = { meter, included: 1_600, then: "credit", every: "period" };
const daily = { meter, max: 1_600, every: "day" };
const speed = { meter, rate: "1/hour", burst: 1_600 };
const february = Date.UTC(2027, 1);

const benchOf = (free: PlanDefinition, shared: PlanDefinition = {}) =>
  new PlanBench({ default: "free", plans: { free }, shared });
const lease = (bench: PlanBench, tokens: number, id = "lease") =>
  bench.admit({ id, isLease: true, estimate: { tokens }, forMs: 5_000 }).verdict;
const leftOf = (bench: PlanBench, customer?: string) => Object.values(bench.rows(customer)).map(({ left }) => left);

/** Lets the time pass, and nodes find what is overdue. */
function wait(bench: PlanBench, ms: number): void {
  bench.tick(ms);
  for (let round = 0; round < 3; round++) bench.node.recover();
}

test.each([speed, daily, monthly])(
  "a lease gets a sixteenth of what is left, and gives back what it has not used: %o",
  (limit) => {
    const bench = benchOf({ limit });
    expect(lease(bench, 101)).not.toBe("ALLOWED");
    expect([lease(bench, 100), leftOf(bench)]).toEqual(["ALLOWED", [1_500]]);
    expect(bench.use(1_501)).not.toBe("ALLOWED");
    bench.end("lease", 30);
    expect(leftOf(bench)).toEqual([1_570]);
  },
);

test("a limit on concurrency gives no lease", () => {
  expect(lease(benchOf({ daily, running: { concurrent: 100 } }), 1)).toBe("NEVER");
});

test("a lease that lapses is charged on every limit, and a late report corrects all but rates", () => {
  const bench = benchOf({ speed, daily, monthly }, { pool: daily });
  lease(bench, 100);
  wait(bench, 6_000);
  expect([leftOf(bench), leftOf(bench, ":shared")]).toEqual([[1_500, 1_500, 1_500], [1_500]]);
  expect([bench.invoice(), unconfirmedOf(bench.machine, "acme")]).toEqual([["0 0 0"], 100]);
  bench.end("lease", 30);
  expect([leftOf(bench), leftOf(bench, ":shared")]).toEqual([[1_500, 1_570, 1_570], [1_570]]);
  expect([bench.invoice(), unconfirmedOf(bench.machine, "acme")]).toEqual([["30 0 0"], 0]);
  expect(bench.machine.statistics.holdEntries).toBe(0);
});

test("the charge reserves credit until its period is final, and is never paid from it", () => {
  const bench = benchOf({ monthly });
  bench.grant("first", 1_600);
  bench.use(1_600);
  lease(bench, 100);
  for (let day = 0; day < 5; day++) wait(bench, dayMs);
  expect([bench.use(1_501), bench.use(1_500), bench.credit]).toEqual(["PAY", "ALLOWED", 100]);
  while (bench.timeMs < february + dayMs) wait(bench, dayMs);
  expect([bench.invoice(), unconfirmedOf(bench.machine, "acme")]).toEqual([["1600 1500 0 final"], 100]);
  expect([bench.use(1_700), bench.machine.statistics.holdEntries]).toEqual(["ALLOWED", 0]);
});

test("a revoked grant still pays for what was on lease", () => {
  const bench = benchOf({ monthly });
  bench.grant("first", 1_600);
  bench.use(1_600);
  lease(bench, 100);
  bench.run(revoke("api:credit:{acme}", "first"));
  expect(lease(bench, 1, "next")).toBe("WAIT");
  bench.end("lease", 100);
  expect(bench.invoice()).toEqual(["1600 100 0"]);
});

test("a lease counts for the window that gave it, also if it lapses or reports in the next", () => {
  const bench = benchOf({ daily });
  bench.tick(dayMs - 1_000);
  lease(bench, 100);
  lease(bench, 50, "other");
  bench.tick(2_000);
  bench.use(10);
  bench.end("other", 50);
  wait(bench, 6_000);
  bench.end("lease", 0);
  expect(leftOf(bench)).toEqual([1_590]);
});

test("a report that comes after a lease was closed leaves its charge on the shared limits too", () => {
  const total = { meter, max: 1_600 };
  const bench = benchOf({ total }, { pool: total });
  lease(bench, 100);
  wait(bench, 6_000);
  wait(bench, dayMs);
  bench.end("lease", 0);
  expect([leftOf(bench), leftOf(bench, ":shared")]).toEqual([[1_500], [1_500]]);
});
