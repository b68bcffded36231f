/** A command costs what it works on: not the history of its key, nor what other customers have. */
import { keySlot } from "@quipu/routing";
import { ByteReader } from "@quipu/core";
import { ByteTable } from "@quipu/tables/storage/byte-table";
import { KeyIntents } from "@quipu/tables/storage/intents";
import { SlotLists } from "@quipu/tables/storage/slot-lists";
import { describe, expect, test, vi } from "vitest";
import { allWindows } from "../src/access/window-history.ts";
import type { Operation } from "../src/operations/operations.ts";
import { scriptOf } from "../src/testing/scripts.ts";
import { type Bench, bytes, type Plain } from "./bench.ts";
import { erase, newPeriod, setPeriod, windowsOf, withUsage } from "./support/book-bench.ts";
import { periodOf } from "./support/book-operations.ts";
import { grant, hold, partOf, release, settle, windowRule } from "./support/hold-commands.ts";
import { add, finish, prepare, set, ShardBench } from "./transactions/shard-bench.ts";

/** Returns the steps of a command, and the number of integers that were decoded for it. */
function costOf(bench: Bench, operation: Operation): { steps: number; decoded: number } {
  const { budget } = bench.machine["state"];
  using decode = vi.spyOn(ByteReader.prototype, "varint");
  expect(String(bench.run(operation))).not.toMatch(/^[A-Z_]+$/);
  return { steps: budget.stepsMax - budget.left, decoded: decode.mock.calls.length };
}

/** Returns a bench on which `u` has closed `count` windows, and then one with two holds. */
function withHistory(count: number, level?: number): ShardBench {
  const bench = new ShardBench();
  bench.level = level ?? bench.level;
  bench.run(windowRule("u", 1_000, { keep: 400 }));
  bench.timeMs += 1_000 * (300 - count);
  for (let window = 0; window < count; window++) {
    bench.run(add("u", 5));
    bench.timeMs += 1_000;
  }
  for (const id of ["a", "b"]) bench.run(hold(id, 9_000, { u: 10 }));
  bench.tick(1_000);
  return bench;
}

test("ending a hold in a closed window costs the same with any number of kept windows", () => {
  const [short, long] = [withHistory(1), withHistory(300)];
  for (const operation of [partOf("a", { u: 3 }), settle("a"), release("b")]) {
    const [expected, actual] = [costOf(short, operation), costOf(long, operation)];
    expect(actual.decoded).toBe(expected.decoded);
    expect(actual.steps).toBeLessThanOrEqual(expected.steps + 1);
  }
  for (const bench of [long.restored(), long]) {
    expect(windowsOf(bench, "u").at(-1)).toBe("301000-302000 10 final");
    bench.tick(1_000);
    expect(windowsOf(bench, "u").at(-1)).toBe("301000-302000 10 final");
    expect(bench.machine["state"].counters.size).toBe(1);
  }
});

test("a window that has closed at feature level 2 gets the settlements of both levels", () => {
  const bench = withHistory(300, 2);
  expect(costOf(bench, partOf("a", { u: 3 })).steps).toBeGreaterThan(1_000);
  expect(bench.machine["state"].counters.size).toBe(1);
  bench.level = 3;
  bench.run(settle("a"));
  expect(costOf(bench, settle("b")).steps).toBeLessThan(20);
  expect(windowsOf(bench, "u").at(-1)).toBe("301000-302000 20 final");
});

test("a hold that a transaction settles across the end of a period has ended in the later one", () => {
  const [direct, prepared] = [withUsage(), withUsage()];
  for (const bench of [direct, prepared]) {
    bench.run(hold("job", 9_000, { u: 10 }));
    bench.tick(1_999);
  }
  prepared.step(prepare(1, [settle("job", ["u"])]));
  for (const bench of [direct, prepared]) bench.tick(2);
  prepared.step(finish(1, true));
  direct.run(settle("job"));
  for (const bench of [direct, prepared]) bench.tick(1);
  for (let period = 0; period < 4; period++) {
    expect(windowsOf(prepared, "u")).toEqual(windowsOf(direct, "u"));
    for (const bench of [direct, prepared]) bench.tick(1_000);
  }
});

let number = 0;
while (keySlot(bytes(`{${number}}`)) !== keySlot(bytes("{a}"))) number++;

test.each([
  ["another customer in its slot", (at: number) => `u{${number}}:${at}`],
  ["its hash tag under another prefix", (at: number) => `seen:${at}:{a}`],
])("the commands on a customer do not depend on the keys of %s", (_, keyOf) => {
  const costs = [600, 9_000].map((count) => {
    const bench = withUsage({}, { requestStepsMax: 20_000 });
    for (let at = 0; at < count; at++) bench.builder.command(add(keyOf(at), 1));
    bench.run(add("u{a}", 1));
    const read = { type: "customer", database: 0, key: bytes("u{a}"), range: allWindows } as const;
    const steps = [read, setPeriod("u{a}", periodOf(1_000, 300)), newPeriod("u{a}", "paid"), erase("u{a}")].map(
      (operation) => costOf(bench, operation).steps,
    );
    expect([windowsOf(bench, "u{a}"), bench.machine.statistics.keys]).toEqual([[], count]);
    return steps;
  });
  expect(costs[1]).toEqual(costs[0]);
});

test.each([
  ["another customer in its slot", (at: number) => `u{${number}}:${at}`],
  ["its hash tag under another prefix", (at: number) => `seen:${at}:{a}`],
])("erasing in pages does not walk the keys of %s", (_, keyOf) => {
  const [few, many] = [600, 20_000].map((count) => {
    const bench = new ShardBench();
    for (let at = 0; at < count; at++) bench.builder.command(add(keyOf(at), 1));
    for (let at = 0; at < 30; at++) bench.builder.command(add(`u{a}${at}`, 1));
    bench.applyAll();
    using collect = vi.spyOn(SlotLists.prototype, "collect");
    const steps: number[] = [];
    let reply: Plain = ["0", "0"];
    while (Array.isArray(reply)) {
      const step = { cursor: Number(reply[0]), erased: Number(reply[1]), count: 10 };
      reply = bench.run({ type: "erase", database: 0, key: bytes("u{a}"), step });
      steps.push(bench.machine["state"].budget.left);
    }
    expect([reply, steps.length, bench.machine.statistics.keys]).toEqual(["30", 6, count]);
    // The larger slot has over 300 lists, and a leaf of the index has as many keys as 8 of them.
    expect(collect.mock.calls.length).toBeLessThan(10 * steps.length);
    return steps;
  });
  expect(many).toEqual(few);
});

test("the holds in a closed window are named without a look at the holds of others", () => {
  const read = { type: "customer", database: 0, key: bytes("u{a}"), range: allWindows } as const;
  const [alone, crowded] = [0, 600].map((count) => {
    const bench = withUsage();
    // Together they are more than a read decodes.
    const others = Object.fromEntries(Array.from({ length: 40 }, (_, at) => [`${"x".repeat(100)}{b}${at}`, 1]));
    for (let at = 0; at < count; at++) bench.run(hold(`other${at}`, 9_000, others));
    for (const id of ["a", "b", "c"]) bench.run(hold(id, 9_000, { "u{a}": 10 }));
    bench.tick(1_000);
    for (const each of [partOf("a", { "u{a}": 3 }), release("b"), hold("later", 9_000, { "u{a}": 1 })]) bench.run(each);
    for (const each of [bench, bench.restored()])
      expect(windowsOf(each, "u{a}")).toEqual(["1000-2000 3 closed a c", "2000-3000 0 open"]);
    using visit = vi.spyOn(bench.machine["state"].holds, "isOpen");
    return { ...costOf(bench, read), visited: visit.mock.calls.length };
  });
  expect(crowded).toEqual(alone);
});

test("a customer is erased however much another one in its slot holds", () => {
  const bench = withUsage({}, { requestStepsMax: 10_000 });
  for (let at = 0; at < 600; at++) bench.builder.command(hold(`job${at}`, 9_000, { [`x{${number}}:${at}`]: 1 }));
  bench.run(add("u{a}", 1));
  expect(bench.run(erase("u{a}"))).toBe("1");
});

describe.each([
  ["another customer in its slot", (at: number) => `u{${number}}:${at}`],
  ["its hash tag under another prefix", (at: number) => `seen:${at}:{a}`],
])("beside %s", (_, keyOf) => {
  const others = Array.from({ length: 600 }, (_, at) => keyOf(at));

  test.each(["missing", "gone"])("erasing does not list the holds on its %s counters", (kind) => {
    const bench = new ShardBench();
    for (const [at, key] of [...others, "u{a}:held"].entries()) {
      if (kind === "gone") bench.builder.command(set(key, "5", 10));
      bench.builder.command(hold(`job${at}`, 9_000, { [key]: 1 }));
    }
    bench.applyAll();
    for (let record = 0; record < 4; record++) bench.tick(10);
    // The first search builds the index.
    expect(bench.run(erase("u{a}"))).toBe("HELD");
    bench.run(release("job600"));
    using read = vi.spyOn(ByteTable.prototype, "key");
    expect(costOf(bench, erase("u{a}")).steps).toBeGreaterThan(20 * others.length);
    expect(read.mock.calls.length).toBeLessThan(10);
  });

  test("the commands on a customer do not list the intents of its transactions", () => {
    const bench = withUsage();
    bench.run(add("u{a}", 1));
    bench.step(
      prepare(
        1,
        others.map((key) => add(key, 1)),
      ),
    );
    using visit = vi.spyOn(KeyIntents.prototype, "isOwned", "get");
    for (const operation of [setPeriod("u{a}", periodOf(1_000, 300)), newPeriod("u{a}", "paid"), erase("u{a}")])
      expect(costOf(bench, operation).steps).toBeGreaterThan(3 * others.length);
    expect(visit.mock.calls.length).toBeLessThan(10);
  });
});

test("a rollback brings back grants without decoding them", () => {
  const bench = new ShardBench();
  for (let at = 0; at < 100; at++) bench.run(grant("c", `g${at}`, 1, 2_000 + at));
  const failing = scriptOf("redis.call('DEL', KEYS[1]) error()", ["c"]);
  expect(costOf(bench, { type: "runScript", ...failing }).decoded).toBeLessThan(100);
  bench.tick(1_049);
  expect(bench.get("c")).toBe("50");
});

test("a text is refused for grants that have not started without decoding them, also after a rollback", () => {
  const bench = new ShardBench();
  for (let at = 0; at < 100; at++) bench.run(grant("c", `g${at}`, 1, null, 2_000));
  bench.run({ type: "runScript", ...scriptOf("redis.call('DEL', KEYS[1]) error()", ["c"]) });
  using decode = vi.spyOn(ByteReader.prototype, "varint");
  expect(bench.run(set("c", "text"))).toBe("NOT_AN_INTEGER");
  expect(decode.mock.calls.length).toBeLessThan(100);
});

test.each([
  [2, 0, 1_000],
  [3, 2_500, 7_000],
])("at feature level %i, the most grants and the largest hold cost %i to %i steps", (level, least, most) => {
  const bench = Object.assign(new ShardBench(), { level });
  for (let at = 0; at < 199; at++) bench.run(grant("c", `payment-${at}`, 1_000_000, 2_000_000));
  bench.run(hold("job", 9_000, Object.fromEntries(Array.from({ length: 128 }, (_, at) => [`use:{acme}:${at}`, 1]))));
  for (const operation of [grant("c", "last", 1, null), settle("job")]) {
    const { steps } = costOf(bench, operation);
    expect(steps > least && steps < most, `${steps} steps`).toBe(true);
  }
});
