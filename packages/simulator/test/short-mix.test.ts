/** A short run of all workloads at once: one node, whose shards are split meanwhile. */
import { testSeed } from "@quipu/processes/testing";
import { expect, test } from "vitest";
import { workloadNames } from "../src/cluster/features.ts";
import { noFeatures } from "../src/mod.ts";
import { expectClusterToHold } from "./cluster-runs.ts";

test("no check fails, shards are split, and transactions go over shards", async () => {
  const features = {
    ...noFeatures,
    workloads: [...workloadNames, "users" as const, "sdk" as const],
    shards: 2,
    splits: 10_000,
    chaosEveryUs: 100_000,
  };
  // Without crashes, so that the run is short and has its effects with every seed.
  const calm = {
    nodes: 1,
    incarnationsMax: 1,
    orderlyStops: 0,
    wallJumps: 0,
    switches: 0,
    checkpointIntervalMs: 5_000,
  };
  const load = { clients: 5, goes: 50, thinkUs: 20_000 };
  const { effects } = await expectClusterToHold(testSeed("short mix"), { ...features, ...calm, ...load });
  expect(effects.get("shard split"), effects.text).toBeGreaterThan(0);
  expect(effects.get("transaction over shards"), effects.text).toBeGreaterThan(0);
});
