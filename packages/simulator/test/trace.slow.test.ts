/** The trace of a run: another seed is another run, and every line counts in the hash. */
import { expect, test } from "vitest";
import { ClusterSimulation, Trace } from "../src/mod.ts";

test("another seed is another run, and every line counts in the hash", async () => {
  const traces = [new Trace({ keepLines: true }), new Trace({ keepLines: true })] as const;
  await new ClusterSimulation({ seed: 31, swarm: { nodes: 1 }, trace: traces[0] }).run();
  await new ClusterSimulation({ seed: 32, swarm: { nodes: 1 }, trace: traces[1] }).run();
  expect(traces[0].hash()).not.toBe(traces[1].hash());
  const [replayed, shortened] = [new Trace(), new Trace()];
  for (const line of traces[0].lines) replayed.add(line);
  for (const line of traces[0].lines.slice(1)) shortened.add(line);
  expect(shortened.hash()).not.toBe(replayed.hash());
});
