/** Clients that take locks under all faults, are paused while they have them, and write when they continue: no check fails. */
import { expect, test } from "vitest";
import { CellCoverage, CellSimulation, type CellSwarm } from "../src/mod.ts";
import { Trace } from "../src/trace.ts";

const swarms: readonly Partial<CellSwarm>[] = [
  { locks: true, shards: 3 },
  { locks: true, shards: 1, splits: 2_000 },
  { locks: true, shards: 1, nodes: 3, founders: 3, pauses: 600, wallJumps: 300, goes: 400 },
  { locks: true, placements: 1_000 },
];
const seeds = [1, 2, 3, 4, 5, 6];

test("each owner has a token of its own, they take turns in order, and nobody writes under a lost lock", async () => {
  let [writes, refusals] = [0, 0];
  const sink = (line: string): void => {
    const [, done, late] = /^(\d+) writes under locks, (\d+) came too late/.exec(line) ?? [];
    writes += Number(done ?? 0);
    refusals += Number(late ?? 0);
  };
  for (const seed of seeds) {
    const swarm = swarms[seed % swarms.length] as Partial<CellSwarm>;
    const run = new CellSimulation({ seed, swarm, coverage: new CellCoverage(), trace: new Trace({ sink }) });
    const { failure } = await run.run();
    const replay = `npm run sim -- --seed ${seed} --trace --set '${JSON.stringify(swarm)}'`;
    expect(failure?.message, `replay: ${replay}`).toBeUndefined();
  }
  expect(writes).toBeGreaterThan(50);
  expect(refusals).toBeGreaterThan(5);
});
