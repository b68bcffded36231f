/** ONLYUP counters that a restored state lacks start above the numbers that they may have issued. */
import { SlotSet, slotCount } from "@quipu/routing";
import { fieldName } from "@quipu/tables/common/field-name";
import { expect, test } from "vitest";
import { encodeImage, imageOf } from "../src/access/key-image.ts";
import { jumpOverLostChanges, recoveryWriter } from "../src/restore/lost-changes.ts";
import { noLaterRules, skipAhead, withRulesOf } from "../src/restore/only-up.ts";
import { onlyUpPrefixes, problemOfSkip, type Skip } from "../src/restore/skip.ts";
import { ScriptSandbox } from "../src/scripts/sandbox.ts";
import { sha1 } from "../src/scripts/sha1.ts";
import { bytes, plain } from "./bench.ts";
import { setPeriod, withUsage } from "./support/book-bench.ts";
import { periodOf } from "./support/book-operations.ts";
import { hold, settle } from "./support/hold-commands.ts";
import { add, finish, prepare, ShardBench } from "./transactions/shard-bench.ts";

const slots = SlotSet.of([[0, slotCount - 1]]);

function setRules(bench: ShardBench, ...prefixes: string[]): void {
  const version = bench.machine.rules.list.version + 1;
  const rules = prefixes.map((prefix) => ({ database: 0, prefix: bytes(prefix), onlyUp: true }));
  bench.run({ type: "adoptRules", database: null, list: { version, rules } });
  bench.run({ type: "settleWindows", database: null, version });
}

function withRules(...prefixes: string[]): ShardBench {
  const bench = new ShardBench();
  setRules(bench, ...prefixes);
  return bench;
}

function jumped(bench: ShardBench, skip: Skip, more = {}): ShardBench {
  const { machine, timeMs: nowMs } = bench;
  skipAhead(machine, recoveryWriter(machine), skip, { given: new Map(), slots, nowMs, ...more });
  bench.lsn = machine.appliedLsn;
  return bench;
}

const name = { database: 0, key: bytes("n:1") };
const within = (delta: number) => ({
  ...{ type: "addWithin", ...name, by: { type: "integer", delta, lower: null, upper: null } },
  ...{ saturate: false, expiry: { type: "keep" }, expiryOnlyIfNone: false },
});

test.each([
  ["INCR", [add("n:1", 1)]],
  ["INCREX", [within(1)]],
  ["INCRBYFLOAT", [{ type: "addDecimal", ...name, increment: bytes("1") }]],
  ["a hold", [hold("h", 1_000, { "n:1": 1 }), settle("h")]],
  ["a transaction over shards", [prepare(1, [add("n:1", 1)]), finish(1, true)]],
])("a counter that is created by %s starts at its floor, also after a restart", (_, commands) => {
  const bench = jumped(withRules("n:"), 500).restored();
  for (const command of commands) bench.run(command);
  expect(bench.get("n:1")).toBe("501");
});

test("so does a field, but no other key, and nothing gets below the floor", () => {
  const bench = jumped(withRules("n:"), 500);
  expect(bench.run({ type: "add", ...fieldName(0, bytes("n:h"), bytes("f")), delta: 1 })).toBe("501");
  expect([bench.run(add("other", 1)), bench.run(within(-1)), bench.get("n:1")]).toEqual(["1", "ONLY_UP", null]);
});

test("a script over shards sees the floor", () => {
  const { machine } = jumped(withRules("n:"), 500);
  let image;
  machine.search({ scan: (state) => ((image = encodeImage(imageOf(state, name))), false) });
  const sandbox = new ScriptSandbox();
  sandbox.begin(1_000, 1);
  const source = bytes("return redis.call('INCR', KEYS[1])");
  const call = { type: "runScript", hash: sha1(source), database: 0, keys: [name.key], args: [], source };
  const run = sandbox.run(call, [{ ...name, image }], { exhausted: 0, clockMs: 0, doubtedMs: 0, timeUs: 0 });
  expect(JSON.stringify(plain(run.reply))).toContain("501");
});

test("a floor holds for the current window only, and stops at the maximum", () => {
  const bench = jumped(withUsage({ onlyUp: true }), { "": 10, ubig: 1_000 });
  bench.run(hold("h", 500, { uheld: 1 }));
  expect([bench.run(add("u1", 1)), bench.get("uheld"), bench.run(add("ubig", 1))]).toEqual([
    "11",
    "10",
    "OUT_OF_BOUNDS",
  ]);
  bench.tick(1_000);
  expect([bench.run(add("u1", 1)), bench.run(add("ubig", 1))]).toEqual(["1", "1"]);
  expect(jumped(bench, 5).run(add("u2", 1))).toBe("6");
});

test("a hold on a missing counter can still be settled if the jump reaches the maximum", () => {
  const bench = new ShardBench();
  const rules = [{ database: 0, prefix: bytes("n:"), onlyUp: true, maximum: 100 }];
  bench.run({ type: "adoptRules", database: null, list: { version: 1, rules } });
  bench.run(hold("h", 60_000, { "n:1": 5 }));
  expect(jumped(bench, 500).run(settle("h"))).toEqual(["SETTLED", "100"]);
});

test("Q.INFO of an unused quota shows its floor, so that the value and the room add up", () => {
  const bench = jumped(withUsage({ onlyUp: true }), 10);
  const info = bench.run({ type: "info", database: 0, key: bytes("u1") });
  expect([info[0], info.at(-3)]).toEqual(["10", "90"]);
});

test("counters that measure usage gain nothing, whether they exist or not", () => {
  const bench = withRules("n:", "usage:");
  for (const key of ["n:1", "n:calls:1", "usage:1"]) bench.run(add(key, 7));
  jumped(bench, { "n:": 500, "n:calls:": 0, "usage:": 0 });
  const keys = ["n:1", "n:2", "n:calls:1", "n:calls:2", "usage:1", "usage:2"];
  expect(keys.map((key) => bench.run(add(key, 1)))).toEqual(["508", "501", "8", "1", "8", "1"]);
});

test("a second jump adds to the first, also if it starts from the older state again", () => {
  const first = jumped(withRules("n:", "late:"), 500);
  const laterRules = withRulesOf(first.machine, noLaterRules);
  const second = jumped(withRules("n:"), 20, { laterRules });
  setRules(second, "n:", "late:");
  expect([second.run(add("n:1", 1)), second.run(add("late:1", 1))]).toEqual(["521", "521"]);
  expect(jumped(first, 20).run(add("n:1", 1))).toBe("521");
});

test("a second jump adds to the first in a customer's period that has outlasted the rule's window", () => {
  const bench = withUsage({ onlyUp: true });
  bench.run(setPeriod("u{a}", periodOf(10_000, 0)));
  jumped(bench, 50).tick(1_000);
  expect(jumped(bench, 5).run(add("u{a}", 1))).toBe("56");
});

test("a floor outlasts other changes of the rules, and ends with its rule", () => {
  const bench = jumped(withRules("n:", "m:"), 500);
  setRules(bench, "n:", "x:");
  setRules(bench, "n:", "x:", "m:");
  expect(["n:1", "x:1", "m:1"].map((key) => bench.run(add(key, 1)))).toEqual(["501", "1", "1"]);
});

test.each([
  ["at once", []],
  ["after its transaction", [prepare(1, [add("other", 1)])]],
])("a copy that lacks a rule of the other shards jumps by it, and adopts it %s", (_, pending) => {
  const bench = withRules("m:");
  const field = { type: "add", ...fieldName(0, bytes("n:h"), bytes("f")), delta: 1 };
  for (const command of [add("n:1", 7), field, add("other", 7), ...pending]) bench.run(command);
  const { machine, timeMs: nowMs } = bench;
  const rules = { version: 2, rules: [{ database: 0, prefix: bytes("n:"), onlyUp: true }] };
  Array.from(jumpOverLostChanges(machine, slots, { jumpsTo: 1_000, skip: 500, nowMs, rules }));
  bench.lsn = machine.appliedLsn;
  if (pending.length > 0) bench.run(finish(1, false));
  const next = [add("n:1", 1), field, add("n:2", 1), add("other", 1)];
  expect(next.map((command) => bench.run(command))).toEqual(["508", "502", "501", "8"]);
});

test("a state that version 1.0 must be able to load gets no floor", () => {
  const atLevel2 = (): ShardBench => {
    const bench = Object.assign(new ShardBench(), { level: 2 });
    setRules(bench, "n:");
    return bench;
  };
  expect(jumped(atLevel2(), 500).machine).toMatchObject({ featureLevel: 2, rules: { floors: [] } });
  expect(jumped(atLevel2(), 500, { mayRaiseLevel: true }).run(add("n:1", 1))).toBe("501");
});

test("each ONLYUP rule needs an amount, and each prefix a rule", () => {
  const onlyUp = onlyUpPrefixes(withRules("n:", "usage:").machine);
  expect(problemOfSkip({}, onlyUp)).toContain('under "n:", "usage:" may have');
  expect(problemOfSkip({ "n:": 5, "usage:a": 0 }, onlyUp)).toContain('under "usage:" may have');
  expect(problemOfSkip({ "": 5, "usgae:": 0 }, onlyUp)).toContain('no ONLYUP rule applies to "usgae:"');
  for (const skip of [0, 5, { n: 5, "usage:": 0 }]) expect(problemOfSkip(skip, onlyUp)).toBeUndefined();
  expect(problemOfSkip({}, [])).toBeUndefined();
});
