/** Clusters on fresh seeds, with whatever features the seeds draw. */
import { test } from "vitest";
import { noFeatures } from "../src/mod.ts";
import { expectFreshSeedsToHold } from "./cluster-runs.ts";

test("no check fails, and faults meet nodes where they hurt", async () => {
  await expectFreshSeedsToHold({
    name: "clusters",
    seeds: 40,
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

test("three nodes create one cluster, although they lose power, messages and a disk meanwhile", async () => {
  await expectFreshSeedsToHold({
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
