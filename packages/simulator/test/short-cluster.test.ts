/** A short run of a cluster of three nodes. The deep tests run many, and longer ones. */
import { testSeed } from "@quipu/processes/testing";
import { test } from "vitest";
import { noFeatures } from "../src/mod.ts";
import { expectClusterToHold } from "./cluster-runs.ts";

test("no check fails", async () => {
  await expectClusterToHold(testSeed("short cluster"), {
    ...noFeatures,
    nodes: 3,
    goes: 40,
    chaosMsMax: 1_500,
    tickMs: 50,
  });
});
