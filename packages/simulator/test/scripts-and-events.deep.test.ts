/** Clients that call scripts and take tokens of rate limiters, and others that read events, under all faults: no check fails. */
import { expect, test } from "vitest";
import { CellCoverage, CellSimulation, type CellSwarm } from "../src/mod.ts";
import { Trace } from "../src/trace.ts";

const swarms: readonly Partial<CellSwarm>[] = [
  { runsScripts: true, shards: 1 },
  { runsScripts: true, shards: 1, splits: 2_000, wallJumps: 0 },
  // Here transactions over shards call scripts.
  { runsScripts: true, shards: 2, nodes: 3, founders: 3, kills: 600, checkpoints: 5_000, followerPinBytes: 0 },
];
const seeds = [1, 2, 3, 4, 5];

test("known scripts stay known, limiters let exactly their tokens through, and no reader misses the last change", async () => {
  const totals = [0, 0, 0];
  const sink = (line: string): void => {
    const found = /^(\d+) calls, (\d+) events, (\d+) moves/.exec(line)?.slice(1) ?? [];
    for (const [at, count] of found.entries()) totals[at] = (totals[at] ?? 0) + Number(count);
  };
  for (const seed of seeds) {
    const swarm = swarms[seed % swarms.length] as Partial<CellSwarm>;
    const run = new CellSimulation({ seed, swarm, coverage: new CellCoverage(), trace: new Trace({ sink }) });
    const { failure } = await run.run();
    const replay = `npm run sim -- --seed ${seed} --trace --set '${JSON.stringify(swarm)}'`;
    expect(failure?.message, `replay: ${replay}`).toBeUndefined();
  }
  const [calls = 0, events = 0, moves = 0] = totals;
  expect(calls).toBeGreaterThan(100);
  expect(events).toBeGreaterThan(200);
  expect(moves).toBeGreaterThan(10);
});
