/** The simulated cluster over stored seeds: no check fails, and the same seed is the same run, byte for byte. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { parseStoredSeeds } from "../src/mod.ts";
import { expectClusterToHold } from "./cluster-runs.ts";

const text = readFileSync(new URL("../testdata/cluster-seeds.txt", import.meta.url), "utf8");

/**
 * The number of seeds that run twice. Determinism depends on the code, not on the seed, so three with all kinds of
 * engines are enough.
 */
const runTwice = 3;

/** The seeds are divided among this many files, which run in different turns. */
const files = 4;

/** Defines a test for every fourth seed, starting at `file` (0 to 3). */
export function storedSeedTests(file: number): void {
  const seeds = parseStoredSeeds(text).map((stored, index) => ({ ...stored, index }));
  test.each(seeds.filter(({ index }) => index % files === file))("$seed: $name", async ({ seed, swarm, index }) => {
    const { traceHash } = await expectClusterToHold(seed, swarm);
    if (index < runTwice) expect((await expectClusterToHold(seed, swarm)).traceHash).toBe(traceHash);
  });
}
