/** The generator reaches everything that it should. This needs about a hundred scenarios, so it is not part of CI. */
import { expect, test } from "vitest";
import { expectScenariosToPass } from "./fuzz/series.ts";

/** As many as fuzz.test.ts runs in CI. */
const scenariosMin = 30;
/** Several times as many as it takes until everything has happened. */
const scenariosMax = 400;

test("generated commands reach every command and nesting", { timeout: 1_800_000 }, async () => {
  const coverage = await expectScenariosToPass(
    (count, { missing }) => count < scenariosMin || (count < scenariosMax && missing.length > 0),
  );
  expect(coverage.missing).toEqual([]);
});
