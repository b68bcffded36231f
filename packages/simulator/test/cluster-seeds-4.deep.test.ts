/** Stored seeds, part 4 of 4: no check fails. */
import { expect, test } from "vitest";
import { ClusterSimulation, Trace } from "../src/mod.ts";
import { storedSeedTests } from "./cluster-seed-runs.ts";

storedSeedTests(3);

test("a trace is the same whether somebody reads it or not", async () => {
  const [silent, read] = [new Trace(), new Trace({ keepLines: true })];
  await new ClusterSimulation({ seed: 7, trace: silent }).run();
  await new ClusterSimulation({ seed: 7, trace: read }).run();
  expect(read.hash()).toBe(silent.hash());
  expect(read.lines.length).toBe(silent.lineCount);
});
