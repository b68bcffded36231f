/** The settings that seeds draw. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { isPossible } from "../src/cluster/features.ts";
import { clusterFailpointCases, settingsOfSeed } from "../src/mod.ts";

const drawn = Array.from({ length: 2_000 }, (_, seed) => settingsOfSeed(seed));
const withOwnLog = drawn.filter(({ isInDatastore }) => !isInDatastore);
const testdata = (name: string): string => readFileSync(new URL(`../testdata/${name}`, import.meta.url), "utf8");

test.each(Object.entries(isPossible))("at least one seed in thirty allows: %s", (_, allows) => {
  expect(drawn.filter(allows).length).toBeGreaterThan(drawn.length / 30);
});

test("a single node whose log is replayed elsewhere has the limits of a real server", () => {
  const alone = Array.from({ length: 200 }, (_, seed) => settingsOfSeed(seed, { nodes: 1 }));
  const special = alone.filter(({ refusalRetentionMs }) => refusalRetentionMs !== 60_000);
  expect(special.length).toBeGreaterThan(20);
  expect(special.filter(({ archives, backsUp, isFollowed }) => archives || backsUp || isFollowed)).toHaveLength(0);
});

test("every two features meet in some seed", () => {
  // A datastore lacks the features of an own log: see below.
  const effects = Object.entries(isPossible).filter(([, allows]) => withOwnLog.some(allows));
  const apart = effects.flatMap(([name, allows], at) => {
    const others = effects.slice(at + 1).filter(([, also]) => !drawn.some((swarm) => allows(swarm) && also(swarm)));
    return others.map(([other]) => `${name} / ${other}`);
  });
  expect(apart).toEqual([]);
});

test("some datastores lose batches, and nothing else does", () => {
  expect(new Set(drawn.filter(({ losesBatches }) => losesBatches).map((swarm) => swarm.isInDatastore))).toEqual(
    new Set([true]),
  );
});

test("the loss of all nodes in a datastore meets every feature that does not need an own log", () => {
  const losing = drawn.filter(({ losesAllNodes }) => losesAllNodes);
  expect(Object.entries(isPossible).flatMap(([name, allows]) => (losing.some(allows) ? [] : name))).toEqual([
    "cluster bootstrapped",
    "node joined",
    "operator switched the engine",
    "operator chose the leader",
    "drain cancelled",
    "machine replaced",
    "sync blocked",
    "damaged file repaired",
    "recovered across a merge",
    "lost majority recovered",
    "healed cluster recovered",
    "recovery repeated after a power cut",
    "lost batches refused",
    "stalled shard reported",
  ]);
});

/** The last failpoint of a check stays, also if a directed test shows its bug (docs/testing.md#failpoints). */
test("no check loses its last failpoint", () => {
  expect([...new Set(clusterFailpointCases.map(({ check }) => check))].sort()).toEqual([
    "acknowledged-lost",
    "applied-too-often",
    "archive",
    "bootstrap",
    "bounds",
    "chain",
    "committed-changed",
    "committed-old-term",
    "committed-without-quorum",
    "configuration",
    "disk-rollback",
    "durable-lost",
    "election-safety",
    "events",
    "fatal-without-fault",
    "history",
    "leader-completeness",
    "lock",
    "log-order",
    "log-time",
    "merge",
    "messages",
    "not-live",
    "placement",
    "plan-limit",
    "promise-not-durable",
    "read-stale",
    "record-changed",
    "recovery",
    "reply-differs",
    "reply-order",
    "retry-differs",
    "scan",
    "script-forgotten",
    "seal",
    "serializability",
    "shared-limit",
    "start-refused",
    "state-diverged",
    "state-hash",
    "transaction-torn",
    "trimmed-too-far",
    "went-back",
  ]);
});

test("every failpoint has a stored seed", () => {
  const stored = Object.keys(JSON.parse(testdata("failpoint-seeds.json")) as object);
  expect(stored, "run: npm run sim -- --failpoints --update").toEqual(clusterFailpointCases.map(({ name }) => name));
});
