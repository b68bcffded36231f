/** Runs simulated cells for tests: one run that must pass, and series of fresh seeds. */
import { env } from "node:process";
import { effort, freshSeed } from "@quipu/processes/testing";
import { expect } from "vitest";
import { CellCoverage, type CellResult, CellSimulation, type CellState, type CellSwarm } from "../src/mod.ts";

/** `npm run test:all` runs so many times more fresh seeds. */
const allFactor = env["TEST_ALL"] === "1" ? 20 : 1;

export async function expectCellToHold(
  seed: number,
  swarm: Partial<CellSwarm> = {},
  coverage: CellCoverage = new CellCoverage(),
): Promise<CellResult> {
  const result = await new CellSimulation({ seed, swarm, coverage }).run();
  const replay = `npm run sim -- --seed ${seed} --trace --set '${JSON.stringify(swarm)}'`;
  expect(result.failure?.message, `replay: ${replay}`).toBeUndefined();
  return result;
}

export interface FreshSeries {
  /** Series with different names have different seeds. */
  readonly name: string;
  readonly seeds: number;
  readonly swarm?: Partial<CellSwarm>;
  /** Faults that prove nothing unless they meet a node in these states. */
  readonly faults: readonly (readonly [fault: string, state: CellState])[];
}

/** Every run must pass. The series goes on until it has met all its faults, at most ten times as long. */
export async function expectFreshSeedsToHold({ name, seeds, swarm, faults }: FreshSeries): Promise<void> {
  const coverage = new CellCoverage();
  const missing = (): FreshSeries["faults"] => faults.filter(([fault, state]) => coverage.get(fault, state) === 0);
  const first = freshSeed(name);
  for (let run = 0; run < effort(seeds) * allFactor || (missing().length > 0 && run < 10 * seeds); run++) {
    await expectCellToHold(first + run, swarm, coverage);
  }
  expect(missing(), `faults that no seed from ${first} on has met`).toEqual([]);
}
