/** Cells that grow from three nodes to seven and shrink to three again, while their shards move, under all faults: no check fails. */
import { env } from "node:process";
import { expect, test } from "vitest";
import { CellCoverage } from "../src/mod.ts";
import { expectCellToHold, growingCell, growingSeeds } from "./cell-runs.ts";

const { first, few, all } = growingSeeds;
const count = env["TEST_ALL"] === "1" ? all : few;

test(`${count} seeds hold, and faults meet nodes that come and go`, async () => {
  const coverage = new CellCoverage();
  for (let seed = first; seed < first + count; seed++) await expectCellToHold(seed, growingCell, coverage);
  expect(coverage.get("killed", "learner") + coverage.get("killed", "starting")).toBeGreaterThan(0);
  expect(coverage.get("killed", "leader")).toBeGreaterThan(0);
  expect(coverage.get("left the cell", "follower")).toBeGreaterThan(0);
});
