/** Cells whose shards move from node to node under all faults: no check fails. */
import { expect, test } from "vitest";
import { CellCoverage } from "../src/mod.ts";
import { expectCellToHold, movingSeeds, movingShards } from "./cell-runs.ts";
import { runFreshSeeds } from "./fresh-seeds.ts";

test("fresh seeds hold, and moves are met by faults", async () => {
  const coverage = new CellCoverage();
  await runFreshSeeds({ ...movingSeeds, least: 10, step: 1 }, (seed) => expectCellToHold(seed, movingShards, coverage));
  expect(coverage.get("move of a shard", "leader")).toBeGreaterThan(0);
  expect(coverage.get("step of the planner", "leader")).toBeGreaterThan(0);
  expect(coverage.get("killed", "in a joint configuration") + coverage.get("killed", "learner")).toBeGreaterThan(0);
});
