/** Runs simulated clusters for tests: one run that must pass, and series of seeds. */
import { effort, testSeed } from "@quipu/processes/testing";
import { expect } from "vitest";
import {
  ClusterCoverage,
  type ClusterResult,
  ClusterSimulation,
  type ClusterState,
  type ClusterSwarm,
} from "../src/mod.ts";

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

export interface Series {
  /** Series with different names have different seeds. */
  readonly name: string;
  readonly seeds: number;
  readonly swarm?: Partial<ClusterSwarm>;
  /** The faults that the series must inject, each with the state in which it must hit a node. */
  readonly faults: readonly (readonly [fault: string, state: ClusterState])[];
  /** The faults of earlier runs, which count too. */
  readonly coverage?: ClusterCoverage;
}

/**
 * Runs a series of seeds, all of which must pass. It continues until all its faults have hit, for at most ten
 * times as many seeds.
 */
export async function expectSeedsToHold(series: Series): Promise<void> {
  const { name, seeds, swarm, faults, coverage = new ClusterCoverage() } = series;
  const missing = (): Series["faults"] => faults.filter(([fault, state]) => coverage.get(fault, state) === 0);
  const first = testSeed(name);
  for (let run = 0; run < effort(seeds) || (missing().length > 0 && run < 10 * seeds); run++) {
    await expectClusterToHold(first + run, swarm, coverage);
  }
  expect(missing(), `faults that no seed from ${first} on has met`).toEqual([]);
}
