/** Short runs of a single node: a model checks every reply, also under rules and on hashes. */
import { testSeed } from "@quipu/processes/testing";
import { test } from "vitest";
import { noFeatures } from "../src/mod.ts";
import { expectClusterToHold } from "./cluster-runs.ts";

test.each([{}, { changesRules: true }, { usesHashes: true }])("no check fails with %o", async (features) => {
  const seed = testSeed(`short alone ${Object.keys(features).join()}`);
  await expectClusterToHold(seed, { ...noFeatures, ...features, nodes: 1, goes: 40 });
});
