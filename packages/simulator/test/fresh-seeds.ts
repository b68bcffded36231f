/**
 * Fresh seeds of the deep tests: a few in `npm run test:deep`, and all in `npm run test:all` (TEST_ALL=1). The number does not depend on the speed of
 * the machine, because the tests also check which faults the seeds have met.
 */
import { env } from "node:process";

export interface SeedRange {
  readonly first: number;
  /** Fewer would not meet all faults. */
  readonly least: number;
  readonly all: number;
  /** Every `step`th seed, so that several files share a range. */
  readonly step: number;
}

export async function runFreshSeeds(range: SeedRange, run: (seed: number) => Promise<unknown>): Promise<void> {
  const count = env["TEST_ALL"] === "1" ? range.all : range.least;
  for (let each = 0; each < count; each++) await run(range.first + each * range.step);
}
