/** An operation touches only what it has claimed, and the checker of the tests sees it if one does not. */
import { int64Max } from "@quipu/core";
import type { State } from "@quipu/tables/state";
import { expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import { sha1 } from "../src/scripts/sha1.ts";
import { bytes, plain } from "./bench.ts";
import { grant, hold, release, windowRule } from "./support/hold-commands.ts";
import { add, decide, finish, get, prepare, set, ShardBench } from "./transactions/shard-bench.ts";

/** The hold `h` keeps 100 of a grant of `c` that has ended. Two other holds expire just before it. */
function withEndedGrant(): ShardBench {
  const bench = new ShardBench({ expiriesPerRecordMax: 1 });
  const others = [hold("x", 2_000, { d: 1 }), hold("y", 2_000, { d: 1 })];
  for (const each of [grant("c", "g", 100, 2_000), hold("h", 3_000, { c: -100 }), ...others]) bench.run(each);
  bench.tick(1_000);
  return bench;
}

function lastOutcomeOf(bench: ShardBench, operations: readonly Operation[]): unknown {
  const step = prepare(1, operations);
  expect(bench.step({ ...step, work: { ...step.work, atomicity: "each" } })).toMatchObject({ type: "prepared" });
  const answer = bench.step(finish(1, true));
  return answer !== "waits" && answer.type === "committed" && answer.outcomes.map((each) => plain(each.outcome)).at(-1);
}

test.each([5, int64Max])("an addition of %d after a release does not count the grant that this has ended", (delta) => {
  const bench = withEndedGrant();
  expect(lastOutcomeOf(bench, [{ ...release("h"), counters: [bytes("c")] }, add("c", delta)])).toBe(`${delta}`);
  expect(bench.get("c")).toBe(`${delta}`);
});

test.each([prepare, decide])("a step refuses a release that does not name the counters of its hold (%#)", (stepOf) => {
  const step = stepOf(1, [release("h"), add("c", int64Max)]);
  expect(withEndedGrant().step(step)).toEqual({ type: "failed", code: "ABORTED" });
});

test("a release waits for a transaction that reads a counter of its hold", () => {
  const bench = withEndedGrant();
  bench.step(prepare(1, [get("c")]));
  expect(bench.run(release("h"))).toBe("waits");
});

test("a hold that is due expires before the trial run that meets it", () => {
  const bench = withEndedGrant();
  bench.timeMs += 2_000;
  const extend = { type: "extend", database: 0, key: bytes("h"), lifetimeMs: 1_000 } as const;
  expect(lastOutcomeOf(bench, [extend, add("c", int64Max)])).toBe(`${int64Max}`);
});

test("a script that publishes leaves alone a held counter with the name of the channel, whose window has ended", () => {
  const bench = new ShardBench({ expiriesPerRecordMax: 1 });
  const settled = { type: "settleWindows", database: null, version: 1 } as const;
  for (const each of [windowRule("q", 5_000, {}), settled, set("early", "1", 10), hold("h", 9_000, { q: 5 })])
    bench.run(each);
  bench.timeMs = 5_000;
  const source = bytes("return redis.call('PUBLISH', 'q', 'done')");
  expect(bench.run({ type: "runScript", database: 0, keys: [], args: [], source, hash: sha1(source) })).toBe(":0\r\n");
  expect(bench.machine.statistics.keys).toBe(1);
});

test("a counter that an intent keeps past the end of its window does not move to the next window", () => {
  const bench = new ShardBench();
  for (const each of [windowRule("q", 5_000, {}), add("q", 7)]) bench.run(each);
  const step = prepare(1, [get("q")]);
  bench.step(step);
  bench.tick(4_000);
  expect(bench.step({ ...step, type: "amend", atMs: 1_000 })).toMatchObject({ type: "prepared" });
  bench.step(finish(1, true));
  expect(bench.run(add("q", 1))).toBe("1");
});

test("the last overdue grant may end in a transaction that only reads its counter", () => {
  const bench = new ShardBench({ expiriesPerRecordMax: 1 });
  for (const each of [grant("d", "g", 1, 1_999), grant("c", "g", 100, 2_000), grant("c", "later", 7, 9_000)])
    bench.run(each);
  bench.timeMs = 2_000;
  expect(lastOutcomeOf(bench, [get("c")])).toBe("7");
});

const write = ({ counters }: State): void => counters.write(counters.find(0, bytes("c")), 1, 1, 1);

test.each([
  { work: get("d"), touch: ({ counters }: State) => void counters.find(0, bytes("c")), error: "get reads c" },
  { work: get("c"), touch: write, error: "get changes c" },
  { work: add("c", 1), touch: ({ holds }: State) => holds.rewrite(holds.find(0, bytes("h"))), error: "add changes h" },
  { work: prepare(1, [add("d", 1)]), touch: write, error: "prepare reads c" },
])("the checker sees that $error", ({ work, touch, error }) => {
  const { checker } = withEndedGrant().machine["state"];
  expect(() => checker?.during(work, touch)).toThrow(error);
});
