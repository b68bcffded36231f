/**
 * Fresh seeds of the deep tests. `npm run test:deep` runs as many as fit into a fixed time, so that it stays as short as
 * it is however many checks and faults are added; `npm run test:all` (TEST_ALL=1) runs all of them.
 */
import { env } from "node:process";

export interface SeedRange {
  readonly first: number;
  /** Run even if the time is up before: fewer would not meet all faults. */
  readonly least: number;
  readonly all: number;
  /** Every `step`th seed, so that several files share a range. */
  readonly step: number;
}

/** Per file. Two files run side by side on two cores. */
const secondsPerFile = 45;

export async function runTimedSeeds(range: SeedRange, run: (seed: number) => Promise<unknown>): Promise<void> {
  const deadline = env["TEST_ALL"] === "1" ? Infinity : performance.now() + secondsPerFile * 1_000;
  for (let count = 0; count < range.all; count++) {
    if (count >= range.least && performance.now() > deadline) return;
    await run(range.first + count * range.step);
  }
}
