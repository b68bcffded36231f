/**
 * All scripts and patterns of a request share one budget of steps, the same on every replica
 * (docs/design/state-machine.md#step-budget).
 */
import { keySlot } from "@quipu/routing";
import type { OutcomeValue } from "@quipu/tables/common/outcome";
import { describe, expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Operation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { scriptOf } from "../src/testing/scripts.ts";
import { bytesOf, textOf } from "../src/testing/text.ts";
import { Feed } from "./support/harness.ts";

const on = (name: string): { readonly database: 0; readonly key: Uint8Array } => ({ database: 0, key: bytesOf(name) });
const script = (text: string): Operation => ({ type: "runScript", ...scriptOf(text, ["k"]) });
const times = <Item>(count: number, item: Item): Item[] => Array.from({ length: count }, () => item);
const refused = { type: "error", code: "TOO_MANY_STEPS" };

function transaction(operations: readonly Operation[], atomicity: "each" | "all" = "each"): Command {
  return { type: "transaction", watches: [], conditions: [], atomicity, operations };
}

function itemsOf(outcome: OutcomeValue | undefined): readonly OutcomeValue[] {
  return outcome?.type === "array" ? outcome.items : [];
}

const feedOf = (requestStepsMax: number): Feed => new Feed(new CounterMachine({ requestStepsMax }));

describe("a request", () => {
  /** Takes about 4,000 steps. */
  const counting = script("redis.call('INCR', KEYS[1]) for i = 1, 3000 do end");

  test("shares its steps among its scripts; a refused one changes nothing", () => {
    const feed = feedOf(10_000);
    const operations = [...times(4, counting), { type: "add", ...on("k"), delta: 10 } as const];
    const [ofMulti] = feed.apply([transaction(operations)], 1);
    expect(itemsOf(ofMulti).slice(2)).toEqual([refused, refused, { type: "integer", value: 12 }]);
    expect(feed.apply([transaction(operations, "all")], 2)).toEqual([refused]);
    expect(feed.machine.read({ type: "get", ...on("k") })).toEqual({ type: "integer", value: 12 });
  });

  test("gains no steps from a command that would copy a key to 2 GiB", () => {
    const fields = "local fields = {} for i = 1, 2048 do fields[i] = 'f' end";
    const copying = script(`${fields} redis.pcall('HMGET', string.rep('a', 2^20), unpack(fields)) return 1`);
    expect(feedOf(1_000_000).apply([copying], 1)).toEqual([refused]);
  });

  test("has all steps, whatever else is in its record", () => {
    expect(feedOf(10_000).apply(times(10, counting), 1)).not.toContainEqual(refused);
  });

  test("takes the same steps whether or not this replica has compiled its scripts before", () => {
    const texts = Array.from({ length: 20 }, (_, index) => `return ${index} --${"x".repeat(1_000)}`);
    const [warm, cold] = [feedOf(10_000), feedOf(10_000)];
    for (const text of texts) warm.machine.read({ type: "readScript", ...scriptOf(text) });
    const [outcome] = cold.apply([transaction(texts.map(script))], 1);
    expect(itemsOf(outcome).at(-1)).toEqual(refused);
    expect(warm.apply([transaction(texts.map(script))], 1)).toEqual([outcome]);
    // One text is compiled once.
    const again = times(20, script(texts[0] as string));
    expect(itemsOf(cold.apply([transaction(again)], 2)[0])).not.toContainEqual(refused);
  });
});

describe("steps follow the work", () => {
  const locals = Array.from({ length: 150 }, (_, index) => `v${index}`).join(",");
  test.each([
    "local function f(...) for i = 1, 100 do local a, b = 1, ... end end f(('x'):rep(7999):byte(1, -1))",
    `for i = 1, 1000 do local ${locals} end`,
    "for i = 1, 4000 do local x = 1.1 ^ i end",
    "for i = 1, 3000 do local x = 1e15 .. '' end",
    "for i = 1, 300 do redis.pcall('none') end",
    "local t = {} for i = 1, 98 do t = setmetatable({}, {__index = t}) end for i = 1, 1000 do local x = t.k end",
    "local t, s = {}, ('a'):rep(17000) for i = 10, 40 do t[s .. i] = 1 end",
    "local set = '[' .. ('b'):rep(9000) .. ']' return ('a'):rep(100):find('.-' .. set .. 'c')",
    "local t = {} for i = 1, 15 do t = {t, t} end return t",
    "return ('%q'):format(('\\n'):rep(1e5))",
  ])("%s", (source) => {
    expect(feedOf(100_000).apply([script(source)], 1)).toEqual([refused]);
  });

  const pattern = bytesOf(`*${"a".repeat(200)}b`);
  const name = "a".repeat(255);
  test.each<Operation>([
    { type: "keys", database: 0, pattern },
    { type: "scan", database: 0, cursor: 0, count: 10, pattern },
    { type: "scanFields", ...on("k"), cursor: 0, count: 10, pattern, withValues: true },
    { type: "locksList", database: 0, pattern, owner: null, count: 10 },
    { type: "holdsList", database: 0, counter: null, owner: null, olderThanMs: 0, count: 10 },
    { type: "fields", ...on("k"), what: "all" },
    { type: "addDecimal", ...on("d"), increment: bytesOf("1e4000") },
    { type: "append", ...on("long"), value: bytesOf("") },
    { type: "flush", database: 1 },
    { type: "measure", ...on("k") },
    { type: "randomKey", database: 0, choice: 0 },
  ])("$type is done alone, but not 500 times in one request", (operation) => {
    const feed = feedOf(100_000);
    feed.apply(
      [
        { type: "add", ...on(name), delta: 1 },
        { type: "append", ...on("long"), value: new Uint8Array(200_000) },
        { type: "lock", ...on(name), leaseMs: 999, waitMs: 0, permits: 1, delayMs: 0, owner: null },
        script(`for i = 1, 100 do redis.call('HSET', KEYS[1], i == 1 and '${name}' or i, 1) end`),
      ],
      1,
    );
    const outcomes = itemsOf(feed.apply([transaction(times(500, operation))], 2)[0]);
    expect(outcomes[0]?.type).not.toBe("error");
    expect(outcomes.at(-1)).toEqual(refused);
  });

  test("a pattern that takes seconds on one key is refused, in a read too", () => {
    const feed = new Feed();
    feed.apply([{ type: "add", ...on("a".repeat(60_000)), delta: 1 }], 1);
    const slow = bytesOf(`*${"a".repeat(30_000)}b`);
    expect(feed.machine.read({ type: "keys", database: 0, pattern: slow })).toEqual(refused);
    expect(itemsOf(feed.machine.read({ type: "keys", database: 0, pattern: bytesOf("*a") }))).toHaveLength(1);
  });

  test("RANDOMKEY pays for the keys that it copies", () => {
    const feed = feedOf(100_000);
    const key = "a".repeat(60_000);
    feed.apply([{ type: "add", ...on(key), delta: 1 }], 1);
    const random = { type: "randomKey", database: 0, choice: keySlot(bytesOf(key)) } as const;
    const outcomes = itemsOf(feed.apply([transaction(times(100, random))], 2)[0]);
    expect([outcomes[0]?.type, outcomes.at(-1)]).toEqual(["bytes", refused]);
  });

  test("a script pays for the key of a hash with each field", () => {
    const source = "local t = {} for i = 1, 100 do t[i] = 'f' end return redis.call('HDEL', KEYS[1], unpack(t))";
    const run = (key: string): Operation => ({ type: "runScript", ...scriptOf(source, [key]) });
    const [short, long] = feedOf(100_000).apply([run("k"), run("k".repeat(10_000))], 1);
    expect([short?.type, long]).toEqual(["bytes", refused]);
  });

  test("HVALS pays for the names by which it sorts", () => {
    const feed = feedOf(100_000);
    feed.apply([script("for i = 1, 5 do redis.call('HSET', KEYS[1], ('f'):rep(50000) .. i, 1) end")], 1);
    const values = { type: "fields", ...on("k"), what: "values" } as const;
    const outcomes = itemsOf(feed.apply([transaction(times(100, values))], 2)[0]);
    expect([itemsOf(outcomes[0]).length, outcomes.at(-1)]).toEqual([5, refused]);
  });

  test("a star at the end of a pattern takes no steps for the rest of a key", () => {
    const feed = feedOf(13_000);
    const add = (index: number): Operation => ({ type: "add", ...on(`user:${index}`.padEnd(30, "x")), delta: 1 });
    feed.apply(
      Array.from({ length: 1_000 }, (_, index) => add(index)),
      1,
    );
    expect(itemsOf(feed.machine.read({ type: "keys", database: 0, pattern: bytesOf("user:*") }))).toHaveLength(1_000);
  });

  test.each<Operation>([
    { type: "extend", ...on("h"), lifetimeMs: 9_999 },
    { type: "release", ...on("h"), parts: 0 },
    { type: "settle", ...on("h"), amounts: null, counters: [], indexes: [], parts: 0 },
  ])("$type pays for a large hold, and not for a small one", (operation) => {
    const outcomeWith = (keyBytes: number): OutcomeValue | undefined => {
      const amounts = [{ key: new Uint8Array(keyBytes), delta: -1 }];
      const hold: Operation = {
        type: "hold",
        ...on("h"),
        lifetimeMs: 999,
        owner: null,
        upTo: false,
        amounts,
        spread: null,
      };
      return feedOf(1).apply([hold, operation], 1)[1];
    };
    expect(outcomeWith(100)?.type).not.toBe("error");
    expect(outcomeWith(10_000)).toEqual(refused);
  });

  test("usual decimals take none", () => {
    const add = { type: "addDecimal", ...on("d"), increment: bytesOf("123456.789e-3") } as const;
    expect(itemsOf(feedOf(1).apply([transaction(times(5, add))], 1)[0])).not.toContainEqual(refused);
  });

  test("Q.HOLDS finds the holds of a counter behind thousands that look alike", () => {
    const feed = new Feed();
    // With this many counters, the summary of a hold matches every counter.
    const others = Array.from({ length: 40 }, (_, index) => `other:${index}`);
    const hold = (id: string, keys: readonly string[]): Operation => {
      const amounts = keys.map((key) => ({ key: bytesOf(key), delta: -1 }));
      return { type: "hold", ...on(id), lifetimeMs: 999, owner: null, upTo: false, amounts, spread: null };
    };
    feed.apply(
      Array.from({ length: 1_100 }, (_, index) => hold(`${index}`, others)),
      1,
    );
    feed.apply([hold("young", ["wanted"])], 2);
    const list = { type: "holdsList", database: 0, owner: null, olderThanMs: 0, count: 1 } as const;
    const [found] = itemsOf(feed.machine.read({ ...list, counter: bytesOf("wanted") }));
    expect(itemsOf(found)[0]).toEqual({ type: "bytes", value: bytesOf("young") });
  });
});

test("time goes on in a script that only reads, while nothing is written", () => {
  const feed = new Feed();
  feed.apply([script("redis.call('SET', KEYS[1], 1, 'PX', 100000)")], 1_000);
  feed.machine.setClock(() => 5_000);
  const text = "return redis.call('PTTL', KEYS[1]) .. ' ' .. redis.call('TIME')[1]";
  const outcome = feed.machine.read({ type: "readScript", ...scriptOf(text, ["k"]) });
  expect(outcome.type === "bytes" && textOf(outcome.value)).toBe("$7\r\n96000 5\r\n");
});
