/**
 * Defines the failpoint tests, which are divided among four files. The check that is named for each failpoint must
 * catch it.
 */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { catchFailpoint, clusterFailpointCases } from "../src/mod.ts";

/** Most bugs need a few seeds, and the rarest about a hundred. */
const seedsMax = 600;
const files = 4;

const text = readFileSync(new URL("../testdata/failpoint-seeds.json", import.meta.url), "utf8");
const storedSeeds = JSON.parse(text) as Readonly<Record<string, number>>;

/** Defines a test for every fourth case, starting at `file` (0 to 3). */
export function clusterFailpointTests(file: number): void {
  test.each(clusterFailpointCases.filter((_, i) => i % files === file))(
    "$name is caught by $check",
    async (failpoint) => {
      const stored = storedSeeds[failpoint.name] ?? 1;
      const { seed, message } = await catchFailpoint(failpoint, stored, seedsMax);
      expect(seed, message).toBeDefined();
      if (seed === stored) return;
      console.log(`${failpoint.name} is now caught by seed ${seed}. To store it: npm run sim -- --failpoints --update`);
    },
  );
}
