/**
 * Tests the fuzzer itself: its checks find deliberate bugs, its failures are shrunk, and its list of differences is
 * accurate.
 */
import { readFileSync } from "node:fs";
import type { CounterFailpoint } from "@quipu/state";
import { hasRedis } from "@quipu/testkit/fixtures/has-redis";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { Coverage } from "./fuzz/coverage.ts";
import { differencesPage, differencesPageUrl } from "./fuzz/differences-page.ts";
import type { Check, Failure } from "./fuzz/failure.ts";
import { comparedCommands, generate } from "./fuzz/generator.ts";
import { type KnownDifference, knownDifferences } from "./fuzz/known-differences.ts";
import { type RedisPeer, startRedisPeer } from "./fuzz/redis-peer.ts";
import { plain, type Request, type Scenario, sha1Of, type Step, tokenOf } from "./fuzz/request.ts";
import { runScenario } from "./fuzz/run.ts";
import { shrink } from "./fuzz/shrink.ts";

const sending = (request: Request): Step => ({ type: "send", client: "admin", requests: [request] });
const send = (line: string): Step => sending(plain(...line.split(" ")));
const scenarioOf = (...steps: readonly Step[]): Scenario => ({ shards: 1, isForRedis: false, steps });

test("a seed gives the same scenario every time", () => {
  expect(generate(5)).toEqual(generate(5));
});

test("a transaction that only checks a lock's token is counted", async () => {
  const check = sending({ type: "list", words: ["Q.TRANSACTION", "IF", "a", "LOCKED", tokenOf("a")], parts: [] });
  const coverage = new Coverage();
  expect((await runScenario(scenarioOf(send("Q.LOCK a 60000"), check), { coverage }))?.failure).toBeUndefined();
  expect(coverage.counts.get("command q.transaction")).toBe(1);
});

test.each<[Check, CounterFailpoint, readonly Step[]]>([
  ["repeated", "once-entry-not-stored", [send("Q.ONCE 1 INCR a"), send("Q.ONCE 1 INCR a")]],
  ["stored", "snapshot-without-holds", [send("Q.HOLD cart 60000 ADD a 1")]],
  [
    "shards",
    "split-forgets-scripts",
    [
      sending(plain("SCRIPT", "LOAD", "return 1")),
      { type: "split", key: "a" },
      send(`EVALSHA ${sha1Of("return 1")} 1 a`),
    ],
  ],
])("the check %s sees the bug %s", async (check, failpoint, steps) => {
  expect((await runScenario(scenarioOf(...steps), { failpoint }))?.failure.check).toBe(check);
});

test("a failure is shrunk to the commands that it needs", async () => {
  const once = sending({ type: "wrapper", words: ["Q.ONCE", "1"], inner: plain("INCR", "a") });
  const scenario = scenarioOf(send("SET b x"), once, send("MSET b 1 c 2"), send("GET a"), once, send("GET b"));
  const options = { failpoint: "once-entry-not-stored" } as const;
  const failed = await runScenario(scenario, options);
  const shrunk = failed && (await shrink(scenario, failed, options));
  expect(shrunk?.transcript).toEqual(["# quipu dev --shards 1", "Q.ONCE 1 INCR a", "Q.ONCE 1 INCR a"]);
});

test("a new reader of events gets no gap from a split before it", async () => {
  expect(
    (await runScenario(scenarioOf({ type: "split", key: "c" }, send("Q.EVENTS b PREFIX"))))?.failure,
  ).toBeUndefined();
});

test("docs/reference/differences.md is current (npm run fuzz -- --write-page)", () => {
  expect(readFileSync(differencesPageUrl, "utf8")).toBe(differencesPage());
});

describe.skipIf(!hasRedis())("known differences (skipped where redis-server 7.0 is not installed)", () => {
  let redis: RedisPeer | undefined;
  beforeAll(async () => void (redis = await startRedisPeer()));
  afterAll(() => redis?.stop());

  const rows = knownDifferences.filter(({ example }) => example !== undefined);
  test.each(rows)("its example shows: $text", async (row) => {
    let isShown = false;
    const matches: KnownDifference["matches"] = (difference, context) =>
      (isShown = row.matches?.(difference, context) ?? true);
    const isForRedis = row.from === "redis";
    const scenario = { shards: isForRedis ? 1 : 4, isForRedis, steps: (row.example ?? []).map(sending) };
    const known = [{ ...row, matches, changesState: row.changesState ?? row.matches === undefined }];
    expect((await runScenario(scenario, { redis, known, hasEnding: false }))?.failure).toBeUndefined();
    expect(isShown).toBe(true);
  });

  const failureBesideRedis = async (...steps: readonly Step[]): Promise<Failure | undefined> =>
    (await runScenario({ shards: 1, isForRedis: true, steps }, { redis, hasEnding: false }))?.failure;

  test("if one of them ends a script only in Redis, the keys may differ afterwards", async () => {
    const parts = [plain("HSCAN", "h", "0", "NOVALUES"), plain("INCR", "a")];
    const script = sending({ type: "script", name: "EVAL", call: "call", parts, ending: "return r" });
    expect(await failureBesideRedis(send("HSET h f 1"), script, send("GET a"))).toBeUndefined();
  });

  test("if one of them lets only Redis run a SELECT, both use the same database afterwards", async () => {
    const rejected = sending({ type: "multi", parts: [plain("SELECT", "1"), plain("EVALSHA", "0".repeat(40), "0")] });
    expect(await failureBesideRedis(send("SET a 1"), rejected, send("GET a"))).toBeUndefined();
  });

  test("APPEND beyond the limit of a value is one of them", async () => {
    expect(await failureBesideRedis(send(`SET a ${"a".repeat(2 ** 20)}`), send("APPEND a 7"))).toBeUndefined();
  });

  // The generator seldom gives a command too many arguments.
  test.each(comparedCommands)("$name has no other difference with 0 to 8 arguments", async ({ name }) => {
    const steps = Array.from({ length: 9 }, (_, count) => send(name.replace("|", " ") + " 1000000".repeat(count)));
    expect(await failureBesideRedis(...steps)).toBeUndefined();
  });
});
