/** Backups of cells with several shards under all faults, each restored at once: none has half of a transaction. */
import { expect, test } from "vitest";
import { Trace } from "../src/trace.ts";
import { CellSimulation, type CellSwarm } from "../src/mod.ts";

const seeds = [1, 2, 3, 4, 5, 6, 7, 8];

test("backups under faults show one moment", async () => {
  const swarm: Partial<CellSwarm> = { nodes: 3, founders: 3, shards: 3, protocol: "two", backsUp: true };
  let restored = 0;
  for (const seed of seeds) {
    const trace = new Trace({ sink: (line) => void (restored += line === "a backup was restored" ? 1 : 0) });
    const { failure } = await new CellSimulation({ seed, swarm, trace }).run();
    expect(failure?.message, `seed ${seed}`).toBeUndefined();
  }
  expect(restored).toBeGreaterThan(5);
});
