/** The quantiles that the load test prints. */
import { expect, test } from "vitest";
import { LatencyHistogram } from "../src/commands/latency-histogram.ts";

test("quantiles are accurate to the width of a bucket", () => {
  const latencies = new LatencyHistogram();
  expect(latencies.quantile(0.5)).toBe(0);
  for (let count = 1; count <= 1000; count++) latencies.record(count / 10);
  expect(latencies.count).toBe(1000);
  expect(latencies.maximum).toBe(100);
  expect(latencies.quantile(0.5) / 50).toBeCloseTo(1, 1);
  expect(latencies.quantile(0.99) / 99).toBeCloseTo(1, 1);
  expect(latencies.quantile(1)).toBeLessThanOrEqual(100);
  latencies.record(0);
  expect(latencies.quantile(0.0001)).toBeLessThan(0.0011);
});
