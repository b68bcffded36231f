/** Clusters with random settings pass all checks. `npm run soak` tries many more seeds. */
import { test } from "vitest";
import { expectSeedsToHold } from "./cluster-runs.ts";

test("no check fails", async () => {
  await expectSeedsToHold({ name: "clusters", seeds: 8, faults: [] });
});
