/** Generated commands pass all checks of fuzz/run.ts (docs/testing.md). `npm run fuzz` runs more of them. */
import { effort, testSeed, isFullEffort } from "@quipu/processes/testing";
import { expect, onTestFinished, test } from "vitest";
import { Coverage } from "./fuzz/coverage.ts";
import { generate } from "./fuzz/generator.ts";
import { startRedisPeer } from "./fuzz/redis-peer.ts";
import { runScenario } from "./fuzz/run.ts";
import { report, shrink } from "./fuzz/shrink.ts";

/** Several times as many as it takes until everything has happened. */
const scenariosMax = 400;

test("generated commands pass all checks, and reach every command and nesting", { timeout: 900_000 }, async () => {
  const redis = await startRedisPeer();
  onTestFinished(() => redis?.stop());
  const coverage = new Coverage();
  const fresh = testSeed("fuzz");
  // The quick tests have no time for a large scenario.
  const first = generate(fresh).isLarge ? fresh + 1 : fresh;
  const goesOn = (count: number): boolean =>
    isFullEffort() ? count < effort(30) || (count < scenariosMax && coverage.missing.length > 0) : count < 1;
  // Consecutive seeds take turns among the modes, and the coverage has events that only tight scenarios reach.
  for (let seed = first; goesOn(seed - first); seed++) {
    const scenario = generate(seed);
    const failed = await runScenario(scenario, { redis, coverage });
    if (failed !== undefined) expect.fail(`\n${report(seed, await shrink(scenario, failed, { redis }))}`);
  }
  if (!isFullEffort()) return;
  expect(coverage.missing).toEqual([]);
  expect(coverage.counts.has("steps compared with Redis")).toBe(redis !== undefined);
});
