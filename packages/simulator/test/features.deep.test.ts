/** Every feature still takes effect in the runs that draw it. The seeds are fresh, and no check may fail in them. */
import { freshSeed } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import { isPossible } from "../src/cluster/features.ts";
import { EffectSummary, settingsOfSeed } from "../src/mod.ts";
import { expectClusterToHold } from "./cluster-runs.ts";

const runsMin = 3;
/** A feature that happens in a smaller share of the runs that draw it is hardly tested. */
const shareMin = 1 / 3;
/** The limit on runs: enough that bad luck does not fail the test. A few runs nearly always suffice. */
const runsMax = 60;
const drawsMax = 10_000;

// Each run counts for all effects that it allows, so later tests seldom need runs of their own.
const summary = new EffectSummary();
const first = freshSeed("features");
let seed = first;

test.each(summary.rows)("$effect", async (row) => {
  const isEnough = (): boolean => row.runs >= Math.max(runsMin, shareMin * row.possibleRuns);
  for (const last = seed + drawsMax; !isEnough() && row.possibleRuns < runsMax && seed < last; seed++) {
    if (isPossible[row.effect](settingsOfSeed(seed))) summary.add(await expectClusterToHold(seed));
  }
  expect(isEnough(), `seeds from ${first} on:\n${summary.table()}`).toBe(true);
});
