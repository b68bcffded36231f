/**
 * Random exploration: no seed fails with the real core, and each deliberate bug makes some seed fail soon. If the test
 * code missed bugs, a failpoint would survive its number of seeds.
 */
import { describe, expect, test } from "vitest";
import type { MultiPaxosFailpoint } from "../../src/multi-paxos/failpoint.ts";
import { explore } from "./exploration.ts";

const steps = 3000;
const seeds = 150;

/**
 * Number of seeds within which each bug must be detected: about four times what was needed when this was written, at
 * least 40.
 */
const failpoints: Readonly<Record<MultiPaxosFailpoint, number>> = {
  "own-value-although-one-was-reported": 40,
  "accept-not-durable": 40,
  "leader-counts-itself-early": 40,
  "ballot-without-node": 40,
};

describe("exploration", () => {
  test(`${seeds} seeds of ${steps} steps break nothing, and meet everything`, () => {
    const seen = new Map<string, number>();
    for (let seed = 1; seed <= seeds; seed++) {
      const result = explore(seed, steps);
      expect(result.failure, `seed ${seed}`).toBeUndefined();
      for (const [what, count] of result.seen) seen.set(what, (seen.get(what) ?? 0) + count);
    }
    // Seeds without elections or filled gaps prove nothing about them.
    const least = { leader: 1300, commit: 8000, truncate: 100, noop: 40, restart: 80, trim: 700, barrierReady: 1000 };
    for (const [what, count] of Object.entries(least)) expect(seen.get(what), what).toBeGreaterThan(count);
  });

  test("the same seed gives the same run, message by message; another seed gives another run", () => {
    expect(explore(7, steps)).toEqual(explore(7, steps));
    expect(explore(8, steps).traceHash).not.toBe(explore(7, steps).traceHash);
  });

  test.each(Object.entries(failpoints) as [MultiPaxosFailpoint, number][])(
    "%s is seen within %i seeds",
    (failpoint, max) => {
      for (let seed = 1; seed <= max; seed++) {
        if (explore(seed, steps, failpoint).failure !== undefined) return;
      }
      expect.unreachable(`${failpoint} was not seen`);
    },
  );
});
