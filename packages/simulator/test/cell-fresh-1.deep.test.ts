/** Cells on fresh seeds, part 1 of 2: no check fails. */
import { test } from "vitest";
import { CellCoverage } from "../src/mod.ts";
import { cellSeeds, expectCellToHold, expectFaultsWhereTheyHurt } from "./cell-runs.ts";
import { runFreshSeeds } from "./fresh-seeds.ts";

test("every second fresh seed holds, and they meet faults where they hurt", async () => {
  const coverage = new CellCoverage();
  const first = cellSeeds.first + cellSeeds.quick + 0;
  const range = { first, least: 40, all: (cellSeeds.all - cellSeeds.quick) / 2, step: 2 };
  await runFreshSeeds(range, (seed) => expectCellToHold(seed, {}, coverage));
  expectFaultsWhereTheyHurt(coverage);
});
