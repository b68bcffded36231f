/** The search for a seed that catches a deliberate bug accepts only the check that is named for the bug. */
import { expect, test } from "vitest";
import { catchFailpoint, type ClusterFailpointCase, noFeatures } from "../src/mod.ts";

const unsynced: ClusterFailpointCase = {
  name: "acknowledge-before-sync",
  failpoints: { log: "acknowledge-before-sync" },
  swarm: { ...noFeatures, nodes: 1, goes: 20 },
  check: "promise-not-durable",
};

test("the named check catches the bug", async () => {
  expect((await catchFailpoint(unsynced, 1, 1)).seed).toBe(1);
});

test("a failure of another check does not count", async () => {
  const { seed, message } = await catchFailpoint({ ...unsynced, check: "lock" }, 1, 2);
  expect({ seed, message }).toEqual({
    seed: undefined,
    message: "lock failed in none of 2 runs; promise-not-durable in 2",
  });
});

test("a failure that broken settings cause does not count", async () => {
  const swarm = { ...unsynced.swarm, segmentBytes: 1 };
  const { seed, message } = await catchFailpoint({ ...unsynced, swarm, check: "start-refused" }, 1, 1);
  expect(seed).toBeUndefined();
  expect(message).toContain("the run fails without the bug too");
});
