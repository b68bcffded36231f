/** Cells with their log on a service that loses acknowledged batches, as PostgreSQL does if a standby takes over that was behind. */
import { expect, test } from "vitest";
import { CellCoverage } from "../src/mod.ts";
import { expectCellToHold } from "./cell-runs.ts";

const seeds = 20;

test("all nodes refuse, and nobody got a wrong answer before", async () => {
  const coverage = new CellCoverage();
  for (let seed = 1; seed <= seeds; seed++) await expectCellToHold(seed, { losesBatches: true, goes: 500 }, coverage);
  // In the others, the cell was done before a standby was behind.
  expect(coverage.get("run ended as refused", "down")).toBeGreaterThan(seeds / 2);
  expect(coverage.get("process ended on lost batches", "starting")).toBeGreaterThan(seeds);
});
