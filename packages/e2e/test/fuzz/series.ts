/** Runs a series of generated scenarios in a test, and shrinks the first one that fails. */
import { testSeed } from "@quipu/processes/testing";
import { expect, onTestFinished } from "vitest";
import { Coverage } from "./coverage.ts";
import { generate } from "./generator.ts";
import { startRedisPeer } from "./redis-peer.ts";
import { runScenario } from "./run.ts";
import { report, shrink } from "./shrink.ts";

/** Runs scenarios as long as `continues` returns true for their number and what they have reached. */
export async function expectScenariosToPass(
  continues: (count: number, coverage: Coverage) => boolean,
): Promise<Coverage> {
  const redis = await startRedisPeer();
  onTestFinished(() => redis?.stop());
  const coverage = new Coverage();
  const fresh = testSeed("fuzz");
  // The quick tests have no time for a large scenario.
  const first = generate(fresh).isLarge ? fresh + 1 : fresh;
  // Consecutive seeds take turns among the modes, and the coverage has events that only tight scenarios reach.
  let count = 0;
  for (; continues(count, coverage); count++) {
    const scenario = generate(first + count);
    const failed = await runScenario(scenario, { redis, coverage });
    if (failed !== undefined) expect.fail(`\n${report(first + count, await shrink(scenario, failed, { redis }))}`);
  }
  if (count > 1) expect(coverage.counts.has("steps compared with Redis")).toBe(redis !== undefined);
  return coverage;
}
