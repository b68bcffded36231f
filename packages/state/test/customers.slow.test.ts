/** One period for all keys of a customer, new periods, and erasing. */
import { Budget } from "@quipu/core";
import fc from "fast-check";
import { describe, expect, test, vi } from "vitest";
import { allWindows } from "../src/access/window-history.ts";
import type { Operation } from "../src/operations/operations.ts";
import { Bench, bytes, type Plain } from "./bench.ts";
import { erase, newPeriod, setPeriod, windowsOf, withUsage } from "./support/book-bench.ts";
import { periodOf } from "./support/book-operations.ts";
import { grant, hold, partOf, release, settleWith, windowRule } from "./support/hold-commands.ts";
import { add, bound, finish, prepare, set, ShardBench } from "./transactions/shard-bench.ts";

function keysOf(bench: Bench, customer: string): readonly string[] {
  const found = bench.read({ type: "customer", database: 0, key: bytes(customer), range: allWindows });
  return ((found as Plain[]).at(-1) as string[][]).map(([key]) => key as string);
}

describe("a period", () => {
  test("holds for all keys of the customer, also new ones, and for no others", () => {
    const first = withUsage();
    expect(first.run(setPeriod("u:{a}", periodOf(1_000, 300)))).toEqual(["1", "300", "1300"]);
    for (const bench of [first.restored(), first]) {
      const keys = ["u:{a}", "u:{a}:team", "u:model:{a}", "u:{b}", "user:{a}"];
      for (const key of keys) bench.run(add(key, 1));
      const [own, usual] = ["300-1300 1 open", "1000-2000 1 open"];
      expect(keys.flatMap((key) => windowsOf(bench, key))).toEqual([own, own, own, usual, usual]);
      expect(bench.run(setPeriod("u:{a}", periodOf(1_000, 300)))).toEqual(["0", "300", "1300"]);
    }
  });

  test.each([
    ["a window that is no longer kept", 9_300, ["1", "10200", "11200"]],
    ["a window that is still kept", 2_300, ["1", "3000", "4200"]],
  ])("does not depend on whether %s has been removed yet", (_, afterMs, expected) => {
    for (const isRemoved of [true, false]) {
      // A counter that is older than its rule ends only when a command enters its window.
      const bench = new ShardBench();
      bench.run(add("u{a}", 1));
      bench.run(windowRule("u", 1_000, { keep: 2 }));
      bench.tick(afterMs);
      if (isRemoved) {
        bench.run({ type: "enterWindows", database: 0, keys: [bytes("u{a}")] });
        bench.tick(1);
      }
      expect(bench.run(setPeriod("u{a}", periodOf(1_000, 200)))).toEqual(expected);
    }
  });

  test.each([
    ["a new customer", { anchorMs: 700, earlier: 0, level: 3 }, "3700"],
    ["a known customer who subscribes", { anchorMs: 2_700, earlier: 5, level: 3 }, "3700"],
    ["a known customer whose billing day moves", { anchorMs: 700, earlier: 5, level: 3 }, "3000"],
    ["feature level 2", { anchorMs: 700, earlier: 0, level: 2 }, "3000"],
  ])("that comes just after a call ends when it should for %s", (_, { anchorMs, earlier, level }, endMs) => {
    const bench = Object.assign(new ShardBench(), { level });
    bench.run(windowRule("u", 1_000, { keep: 2 }));
    bench.run(add("u{a}", earlier));
    bench.tick(1_700);
    bench.run(add("u{a}", 1));
    bench.tick(3);
    expect(bench.run(setPeriod("u{a}", periodOf(1_000, anchorMs)))).toEqual(["1", "2000", endMs]);
    expect(windowsOf(bench, "u{a}").at(-1)).toBe(`2000-${endMs} 1 open`);
  });

  test.each([
    ["{a}", 3, null],
    ["u{a}", 3, null],
    ["{a}", 2, "1"],
  ])("of %s at feature level %i leaves a rate limit at %s after its own window", (name, level, expected) => {
    const first = Object.assign(new ShardBench(), { level });
    const [usage, rate] = [windowRule("u", 1_000, { keep: 2 }), windowRule("u:rate", 100, {})];
    first.run({ ...usage, list: { version: 1, rules: [...usage.list.rules, ...rate.list.rules] } });
    first.run({ type: "settleWindows", database: null, version: 1 });
    first.run(add("u:rate{a}:old", 1));
    first.run(setPeriod(name, periodOf(1_000, 900)));
    for (const bench of [first.restored(), first]) {
      for (const key of ["u{a}", "u:rate{a}"]) bench.run(add(key, 1));
      bench.tick(100);
      expect([bench.get("u:rate{a}:old"), bench.get("u:rate{a}")]).toEqual([expected, expected]);
      expect(windowsOf(bench, "u{a}")[0]).toMatch(/-1900 1 open/);
    }
  });

  test("stays in force when the rule of the customer's prefix becomes much shorter", () => {
    const bench = withUsage();
    bench.run(setPeriod("u{a}", periodOf(1_000, 900)));
    bench.run(windowRule("u", 100, { keep: 2 }, 2));
    bench.run(add("u{a}", 1));
    expect(windowsOf(bench, "u{a}")).toEqual(["900-1900 1 open"]);
  });

  test("needs a rule with windows", () => {
    expect(withUsage().run(setPeriod("credit:{a}", periodOf(1_000)))).toBe("INVALID_ARGUMENT");
  });

  test("can be changed any number of times, and neither gives a limit twice nor skips a reset", () => {
    const change = fc.record({ afterMs: fc.nat(400), anchorMs: fc.nat(999) });
    fc.assert(
      fc.property(fc.array(change, { minLength: 20, maxLength: 20 }), (changes) => {
        const bench = withUsage({ keep: 50 });
        bench.run(add("u{a}", 100));
        for (const { afterMs, anchorMs } of changes) {
          bench.tick(afterMs);
          bench.run(add("u{a}", 100));
          const endOf = (): number => Number(windowsOf(bench, "u{a}").at(-1)?.split(/[- ]/)[1]);
          const beforeMs = endOf();
          bench.run(setPeriod("u{a}", periodOf(1_000, anchorMs)));
          expect(endOf() - beforeMs).toBeLessThan(1_000);
          bench.run(add("u{a}", 100));
        }
        let lastEndMs = 1_000;
        for (const window of windowsOf(bench, "u{a}")) {
          const [startMs, endMs, used] = window.split(/[- ]/).map(Number) as [number, number, number];
          expect([startMs, used]).toEqual([lastEndMs, 100]);
          expect(endMs - startMs).toBeGreaterThanOrEqual(500);
          expect(endMs - startMs).toBeLessThanOrEqual(1_500);
          lastEndMs = endMs;
        }
      }),
      { numRuns: 50 },
    );
  });

  test("ends although each change postpones it a little", () => {
    const bench = withUsage({ keep: 9 });
    bench.run(add("u{a}", 7));
    bench.tick(500);
    for (let change = 0; change < 5; change++) {
      bench.tick(400);
      bench.run(setPeriod("u{a}", periodOf(1_000, bench.timeMs + 500)));
    }
    expect(windowsOf(bench, "u{a}")).toEqual(["1000-2400 7 final"]);
  });

  test("cannot be shorter than the windows of numbers that may only grow", () => {
    const bench = withUsage({ onlyUp: true });
    bench.run(add("u{a}", 5));
    expect(bench.run(setPeriod("{a}", periodOf(100)))).toBe("ONLY_UP");
    expect(bench.run(setPeriod("{a}", periodOf(1_000, 300)))).toEqual(["1", "1000", "2300"]);
  });
});

describe("a new period", () => {
  test("closes all windows together, once for each id, and leaves holds in the old one", () => {
    const first = withUsage();
    for (const each of [add("u{a}", 90), add("u{a}:team", 4), add("u{b}", 1), hold("job", 9_000, { "u{a}": 10 })])
      first.run(each);
    first.tick(400);
    expect(first.run(newPeriod("u{a}", "upgrade"))).toEqual(["1", "1400", "2400"]);
    for (const bench of [first.restored(), first]) {
      bench.tick(100);
      expect(bench.run(add("u{a}", 100))).toBe("100");
      expect(bench.run(newPeriod("u{a}", "upgrade"))).toEqual(["0", "1400", "2400"]);
      bench.run(settleWith("job", { "u{a}": 8 }));
      expect(["u{a}", "u{a}:team", "u{b}"].map((key) => windowsOf(bench, key))).toEqual([
        ["1000-1400 98 final", "1400-2400 100 open"],
        ["1000-1400 4 final"],
        ["1000-2000 1 open"],
      ]);
    }
  });

  test.each([
    ["another new period", 400, [newPeriod("u{a}", "x")], ["1000-1400 1 final", "1400-1401 2 final"]],
    ["the end of a window", 1_000, [], ["1000-2000 1 final", "2000-2001 2 final"]],
  ])("gives no two windows the same end, in the millisecond of %s", (_, ms, before, windows) => {
    const bench = withUsage();
    bench.run(add("u{a}", 1));
    bench.tick(ms);
    for (const each of [...before, add("u{a}", 2)]) bench.run(each);
    expect(bench.run(newPeriod("u{a}", "y"))).toBe("ABORTED");
    bench.tick(1);
    bench.run(newPeriod("u{a}", "y"));
    // Without use in between, there is no window to close.
    expect((bench.run(newPeriod("u{a}", "z")) as Plain[])[0]).toBe("1");
    expect(windowsOf(bench, "u{a}")).toEqual(windows);
  });

  test("holds at once for more keys than one record closes", () => {
    const bench = withUsage({}, { expiriesPerRecordMax: 1 });
    const keys = Array.from({ length: 600 }, (_, number) => `u{a}${number}`);
    for (const key of keys) bench.builder.command(add(key, 100));
    bench.applyAll();
    bench.tick(400);
    bench.run(newPeriod("u{a}", "x"));
    for (const key of keys) bench.builder.command(add(key, 1));
    expect(new Set(bench.applyAll())).toEqual(new Set(["1"]));
    expect(new Set(keys.map((key) => windowsOf(bench, key).join()))).toEqual(
      new Set(["1000-1400 100 final,1400-2400 1 open"]),
    );
  });

  test("waits for a transaction over shards, which counts for the old one", () => {
    const bench = withUsage();
    bench.step(prepare(1, [add("u{a}", 5)]));
    bench.tick(400);
    bench.run(newPeriod("u{a}", "x"));
    bench.step(finish(1, true));
    bench.tick(1);
    expect(windowsOf(bench, "u{a}")).toEqual(["1000-1400 5 final"]);
  });

  test("comes between the expiry of a key and the rule that keeps it", () => {
    const bench = withUsage({}, { expiriesPerRecordMax: 1 });
    const keys = Array.from({ length: 20 }, (_, number) => `v{a}${number}`);
    for (const key of keys) bench.run(set(key, "5", 500));
    bench.tick(1_000);
    for (const each of [newPeriod("{a}", "x"), windowRule("", 1_000, { keep: 2 }, 2)]) bench.run(each);
    for (const key of keys) expect(bench.run(add(key, 1))).toBe("1");
    // The key had expired before KEEP came.
    expect(windowsOf(bench, "v{a}9")).toEqual(["2000-3000 1 open"]);
  });

  test("leaves the start of a final window as it is when the one before is dropped", () => {
    const bench = new Bench();
    const rules = [windowRule("long", 1_900, { keep: 1 }), windowRule("short", 1_000, { keep: 1 })];
    bench.run({
      type: "adoptRules",
      database: null,
      list: { version: 1, rules: rules.flatMap(({ list }) => list.rules) },
    });
    for (const key of ["long{a}", "short{a}"]) bench.run(add(key, 1));
    bench.tick(1_500);
    for (const each of [add("short{a}", 2), newPeriod("{a}", "x")]) bench.run(each);
    expect(windowsOf(bench, "short{a}")).toEqual(["1000-2000 1 final", "2000-2500 2 final"]);
    bench.tick(1_000);
    expect(windowsOf(bench, "short{a}")).toEqual(["2000-2500 2 final"]);
  });

  test("that waits for transactions gives the same state on a replica that has restarted", () => {
    const first = withUsage();
    for (const [at, key] of ["u{a}:z", "u{a}", "u{a}:m"].entries()) first.step(prepare(9 - at, [set(`x${key}`, "1")]));
    const hashes = [first.restored(), first].map((bench) => {
      expect(bench.run(newPeriod("{a}", "x"))).toBe("waits");
      return bench.machine.stateHash();
    });
    expect(hashes[0]).toBe(hashes[1]);
  });

  test("that waits behind a command on all keys gives the same state on a replica that has restarted", () => {
    const first = withUsage();
    first.step(prepare(1, [set("xu{a}", "1")]));
    first.step(prepare(2, [set("other", "1")]));
    expect(first.run(windowRule("v", 1_000, {}, 2))).toBe("waits");
    // The change of rules keeps its place in the queue of this key, but gets none there after a restart.
    first.step(finish(1, true));
    const hashes = [first.restored(), first].map((bench) => {
      expect(bench.run(newPeriod("{a}", "x"))).toBe("waits");
      return bench.machine.stateHash();
    });
    expect(hashes[0]).toBe(hashes[1]);
  });

  test("that waits ahead of a command on all keys takes the same steps on a replica that has restarted", () => {
    const first = withUsage();
    for (const [at, key] of ["xu{a}", "other", "third"].entries()) first.step(prepare(at + 1, [set(key, "1")]));
    for (const each of [newPeriod("{a}", "x"), windowRule("v", 1_000, {}, 2)]) expect(first.run(each)).toBe("waits");
    first.step(finish(2, true));
    const [ofRestored, ofFirst] = [first.restored(), first].map((bench) => {
      using spend = vi.spyOn(Budget.prototype, "spend");
      bench.step(finish(1, true));
      return spend.mock.calls.flat();
    });
    expect(ofRestored).toEqual(ofFirst);
  });

  test("is refused for a name without a period, if it would miss the one that the customer has", () => {
    const bench = withUsage();
    for (const each of [setPeriod("u{a}", periodOf(1_000, 300)), add("u{a}", 7)]) bench.run(each);
    bench.tick(100);
    expect(bench.run(newPeriod("{a}", "x"))).toBe("INVALID_ARGUMENT");
    bench.run(setPeriod("{a}", periodOf(1_000)));
    expect(bench.run(newPeriod("{a}", "x"))).toEqual(["1", "1100", "2100"]);
    expect(windowsOf(bench, "u{a}")).toEqual(["300-1300 7 open"]);
  });

  test("is refused for numbers that may only grow", () => {
    const bench = withUsage({ onlyUp: true });
    bench.run(add("u{a}", 5));
    expect([bench.run(newPeriod("u{a}", "x")), bench.get("u{a}")]).toEqual(["ONLY_UP", "5"]);
  });
});

test.each([
  ["a period", setPeriod("{a}", periodOf(10_000)), "0-20000 8 open"],
  ["a new period", newPeriod("{a}", "x"), "0-9500 8 final"],
])("%s keeps the start of a long window, although a short one ends later", (_, change, expected) => {
  const bench = new Bench();
  const rules = [windowRule("long", 10_000, { keep: 1 }), windowRule("short", 9_000, {})];
  bench.run({
    type: "adoptRules",
    database: null,
    list: { version: 1, rules: rules.flatMap(({ list }) => list.rules) },
  });
  bench.run(add("long{a}", 8));
  bench.tick(8_500);
  for (const each of [add("short{a}", 1), change]) bench.run(each);
  expect(windowsOf(bench, "long{a}")).toEqual([expected]);
});

test("an idempotency key does not repeat the error that asks for a retry", () => {
  const bench = withUsage();
  const once = (id: string, command: Operation): Plain =>
    bench.run({ type: "once", id: bytes(id), retentionMs: 9_000, bornAtMs: null, command });
  for (const each of [add("u{a}", 1), newPeriod("u{a}", "x"), add("u{a}", 1)]) bench.run(each);
  expect(once("renew", newPeriod("u{a}", "y"))).toBe("ABORTED");
  bench.tick(1);
  expect(once("renew", newPeriod("u{a}", "y"))).toContain("1");
  bench.step(prepare(1, [add("u{a}", 1)]));
  expect(once("erase", erase("{a}"))).toBe("ABORTED");
  bench.step(finish(1, true));
  expect(once("erase", erase("{a}"))).toBe("1");
});

describe("erasing", () => {
  test("removes keys, rules, windows and the period, but not the ids of grants", () => {
    const first = withUsage();
    first.run(setPeriod("u{a}", periodOf(1_000, 300)));
    for (const each of [add("u{a}", 5), grant("c{a}", "g", 9, null), bound("r{a}", 0, 1), add("u{b}", 1)])
      first.run(each);
    first.tick(500);
    expect(keysOf(first, "{a}")).toEqual(["c{a}", "r{a}", "u{a}"]);
    expect(first.run(erase("{a}"))).toBe("3");
    for (const bench of [first.restored(), first]) {
      expect([keysOf(bench, "{a}"), keysOf(bench, "{b}")]).toEqual([[], ["u{b}"]]);
      expect(bench.run(grant("c{a}", "g", 9, null))).toEqual(["0", "0"]);
      for (const key of ["u{a}", "r{a}"]) expect(bench.run(add(key, 2))).toBe("2");
      expect(windowsOf(bench, "u{a}")).toEqual(["1000-2000 2 open"]);
    }
  });

  test.each([0, 1_000])("changes nothing while a hold is open, %d ms later", (ms) => {
    const bench = withUsage();
    for (const each of [add("c{a}", 5), hold("job", 9_000, { "u{a}": 1 })]) bench.run(each);
    bench.tick(ms);
    expect([bench.run(erase("{a}")), bench.get("c{a}")]).toEqual(["HELD", "5"]);
    bench.run(release("job"));
    expect(bench.run(erase("{a}"))).not.toBe("HELD");
    expect(keysOf(bench, "{a}")).toEqual([]);
  });

  test.each([0, 1_000])("changes nothing while a stream has booked all that it held, %d ms later", (ms) => {
    const first = withUsage();
    for (const each of [hold("job", 9_000, { "u{a}": 5 }), partOf("job", { "u{a}": 5 })]) first.run(each);
    first.tick(ms);
    for (const bench of [first.restored(), first]) {
      expect(bench.run(erase("{a}"))).toBe("HELD");
      bench.run(release("job"));
      expect(bench.run(erase("{a}"))).toBe("1");
    }
  });

  test.each([
    ["a hold", []],
    ["a stream that has booked all it held", [partOf("job", { "r{a}": 5 })]],
  ])("changes nothing beside %s on a window that has closed without KEEP", (_, parts) => {
    const first = new ShardBench();
    for (const each of [windowRule("r", 1_000, {}), { type: "settleWindows", database: null, version: 1 } as const])
      first.run(each);
    for (const each of [add("c{a}", 5), hold("job", 9_000, { "r{a}": 5 }), ...parts]) first.run(each);
    first.tick(1_000);
    for (const bench of [first.restored(), first]) {
      expect([bench.run(erase("{a}")), bench.run(erase("c{a}"))]).toEqual(["HELD", "1"]);
      bench.run(release("job"));
      expect(bench.run(erase("{a}"))).toBe("0");
    }
  });

  test("finds the hold on a flushed counter, whether or not the replica has removed that yet", () => {
    const bench = withUsage();
    for (const each of [add("c{a}", 5), hold("job", 9_000, { "c{a}": 1 })]) bench.run(each);
    for (const each of [{ type: "flush", database: 0 } as const, erase("{a}")]) bench.builder.command(each);
    expect([bench.applyAll().at(-1), bench.restored().run(erase("{a}"))]).toEqual(["HELD", "HELD"]);
  });

  test("a command looks at one page of a large customer, and removes nothing yet", () => {
    const bench = withUsage();
    for (let number = 0; number < 2_100; number++) bench.builder.command(add(`c{a}${number}`, 1));
    bench.applyAll();
    expect(bench.run(erase("{a}"))).toEqual([expect.any(String), "0"]);
    expect(keysOf(bench, "{a}")).toHaveLength(2_100);
  });

  test("a step removes one page of periods", () => {
    const bench = withUsage();
    for (let number = 0; number < 30; number++) bench.run(setPeriod(`u${number}{a}`, periodOf(1_000, 300)));
    const sizes: number[] = [];
    for (let reply: Plain = ["0"]; Array.isArray(reply);) {
      const step = { cursor: Number(reply[0]), erased: 0, count: 10 };
      reply = bench.run({ type: "erase", database: 0, key: bytes("{a}"), step });
      sizes.push(bench.machine["state"].counters.size);
    }
    expect(sizes).toEqual([20, 10, 0]);
  });

  test("in steps stops at a hold that was opened after the checks, whose usage is then booked", () => {
    const bench = withUsage();
    for (const each of [add("u{a}", 1), hold("job", 9_000, { "u{a}": 5 })]) bench.run(each);
    const step = { cursor: 2 ** 32, erased: 0, count: 10 };
    expect(bench.run({ type: "erase", database: 0, key: bytes("{a}"), step })).toBe("HELD");
    bench.run(settleWith("job", { "u{a}": 3 }));
    expect(windowsOf(bench, "u{a}")).toEqual(["1000-2000 4 open"]);
  });

  test("in steps removes the period last, so that an interruption leaves the other keys their windows", () => {
    const bench = withUsage();
    bench.run(setPeriod("u{a}", periodOf(1_000, 300)));
    const keys = Array.from({ length: 30 }, (_, number) => `u{a}${number}`);
    for (const key of keys) bench.run(add(key, 1));
    for (let reply: Plain = [String(2 ** 32)]; Array.isArray(reply);) {
      expect(new Set(keys.flatMap((key) => windowsOf(bench, key)))).toEqual(new Set(["300-1300 1 open"]));
      const step = { cursor: Number(reply[0]), erased: 0, count: 1 };
      reply = bench.run({ type: "erase", database: 0, key: bytes("{a}"), step });
    }
    bench.run(add("u{a}", 1));
    expect(windowsOf(bench, "u{a}")).toEqual(["1000-2000 1 open"]);
  });

  test("in steps has one reply for an idempotency key, after which a late step removes nothing", () => {
    const bench = withUsage();
    for (let number = 0; number < 30; number++) bench.run(add(`u{a}${number}`, 1));
    const stepAt = (cursor: number, erased: number): Plain => {
      const command = { type: "erase", database: 0, key: bytes("{a}"), step: { cursor, erased, count: 10 } } as const;
      return bench.run({ type: "once", id: bytes("id"), retentionMs: 9_000, bornAtMs: null, command });
    };
    const sizes: number[] = [];
    let reply: Plain = ["0", "0"];
    while (Array.isArray(reply)) {
      reply = stepAt(Number(reply[0]), Number(reply[1]));
      sizes.push(keysOf(bench, "{a}").length);
    }
    expect([reply, sizes]).toEqual(["30", [30, 30, 30, 20, 10, 0]]);
    bench.run(add("u{a}", 1));
    expect([stepAt(2 ** 32, 0), bench.get("u{a}")]).toEqual(["30", "1"]);
  });
});
