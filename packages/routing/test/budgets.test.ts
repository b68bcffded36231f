/** The retry budget holds over every period of time, and the quantile follows the usual latency. */
import { SeededRandom } from "@quipu/core";
import { LatencyQuantile, RetryBudget } from "@quipu/routing";
import fc from "fast-check";
import { describe, expect, test } from "vitest";

describe("RetryBudget", () => {
  test("over every stretch: at most burst + share of requests + so many per second", () => {
    const event = fc.record({ ms: fc.nat(400), requests: fc.nat(8), retries: fc.nat(100) });
    fc.assert(
      fc.property(fc.array(event, { maxLength: 60 }), (script) => {
        const budget = new RetryBudget(0);
        const made: { readonly nowMs: number; readonly requests: number; readonly retries: number }[] = [];
        let nowMs = 0;
        for (const { ms, requests, retries } of script) {
          nowMs += ms;
          for (let request = 0; request < requests; request++) budget.deposit();
          let granted = 0;
          for (let retry = 0; retry < retries; retry++) if (budget.withdraw(nowMs)) granted++;
          made.push({ nowMs, requests, retries: granted });
        }
        for (let from = 0; from < made.length; from++) {
          let requests = 0;
          let retries = 0;
          for (let to = from; to < made.length; to++) {
            requests += made[to]?.requests ?? 0;
            retries += made[to]?.retries ?? 0;
            const seconds = ((made[to]?.nowMs ?? 0) - (made[from]?.nowMs ?? 0)) / 1000;
            expect(retries).toBeLessThanOrEqual(200 + requests * 0.2 + seconds * 10 + 1e-6);
          }
        }
      }),
    );
  });

  test("grants what it says it affords", () => {
    const budget = new RetryBudget(0);
    expect(budget.affords(200, 0)).toBe(true);
    expect(budget.affords(201, 0)).toBe(false);
    expect(Array.from({ length: 201 }, () => budget.withdraw(0)).indexOf(false)).toBe(200);
    for (let request = 0; request < 4; request++) budget.deposit();
    expect(budget.withdraw(0)).toBe(false);
    budget.deposit();
    expect(budget.withdraw(0)).toBe(true);
    expect(budget.withdraw(50)).toBe(false);
    expect(budget.withdraw(100)).toBe(true);
    // A clock that stands still or goes back earns no retries.
    expect(budget.withdraw(50)).toBe(false);
  });
});

describe("LatencyQuantile", () => {
  test("is within a quarter of the true quantile", () => {
    fc.assert(
      fc.property(fc.nat(1000), fc.constantFrom(10, 100, 500), (seed, perMille) => {
        const random = new SeededRandom(seed);
        const quantile = new LatencyQuantile();
        const samples = Array.from({ length: 1000 }, () => (1 + random.below(1000)) / 2);
        for (const sample of samples) quantile.record(sample);
        samples.sort((a, b) => b - a);
        const exact = samples[perMille] as number;
        expect(quantile.slowest(perMille)).toBeGreaterThanOrEqual(exact);
        expect(quantile.slowest(perMille)).toBeLessThanOrEqual(exact * 1.26);
      }),
    );
  });

  test("forgets; knows nothing in the beginning; takes any latency", () => {
    const quantile = new LatencyQuantile();
    expect(quantile.slowest(10)).toBe(0);
    for (let sample = 0; sample < 1000; sample++) quantile.record(1_000_000);
    expect(quantile.slowest(10)).toBeGreaterThan(60_000);
    for (let sample = 0; sample < 10_000; sample++) quantile.record(0);
    expect(quantile.slowest(10)).toBeLessThan(1);
  });
});
