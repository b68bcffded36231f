/**
 * Random exploration: no seed fails with the real core, and each deliberate bug makes some seed fail soon. If the test
 * code missed bugs, a failpoint would survive its number of seeds.
 */
import { describe, expect, test } from "vitest";
import type { RaftFailpoint } from "../../src/raft/failpoint.ts";
import { explore } from "./exploration.ts";

const steps = 3000;
const seeds = 150;

/** Each bug must be found within this many seeds: four times what the slowest took when this was written. */
const failpointSeedsMax = 40;
const failpoints: Readonly<Record<RaftFailpoint, true>> = {
  "acknowledge-before-persist": true,
  "leader-counts-itself-early": true,
  "commit-old-term-by-counting": true,
  "vote-ignores-log": true,
  "two-votes-per-term": true,
  "read-without-quorum": true,
  "seal-not-final": true,
  "change-before-own-term-commit": true,
};

describe("exploration", () => {
  test(`${seeds} seeds of ${steps} steps find no fault, and reach everything`, () => {
    const seen = new Map<string, number>();
    for (let seed = 1; seed <= seeds; seed++) {
      const result = explore(seed, steps);
      expect(result.failure, `seed ${seed}`).toBeUndefined();
      for (const [what, count] of result.seen) seen.set(what, (seen.get(what) ?? 0) + count);
    }
    // A seed that never elects or truncates proves nothing about elections or truncation.
    const least = { leader: 700, commit: 8000, truncate: 150, joint: 200, restart: 50, trim: 700, barrierReady: 2000 };
    for (const [what, count] of Object.entries(least)) expect(seen.get(what), what).toBeGreaterThan(count);
  });

  test("the same seed does the same twice, message by message; another one does something else", () => {
    expect(explore(7, steps)).toEqual(explore(7, steps));
    expect(explore(8, steps).traceHash).not.toBe(explore(7, steps).traceHash);
  });

  test.each(Object.keys(failpoints) as RaftFailpoint[])("finds the deliberate bug %s", (failpoint) => {
    for (let seed = 1; seed <= failpointSeedsMax; seed++) {
      if (explore(seed, steps, failpoint).failure !== undefined) return;
    }
    expect.unreachable(`no seed up to ${failpointSeedsMax} found ${failpoint}`);
  });
});
