/** Runs simulated clusters for tests: one run that must pass, and series of fresh seeds. */
import { env } from "node:process";
import { effort, freshSeed } from "@quipu/processes/testing";
import { expect } from "vitest";
import {
  ClusterCoverage,
  type ClusterResult,
  ClusterSimulation,
  type ClusterState,
  type ClusterSwarm,
  type EffectSummary,
} from "../src/mod.ts";

/** The factor by which `npm run test:all` runs more fresh seeds. `TEST_SEED_FACTOR` replaces it. */
const allFactor = Number(env["TEST_SEED_FACTOR"]) || (env["TEST_ALL"] === "1" ? 40 : 1);

export async function expectClusterToHold(
  seed: number,
  swarm: Partial<ClusterSwarm> = {},
  coverage: ClusterCoverage = new ClusterCoverage(),
): Promise<ClusterResult> {
  const result = await new ClusterSimulation({ seed, swarm, coverage }).run();
  const replay = `npm run sim -- --seed ${seed} --trace --set '${JSON.stringify(swarm)}'`;
  expect(result.failure?.message, `replay: ${replay}`).toBeUndefined();
  return result;
}

export interface FreshSeries {
  /** Series with different names have different seeds. */
  readonly name: string;
  readonly seeds: number;
  readonly swarm?: Partial<ClusterSwarm>;
  /** Gets the effects of each run. */
  readonly summary?: EffectSummary;
  /** The faults that the series must inject, each with the state in which it must hit a node. */
  readonly faults: readonly (readonly [fault: string, state: ClusterState])[];
}

/**
 * Runs a series of fresh seeds, all of which must pass. It continues until all its faults have hit, for at most ten
 * times as many seeds.
 */
export async function expectFreshSeedsToHold({ name, seeds, swarm, summary, faults }: FreshSeries): Promise<void> {
  const coverage = new ClusterCoverage();
  const missing = (): FreshSeries["faults"] => faults.filter(([fault, state]) => coverage.get(fault, state) === 0);
  const first = freshSeed(name);
  for (let run = 0; run < effort(seeds) * allFactor || (missing().length > 0 && run < 10 * seeds); run++) {
    const result = await expectClusterToHold(first + run, swarm, coverage);
    summary?.add(result);
  }
  expect(missing(), `faults that no seed from ${first} on has met`).toEqual([]);
}
