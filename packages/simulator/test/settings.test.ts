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

test("every two features meet in some seed, except that a service loses batches only where logs stay and nobody archives", () => {
  // A datastore lacks the features of an own log: see the next test.
  const effects = Object.entries(isPossible).filter(([, allows]) => withOwnLog.some(allows));
  const apart = effects.flatMap(([name, allows], at) => {
    const others = effects.slice(at + 1).filter(([, also]) => !drawn.some((swarm) => allows(swarm) && also(swarm)));
    return others.map(([other]) => `${name} / ${other}`);
  });
  expect(apart).toEqual([
    "operator switched the engine / lost batches refused",
    "operator chose the leader / lost batches refused",
    "merge announced / lost batches refused",
    "shards merged / lost batches refused",
    "shard moved / lost batches refused",
    "work on a shard cancelled / lost batches refused",
    "drain cancelled / lost batches refused",
    "planner changed a placement / lost batches refused",
    "planner split a shard / lost batches refused",
    "planner merged shards / lost batches refused",
    "node left the cluster / lost batches refused",
    "machine replaced / lost batches refused",
    "log switched / lost batches refused",
    "archive complete / lost batches refused",
    "whole archive restored / lost batches refused",
    "earlier moment restored / lost batches refused",
    "restored across a merge / lost batches refused",
    "history read across a merge / lost batches refused",
    "scanned across a merge / lost batches refused",
    "standby followed a merge / lost batches refused",
    "recovered across a merge / lost batches refused",
    "lost batches refused / event read after a merge",
    "lost batches refused / event read from another node",
    "lost batches refused / paged set met a merge",
    "lost batches refused / set found in a restore",
    "lost batches refused / request repeated after a merge",
  ]);
});

test("the loss of all nodes in a datastore meets every feature that does not need an own log", () => {
  const losing = drawn.filter(({ losesAllNodes }) => losesAllNodes);
  expect(Object.entries(isPossible).flatMap(([name, allows]) => (losing.some(allows) ? [] : name))).toEqual([
    "cluster bootstrapped",
    "node joined",
    "operator switched the engine",
    "operator chose the leader",
    "drain cancelled",
    "damaged file repaired",
    "recovered across a merge",
    "lost majority recovered",
    "healed cluster recovered",
    "lost batches refused",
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
