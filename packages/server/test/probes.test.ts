/** A stopping node serves on for as long as its load balancer needs to notice. */
import { expect, test } from "vitest";
import { Probes } from "../src/http/probes.ts";

test.each<[string, readonly number[], number, number]>([
  ["a script that has waited for the start", [100, 150], 200, 0],
  ["a balancer that probes once a second", [0, 1_000, 2_000, 3_000], 3_500, 3_300],
  ["two balancers, of which the slower one counts", [0, 100, 2_000, 2_100], 2_200, 6_000],
  ["a slow one, which must not outlast a container's grace period", [0, 10_000, 20_000], 21_000, 7_000],
  ["one that has stopped probing", [0, 1_000, 2_000], 60_000, 0],
])("%s", (_name, timesMs, nowMs, noticeMs) => {
  const probes = new Probes();
  for (const timeMs of timesMs) probes.passed(timeMs, "");
  expect(probes.noticeMs(nowMs)).toBe(noticeMs);
});

test("balancers that probe in turn each get three of their own intervals", () => {
  const probes = new Probes();
  for (let turn = 0; turn < 20; turn++) probes.passed(500 * turn, `10.0.0.${turn % 4}`);
  expect(probes.noticeMs(10_000)).toBe(6_300);
});

test("a balancer whose address keeps changing counts too", () => {
  const probes = new Probes();
  for (let turn = 0; turn < 100; turn++) probes.passed(1_000 * turn, `10.0.0.${turn}`);
  expect(probes.noticeMs(100_000)).toBe(3_300);
});
