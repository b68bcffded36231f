/** Generated commands pass all checks of fuzz/run.ts (docs/testing.md). `npm run fuzz` runs more of them. */
import { effort, isFullEffort } from "@quipu/processes/testing";
import { test } from "vitest";
import { expectScenariosToPass } from "./fuzz/series.ts";

/** `npm run test:all` runs the same scenarios, and more, in fuzz-coverage.deep.test.ts. */
const runsSeries = isFullEffort() && process.env["TEST_ALL"] === undefined;

test("generated commands pass all checks", { timeout: 1_800_000 }, async () => {
  await expectScenariosToPass((count) => count < (runsSeries ? effort(30) : 1));
});
