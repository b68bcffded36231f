/** The simulated cluster over stored seeds: no check fails, and the same seed is the same run, byte for byte. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { ClusterSimulation, parseStoredSeeds, Trace } from "../src/mod.ts";
import { expectClusterToHold } from "./cluster-runs.ts";

const text = readFileSync(new URL("../testdata/cluster-seeds.txt", import.meta.url), "utf8");

/**
 * The number of seeds that run twice. Determinism depends on the code, not on the seed, so three with all kinds of
 * engines are enough.
 */
const runTwice = 3;

test.each(parseStoredSeeds(text).map((stored, index) => ({ ...stored, index })))(
  "$seed: $name",
  async ({ seed, swarm, index }) => {
    const { traceHash } = await expectClusterToHold(seed, swarm);
    if (index < runTwice) expect((await expectClusterToHold(seed, swarm)).traceHash).toBe(traceHash);
  },
);

test("a trace is the same whether somebody reads it or not", async () => {
  const [silent, read] = [new Trace(), new Trace({ keepLines: true })];
  await new ClusterSimulation({ seed: 7, trace: silent }).run();
  await new ClusterSimulation({ seed: 7, trace: read }).run();
  expect(read.hash()).toBe(silent.hash());
  expect(read.lines.length).toBe(silent.lineCount);
});
