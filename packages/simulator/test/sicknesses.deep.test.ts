/** Each sickness, with an own log and in a datastore, makes one node of three step aside. */
import { testSeed } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import { noFeatures } from "../src/mod.ts";
import { expectClusterToHold } from "./cluster-runs.ts";

const brief = {
  ...{ ...noFeatures, workloads: ["registers" as const], shards: 2, goes: 5, chaosMsMax: 300 },
  ...{ nodes: 3, initialMembers: 3, minorityStaysDead: false, linkStaysCut: "none" as const },
};
const ownLog = { initialEngine: "raft", switches: 0, memberChanges: 0 } as const;

test.each([
  ["hung disk", false],
  ["slow disk", false],
  ["starved process", false],
  ["bad link", false],
  ["hung disk", true],
  ["slow disk", true],
  ["starved process", true],
  ["bad link", true],
  ["lost datastore", true],
] as const)("%s (in a datastore: %s)", async (sickness, isInDatastore) => {
  const swarm = { ...brief, ...(isInDatastore ? {} : ownLog), sickness, isInDatastore };
  // Half of the runs with a hung disk make a majority sick.
  for (let seed = testSeed(sickness), runs = 1; ; seed++, runs++) {
    const { effects } = await expectClusterToHold(seed, swarm);
    if (effects.get("sick node stepped aside") > 0) return;
    expect(runs).toBeLessThan(sickness === "hung disk" ? 40 : 1);
  }
});
