/** Every feature takes effect in the runs that draw it. This needs dozens of runs, so it is not part of CI. */
import { testSeed } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import { calm } from "../src/cluster/failpoint-swarms.ts";
import { type EffectRow, isPossible } from "../src/cluster/features.ts";
import { noFeatures } from "../src/cluster/swarm.ts";
import { ClusterCoverage, EffectSummary, settingsOfSeed } from "../src/mod.ts";
import { expectClusterToHold, expectSeedsToHold } from "./cluster-runs.ts";

const runsMin = 3;
/** A feature that happens in a smaller share of the runs that draw it is hardly tested. */
const shareMin = 1 / 3;
/** Faults interrupt most requests to switch the engine: about 28 % of the runs see one succeed. A wrong clock raises a doubt in about as many, and a damaged batch needs a repair. */
const rareEffects: readonly string[] = [
  "operator switched the engine",
  "refused for a time in doubt",
  "damaged batch repaired",
  // It takes more than a second without a fault or a change, which about a third of the runs have.
  "traffic met a resting node",
  // Only some customers do these, and faults leave time for few customers: about 40 % of the runs.
  "window dropped",
  "customer erased",
  "customer erased in steps",
  "grant waited for its start",
  "grant charged back",
  "debt booked",
  "final period read",
  "plans changed under passes",
];
const rareShareMin = 1 / 8;
/** The limit on runs: enough that bad luck does not fail the test. A few runs nearly always suffice. */
const runsMax = 60;
/** The number of seeds among which each further run is chosen. */
const candidates = 200;

// Each run counts for all effects that it allows, so later tests seldom need runs of their own.
const summary = new EffectSummary();
const coverage = new ClusterCoverage();
const first = testSeed("features");
let next = first;

function isEnough({ effect, runs, possibleRuns }: EffectRow): boolean {
  const share = rareEffects.includes(effect) ? rareShareMin : shareMin;
  return runs >= Math.max(runsMin, share * possibleRuns);
}

/** Returns a new seed that allows the effect of `row`, and as many others as possible that still need runs. */
function seedFor(row: EffectRow): number {
  const lacking = summary.rows.filter((other) => !isEnough(other));
  let best = { seed: 0, effects: 0 };
  for (const last = next + candidates; next < last; next++) {
    const swarm = settingsOfSeed(next);
    const effects = lacking.filter(({ effect }) => isPossible[effect](swarm)).length;
    if (isPossible[row.effect](swarm) && effects > best.effects) best = { seed: next, effects };
  }
  return best.effects > 0 ? best.seed : seedFor(row);
}

test.each(summary.rows)("$effect", async (row) => {
  while (!isEnough(row) && row.possibleRuns < runsMax)
    summary.add(await expectClusterToHold(seedFor(row), {}, coverage));
  expect(isEnough(row), `seeds from ${first} on:\n${summary.table()}`).toBe(true);
});

test("faults have met nodes where they hurt", async () => {
  await expectSeedsToHold({
    name: "faults",
    seeds: 5,
    coverage,
    faults: [
      ["crash at a send", "leader"],
      ["crash at an event", "between persist and send"],
      ["crash at an event", "coordinating transactions"],
      ["frame lost", "in a joint configuration"],
      ["frame lost", "candidate"],
      ["frame lost", "coordinating transactions"],
      ["killed", "leader"],
    ],
  });
});

test("the planner splits a shard on three nodes only if they are crowded", async () => {
  const three = { ...noFeatures, ...calm, isInDatastore: false, plans: true, plansShards: true, shards: 2 };
  for (const isCrowded of [true, false]) {
    const swarm = { ...three, isCrowded, workloads: ["bank"], goes: 400, thinkUs: 20_000 } as const;
    const { effects } = await expectClusterToHold(first, swarm);
    expect(effects.get("planner split a shard") > 0).toBe(isCrowded);
  }
});
