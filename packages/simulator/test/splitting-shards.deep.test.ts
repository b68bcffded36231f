/** Cells whose shards are split under all faults, while clients make transactions over them: no check fails. */
import { expect, test } from "vitest";
import { CellCoverage, type CellSwarm } from "../src/mod.ts";
import { expectCellToHold, splittingSeeds, splittingShards } from "./cell-runs.ts";
import { runFreshSeeds } from "./fresh-seeds.ts";

test("fresh seeds hold, and splits are met by faults", async () => {
  const coverage = new CellCoverage();
  await runFreshSeeds({ ...splittingSeeds, least: 11, step: 1 }, (seed) => {
    const swarm = splittingShards[seed % splittingShards.length] as Partial<CellSwarm>;
    return expectCellToHold(seed, swarm, coverage);
  });
  expect(coverage.get("split of a shard: done", "leader")).toBeGreaterThan(0);
});
