/** Tests rules: each property comes from the longest prefix, for existing, new and recreated counters. */
import fc from "fast-check";
import type { Int64 } from "@quipu/core";
import { prefixBytesMax, type Rule, type RuleList, type RuleProperties, rulesMax } from "@quipu/tables/rules/rule";
import { RuleSet } from "@quipu/tables/rules/rule-set";
import { describe, expect, test } from "vitest";
import { imageOf } from "../src/access/key-image.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Operation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { BreachSearch } from "../src/searches/breach-search.ts";
import { Bench, bytes, type Plain } from "./bench.ts";
import { add, finish, prepare, set, ShardBench } from "./transactions/shard-bench.ts";

type Rules = Readonly<Record<string, RuleProperties>>;

const listOf = (version: number, rules: Rules, database = 0): RuleList => ({
  version,
  rules: Object.entries(rules).map(([prefix, properties]) => ({ database, prefix: bytes(prefix), ...properties })),
});
const adopt = (version: number, rules: Rules): Operation => ({
  type: "adoptRules",
  database: null,
  list: listOf(version, rules),
});
const bound = (key: string, minimum: Int64 | null | "rule"): Operation => ({
  type: "setKeyRule",
  database: 0,
  key: bytes(key),
  change: { minimum },
});
const remove = (key: string): Operation => ({ type: "delete", database: 0, keys: [bytes(key)] });
const rename = (key: string, target: string): Operation => ({
  type: "rename",
  database: 0,
  key: bytes(key),
  target: bytes(target),
  ifAbsent: false,
});

function benchWith(rules: Rules): Bench {
  const bench = new Bench();
  expect(bench.run(adopt(1, rules))).toBe("1");
  return bench;
}

describe("a counter under MIN 0", () => {
  const never = "OUT_OF_BOUNDS";

  test("does not go below zero, whether it exists, is new, was deleted or has expired", () => {
    const bench = new Bench();
    bench.run(set("stock:1", "2"));
    bench.run(adopt(1, { "stock:": { minimum: 0 } }));
    expect(bench.run(add("stock:1", -3))).toBe(never);
    expect(bench.run(add("stock:2", -1))).toBe(never);
    expect(bench.get("stock:2")).toBe(null);
    bench.run(remove("stock:1"));
    expect(bench.run(add("stock:1", -1))).toBe(never);
    bench.run(set("stock:1", "1", 10));
    bench.tick(10);
    expect(bench.run(add("stock:1", -1))).toBe(never);
    expect(bench.run(add("other", -1))).toBe("-1");
  });

  test("nor by a run of additions, of which as many pass as fit", () => {
    const bench = benchWith({ "stock:": { minimum: 0 } });
    bench.run(set("stock:1", "2"));
    const key = bytes("stock:1");
    for (let times = 0; times < 3; times++) bench.builder.add(0, key, 0, key.length, -1);
    expect(bench.applyAll()).toEqual(["1", "0", never]);
  });

  test("a run that creates a counter and then overflows fails like single additions", () => {
    const [folded, single] = [benchWith({ "stock:": { minimum: 0 } }), benchWith({ "stock:": { minimum: 0 } })];
    const [key, delta] = [bytes("stock:1"), 2n ** 62n];
    for (let times = 0; times < 2; times++) folded.builder.add(0, key, 0, key.length, delta);
    const expected = [`${delta}`, "OVERFLOW"];
    expect([0, 1].map(() => single.run({ type: "add", database: 0, key, delta }))).toEqual(expected);
    expect(folded.applyAll()).toEqual(expected);
  });

  test("nor by a rename, or by an entry that comes from another shard", () => {
    const bench = benchWith({ "stock:": { minimum: 0 } });
    bench.run(set("x", "-5"));
    expect(bench.run(rename("x", "stock:1"))).toBe(never);
    expect(bench.get("x")).toBe("-5");
    const entry = { database: 0, key: bytes("stock:1"), minimum: null, maximum: null, expiresAtMs: -1 } as const;
    expect(bench.run({ type: "putEntry", ...entry, value: -5 })).toBe(never);
    expect(bench.run({ type: "putEntry", ...entry, value: bytes("text") })).toBe("NOT_AN_INTEGER");
    expect(bench.run({ type: "putEntry", ...entry, value: 5 })).toBe("OK");
  });

  test("nor by a transaction that a shard had promised before the rule came: the rule waits for it", () => {
    const bench = new ShardBench();
    bench.run(prepare(1, [add("stock:1", -1)]));
    expect(bench.run(adopt(1, { "stock:": { minimum: 0 } }))).toBe("waits");
    expect(bench.machine.rules.list.version).toBe(0);
    bench.run(finish(1, true));
    expect(bench.machine.rules.list.version).toBe(1);
    expect(bench.get("stock:1")).toBe("-1");
    expect(bench.run(add("stock:1", -1))).toBe(never);
    expect(bench.run(add("stock:1", 1))).toBe("0");
  });

  test("may have been there before the rule: then it may only come back", () => {
    const bench = new Bench();
    bench.run(set("a", "-5"));
    bench.run(set("b", "text"));
    bench.run(adopt(1, { "": { minimum: 0 } }));
    expect(["-6", "-4", "7"].map((value) => bench.run(set("a", value)))).toEqual([never, "OK", "OK"]);
    expect(["more", "-1", "1"].map((value) => bench.run(set("b", value)))).toEqual(["NOT_AN_INTEGER", never, "OK"]);
  });
});

test("a counter is never created outside, also if 0 is outside", () => {
  const bench = benchWith({ "": { minimum: 5, maximum: 9 } });
  expect([4, 0, 10, 5].map((delta) => bench.run(add("a", delta)))).toEqual([
    "OUT_OF_BOUNDS",
    "OUT_OF_BOUNDS",
    "OUT_OF_BOUNDS",
    "5",
  ]);
});

test("Q.BOUND is an exception at one end, which outlives the counter, and RULE returns to the rule", () => {
  const bench = benchWith({ "stock:": { minimum: 0, maximum: 9 } });
  expect(bench.run(bound("stock:1", -2))).toEqual(["-2", "9", "0", null]);
  expect(bench.run(add("stock:1", -2))).toBe("-2");
  expect(bench.run(bound("stock:1", null))).toEqual([null, "9", "-2", null]);
  expect(bench.run(add("stock:1", -5))).toBe("-7");
  // The exception outlives a change of the rule.
  bench.run(adopt(2, { "stock:": { minimum: 1, maximum: 9 } }));
  expect(bench.run(add("stock:1", -1))).toBe("-8");
  expect(bench.run(bound("stock:1", "rule"))).toEqual(["1", "9", "-8", null]);
  expect(bench.run(add("stock:1", -1))).toBe("OUT_OF_BOUNDS");
  bench.run(bound("stock:2", null));
  bench.run(add("stock:2", 1));
  bench.run(remove("stock:2"));
  expect(bench.run(add("stock:2", -1))).toBe("-1");
});

test("what can be taken of a counter that does not exist follows from its rule", () => {
  const bench = benchWith({ "preorder:": { minimum: -100 } });
  const available = (): Plain => bench.read({ type: "available", database: 0, keys: ["preorder:1", "a"].map(bytes) });
  expect([available(), bench.run(add("preorder:1", -101))]).toEqual([["100", "0"], "OUT_OF_BOUNDS"]);
  expect([bench.run(add("preorder:1", -100)), available()]).toEqual(["-100", ["0", "0"]]);
});

test("what holds for a key, and from which rule", () => {
  const bench = benchWith({
    "": { maximum: 100 },
    "stock:": { minimum: 0, maximum: 50 },
    "stock:vip:": { maximum: null },
  });
  const show = (key: string): Plain => bench.read({ type: "ruleOf", database: 0, key: bytes(key) });
  expect(show("stock:vip:1")).toEqual([
    ["MIN", "0", "stock:"],
    ["MAX", "NONE", "stock:vip:"],
  ]);
  expect(show("stock")).toEqual([["MAX", "100", ""]]);
  bench.run(bound("stock", -1));
  expect(show("stock")).toEqual([
    ["MIN", "-1", null],
    ["MAX", "100", ""],
  ]);
});

test("a list is taken once, only if it is newer, and only if it can be used", () => {
  const bench = benchWith({ a: { minimum: 0 } });
  expect(bench.run(adopt(1, {}))).toBe("0");
  expect(bench.run(adopt(0, {}))).toBe("0");
  const refused: readonly RuleList[] = [
    listOf(2, { "": { minimum: 5 }, a: { maximum: 4 } }),
    listOf(2, { a: { minimum: 0 } }, 16),
    { version: 2, rules: [...listOf(2, { a: {} }).rules, ...listOf(2, { a: {} }).rules] },
    listOf(2, { ["a".repeat(prefixBytesMax + 1)]: {} }),
  ];
  for (const list of refused) expect(bench.run({ type: "adoptRules", database: null, list })).toBe("INVALID_ARGUMENT");
  const many = Object.fromEntries(Array.from({ length: rulesMax }, (_, number) => [`${number}:`, { minimum: 0 }]));
  expect(bench.run(adopt(2, many))).toBe("1");
  // Counters remember only the first 255 rules.
  for (const key of ["100:a", "900:a"]) {
    expect([5, -6, -5].map((delta) => bench.run(add(key, delta)))).toEqual(["5", "OUT_OF_BOUNDS", "0"]);
  }
});

test("a counter that gets the place of a deleted one gets its own rule", () => {
  const bench = benchWith({ a: { minimum: 0 }, b: { minimum: -9 } });
  for (let times = 0; times < 50; times++) {
    const [from, to] = times % 2 === 0 ? ["a", "b"] : ["b", "a"];
    expect(bench.run(add(`${from}${times}`, -1))).toBe(from === "a" ? "OUT_OF_BOUNDS" : "-1");
    bench.run(set(`${from}${times}`, "1"));
    bench.run(remove(`${from}${times}`));
    expect(bench.run(add(`${to}${times}`, -1))).toBe(to === "a" ? "OUT_OF_BOUNDS" : "-1");
  }
});

test("a counter that has looked up its rule follows the next list", () => {
  const bench = benchWith({ a: { minimum: -9 }, b: { minimum: 0 } });
  expect([bench.run(add("b1", 1)), bench.run(add("b1", -2))]).toEqual(["1", "OUT_OF_BOUNDS"]);
  bench.run(adopt(2, { b: { minimum: -1 }, c: { minimum: 0 } }));
  expect([bench.run(add("b1", -2)), bench.run(add("b1", -1))]).toEqual(["-1", "OUT_OF_BOUNDS"]);
});

test("the image of a key, on which a script over shards runs, has the key's own rule", () => {
  const bench = new Bench();
  bench.run(set("a", "5"));
  const hasEntries = (count: number): boolean =>
    bench.machine.search({
      scan: (state) => imageOf(state, { database: 0, key: bytes("a") }).entries.length === count,
    });
  expect(hasEntries(1)).toBe(true);
  bench.run(bound("a", 0));
  expect(hasEntries(2)).toBe(true);
});

test("the longest prefix of a key is found among any others", () => {
  const word = fc.string({ unit: fc.constantFrom("a", "b", "\u00ff"), maxLength: 5 });
  fc.assert(
    fc.property(fc.uniqueArray(word, { maxLength: 12 }), word, (prefixes, key) => {
      const latin = (text: string): Uint8Array => Uint8Array.from(text, (character) => character.charCodeAt(0));
      const rules: Rule[] = prefixes.map((prefix, minimum) => ({ database: 3, prefix: latin(prefix), minimum }));
      const longest = prefixes.filter((prefix) => key.startsWith(prefix)).toSorted((a, b) => b.length - a.length)[0];
      const expected = longest === undefined ? null : prefixes.indexOf(longest);
      expect(new RuleSet({ version: 1, rules }).ruleFor(3, latin(key)).minimum).toBe(expected);
    }),
    { numRuns: 500 },
  );
});

test("the search counts who would be outside because of the change, and names a few", () => {
  const bench = new Bench();
  for (let number = 0; number < 20; number++) bench.run(set(`stock:${number}`, String(number - 10)));
  bench.run(set("stock:text", "text"));
  bench.run(set("other", "-1"));
  bench.run(bound("stock:0", -10));
  const search = (present: Rules, next: Rules): readonly [number, number] => {
    const found = new BreachSearch(0, listOf(1, present), listOf(2, next));
    while (bench.machine.search(found));
    return [found.count, found.examples.length];
  };
  expect(search({}, { "stock:": { minimum: 0 } })).toEqual([10, 5]);
  expect(search({ "stock:": { minimum: 0 } }, { "stock:": { minimum: 0, maximum: 8 } })).toEqual([2, 2]);
  expect(search({ "stock:": { minimum: 0 } }, {})).toEqual([0, 0]);
});

test("the search also counts who would leave the bounds when open holds are settled", () => {
  const bench = new Bench();
  bench.run(set("a", "5"));
  const hold = (id: string, delta: number): Operation => ({
    ...{ type: "hold", database: 0, key: bytes(id), lifetimeMs: 100, owner: null, upTo: false, spread: null },
    amounts: [{ key: bytes("a"), delta }],
  });
  expect([bench.run(hold("h1", -3)), bench.run(hold("h2", 4))]).toEqual([["-3"], ["4"]]);
  const count = (next: RuleProperties): number => {
    const found = new BreachSearch(0, listOf(1, {}), listOf(2, { a: next }));
    while (bench.machine.search(found));
    return found.count;
  };
  const rules = [{ minimum: 2 }, { minimum: 3 }, { maximum: 9 }, { maximum: 8 }, { onlyUp: true }];
  expect(rules.map(count)).toEqual([0, 1, 0, 1, 1]);
  bench.run({ type: "release", database: 0, key: bytes("h1"), parts: 0 });
  expect(rules.map(count)).toEqual([0, 0, 0, 1, 0]);
});

test("rules are in snapshots, and in the state hash", () => {
  const bench = benchWith({ a: { minimum: 0 } });
  const copy = new CounterMachine();
  for (const { key, value } of bench.machine.snapshot()) copy.loadEntry(key, value);
  copy.finishLoad("snapshot");
  expect(copy.rules.list).toEqual(bench.machine.rules.list);
  expect(copy.stateHash()).toBe(bench.machine.stateHash());
  const before = bench.machine.stateHash();
  bench.run(adopt(2, { a: { minimum: 1 } }));
  expect(bench.machine.stateHash()).not.toBe(before);
});

describe("ONLYUP", () => {
  const rules = { "invoice:": { onlyUp: true } };

  test("lets a counter only grow, whether it exists or not", () => {
    const bench = benchWith(rules);
    expect([add("invoice:1", 5), add("invoice:1", -1), add("invoice:2", -1)].map((one) => bench.run(one))).toEqual([
      "5",
      "ONLY_UP",
      "ONLY_UP",
    ]);
    const refused: readonly Operation[] = [
      set("invoice:1", "9"),
      set("invoice:2", "9"),
      remove("invoice:1"),
      rename("invoice:1", "x"),
      rename("x", "invoice:1"),
      { type: "getAndDelete", database: 0, key: bytes("invoice:1") },
      { type: "compareAndSet", database: 0, key: bytes("invoice:1"), expected: { type: "value", value: 5 }, value: 6 },
      {
        type: "expire",
        database: 0,
        key: bytes("invoice:1"),
        expiry: { type: "in", ms: 5 },
        conditions: { ifNone: false, ifSome: false, ifLater: false, ifEarlier: false },
      },
    ];
    for (const operation of refused)
      expect([operation.type, bench.run(operation)]).toEqual([operation.type, "ONLY_UP"]);
    expect(bench.get("invoice:1")).toBe("5");
  });

  test("a counter that expires breaks it, until the expiry is gone", () => {
    const bench = new Bench();
    bench.run(set("invoice:1", "5", 100));
    const count = (): number => {
      const search = new BreachSearch(0, listOf(1, {}), listOf(2, rules));
      while (bench.machine.search(search));
      return search.count;
    };
    expect(count()).toBe(1);
    bench.run({ type: "persist", database: 0, key: bytes("invoice:1") });
    expect(count()).toBe(0);
  });
});

describe("retention of idempotency keys", () => {
  const once = (id: string, operation: Operation, bornAtMs: number | null = null): Command => ({
    type: "once",
    id: bytes(id),
    retentionMs: 1_000,
    bornAtMs,
    forgetsRefusals: true,
    command: operation,
  });

  test("is that of the rule, for replies and for refusals", () => {
    const bench = benchWith({ pay: { retentionMs: 5_000, refusalRetentionMs: 10, minimum: 0 } });
    expect([bench.run(once("a", add("pay", 1))), bench.run(once("b", add("pay", -2)))]).toEqual(["1", "OUT_OF_BOUNDS"]);
    bench.tick(10);
    bench.run(add("pay", 4));
    expect(bench.run(once("b", add("pay", -2)))).toBe("3");
    bench.tick(4_989);
    expect(bench.run(once("a", add("pay", 1)))).toBe("1");
    bench.tick(1);
    expect(bench.run(once("a", add("pay", 1)))).toBe("4");
  });

  test("a longer one does not bring back requests that were forgotten under a shorter one", () => {
    const bench = new Bench();
    const request = once("a", add("pay", 1), bench.timeMs);
    expect(bench.run(request)).toBe("1");
    bench.tick(1_500);
    expect(bench.run(request)).toBe("IDEMPOTENCY_EXPIRED");
    bench.run(adopt(1, { pay: { retentionMs: 60_000 } }));
    expect(bench.run(request)).toBe("IDEMPOTENCY_EXPIRED");
    const copy = new CounterMachine();
    for (const { key, value } of bench.machine.snapshot()) copy.loadEntry(key, value);
    copy.finishLoad();
    expect(copy.stateHash()).toBe(bench.machine.stateHash());
  });
});

test("OVERDRAFT: what was used is booked past the bound, and only by settling a hold", () => {
  const hold = { database: 0, key: bytes("job") } as const;
  const settle = (delta: number): Operation => ({
    type: "settle",
    ...hold,
    amounts: [{ key: bytes("credit"), delta }],
    counters: [],
    indexes: [],
    parts: 0,
  });
  for (const overdraft of [false, true]) {
    const bench = benchWith({ credit: { minimum: 0, overdraft } });
    bench.run(set("credit", "10"));
    const amounts = [{ key: bytes("credit"), delta: -8 }];
    bench.run({ type: "hold", ...hold, lifetimeMs: 100, owner: null, upTo: false, amounts, spread: null });
    expect(bench.run(add("credit", -3))).toBe("OUT_OF_BOUNDS");
    expect(bench.run(settle(-13))).toEqual(overdraft ? ["SETTLED", "-3"] : "OUT_OF_BOUNDS");
    expect(bench.run(add("credit", -3))).toBe("OUT_OF_BOUNDS");
  }
});
