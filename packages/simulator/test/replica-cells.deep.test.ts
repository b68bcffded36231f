/** Cells that another one follows, under all faults: whatever takes over has the state at one moment. */
import { expect, test } from "vitest";
import { CellSimulation, type CellSwarm, Trace } from "../src/mod.ts";

/** In seed 21, a hold is opened while the clock of a node that has just started is two days ahead. */
const seeds = [1, 4, 6, 8, 21, 23, 28, 30];

test("a cell that takes over has nothing torn, and everything that it could fetch", async () => {
  const swarm: Partial<CellSwarm> = { nodes: 3, founders: 3, shards: 3, protocol: "two", isFollowed: true };
  let takeovers = 0;
  for (const seed of seeds) {
    const trace = new Trace({ sink: (line) => void (takeovers += line === "another cell took over" ? 1 : 0) });
    const { failure } = await new CellSimulation({ seed, swarm, trace }).run();
    expect(failure?.message, `seed ${seed}`).toBeUndefined();
  }
  expect(takeovers).toBeGreaterThan(5);
});
