/** Generated commands pass all checks of fuzz/run.ts (docs/testing.md). `npm run fuzz` runs more of them. */
import { effort, isFullEffort } from "@quipu/processes/testing";
import { test } from "vitest";
import { expectScenariosToPass } from "./fuzz/series.ts";

test("generated commands pass all checks", { timeout: 900_000 }, async () => {
  await expectScenariosToPass((count) => count < (isFullEffort() ? effort(30) : 1));
});
