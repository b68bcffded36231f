/** The same seed gives the same run, byte for byte. */
import { expect, test } from "vitest";
import { ClusterSimulation, type ClusterSwarm, noFeatures, Trace } from "../src/mod.ts";

test.each<[string, number, Partial<ClusterSwarm>]>([
  ["drawn settings", 7, {}],
  ["transactions over three shards", 2, { nodes: 3, shards: 3, workloads: ["bank", "registers", "sdk"] }],
  [
    "a cluster that grows from one node, and switches its engine",
    3,
    {
      ...noFeatures,
      nodes: 3,
      initialMembers: 1,
      initialEngine: "local",
      engines: ["raft", "multi-paxos", "local"],
      switches: 500,
      wipes: 0,
      setBacks: 0,
      bitFlipPercent: 0,
      misdirectedWrites: 0,
      badBlocks: 0,
      memberChanges: 0,
      minorityStaysDead: false,
    },
  ],
])("a run repeats, whether or not its trace is kept: %s", async (_, seed, swarm) => {
  const [silent, kept] = [new Trace(), new Trace({ keepLines: true })];
  for (const trace of [silent, kept]) {
    expect((await new ClusterSimulation({ seed, swarm, trace }).run()).failure?.message).toBeUndefined();
  }
  expect(kept.hash()).toBe(silent.hash());
  expect(kept.lines.length).toBe(silent.lineCount);
});
