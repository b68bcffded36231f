/** A node that is alone, on fresh seeds: no check fails, and faults meet it in every state. */
import { expect, test } from "vitest";
import { CellCoverage } from "../src/mod.ts";
import { aloneSeeds, expectCellToHold } from "./cell-runs.ts";
import { runFreshSeeds } from "./fresh-seeds.ts";

test("fresh seeds hold, and met crashes, lost answers and damage while starting, serving and checkpointing", async () => {
  const coverage = new CellCoverage();
  const first = aloneSeeds.first + aloneSeeds.quick;
  const range = { first, least: 120, all: aloneSeeds.all - aloneSeeds.quick, step: 1 };
  await runFreshSeeds(range, (seed) => expectCellToHold(seed, { nodes: 1 }, coverage));
  expect(coverage.get("crash at an event", "starting")).toBeGreaterThan(0);
  expect(coverage.get("crash at an event", "leader")).toBeGreaterThan(0);
  expect(coverage.get("crash at an event", "checkpointing")).toBeGreaterThan(0);
  expect(coverage.get("append's answer lost", "leader")).toBeGreaterThan(0);
  expect(coverage.get("EIO on sync", "leader")).toBeGreaterThan(0);
  expect(coverage.get("damage refused", "starting")).toBeGreaterThan(0);
  expect(coverage.get("switch to local: done", "leader")).toBeGreaterThan(0);
});
