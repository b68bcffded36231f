/** Clusters on fresh seeds, with whatever features the seeds draw. */
import { test } from "vitest";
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
