/** Clusters with random settings pass all checks. `npm run soak` tries many more seeds. */
import { test } from "vitest";
import { expectSeedsToHold } from "./cluster-runs.ts";

test("no check fails, and faults meet nodes where they hurt", async () => {
  await expectSeedsToHold({
    name: "clusters",
    seeds: 10,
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
