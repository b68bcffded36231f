/** Bootstraps under heavy faults. */
import { test } from "vitest";
import { noFeatures } from "../src/mod.ts";
import { expectSeedsToHold } from "./cluster-runs.ts";

test("three nodes create one cluster, although they lose power, messages and a disk meanwhile", async () => {
  await expectSeedsToHold({
    name: "bootstraps",
    seeds: 15,
    swarm: {
      ...noFeatures,
      ...{ disturbsBootstrap: true, nodes: 3, goes: 20, tickMs: 50, switches: 0, chaosMsMax: 3_000 },
      ...{ chaosEveryUs: 50_000, wipes: 500, kills: 1_000, restartUsMax: 50_000, frameLost: 1_500, crashAtEffect: 100 },
    },
    faults: [["disk lost", "starting"]],
  });
});
