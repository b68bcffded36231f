/** Tests holds on missing keys: they reserve under the name, and create no counter before they are settled. */
import type { Int64 } from "@quipu/core";
import { expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import { Bench, bytes, type Plain } from "./bench.ts";
import { hold, release, settle } from "./support/hold-commands.ts";
import { add, exists, set, ShardBench } from "./transactions/shard-bench.ts";

const rule = (minimum: Int64, maximum: Int64): Operation => ({
  type: "adoptRules",
  database: null,
  list: { version: 1, rules: [{ database: 0, prefix: bytes("j:"), minimum, maximum }] },
});
const settleOnly = (id: string, key: string, delta: Int64): Operation => ({
  ...settle(id),
  amounts: [{ key: bytes(key), delta }],
});
const available = (bench: Bench, key: string): Plain =>
  bench.read({ type: "available", database: 0, keys: [bytes(key)] })?.[0] ?? null;
const keyCount = (bench: Bench): Plain => bench.read({ type: "databaseSize", database: 0 });

test("an abandoned basket leaves no key, and shows none while it is open", () => {
  const bench = new Bench({ holdRetentionMs: 1_000 });
  for (const end of [(): Plain => bench.run(release("a")), (): void => bench.tick(100)]) {
    bench.run(hold("a", 100, { "j:1": 2 }));
    expect([bench.get("j:1"), keyCount(bench), available(bench, "j:1")]).toEqual([null, "0", "0"]);
    end();
    expect(keyCount(bench)).toBe("0");
    bench.tick(1_000);
    expect(bench.machine.statistics.storedBytes).toBe(0);
  }
});

test("settling creates no counter outside its bounds, and the hold stays", () => {
  const bench = new Bench();
  bench.run(rule(5, 10));
  expect(bench.run(hold("a", 100, { "j:1": 4 }))).toBe("OUT_OF_BOUNDS");
  expect(bench.run(hold("b", 100, { "j:1": 7 }))).toEqual(["7"]);
  expect(bench.run(settleOnly("b", "j:1", 1))).toBe("OUT_OF_BOUNDS");
  expect(bench.get("j:1")).toBeNull();
  expect(bench.run(settle("b"))).toEqual(["SETTLED", "7"]);
});

test("what is held narrows the bounds of each way to create the counter, also after a restart", () => {
  const shard = new ShardBench();
  shard.run(rule(-3, 10));
  expect(available(shard, "j:1")).toBe("3");
  shard.run(hold("a", 9_000, { "j:1": -3 }));
  shard.run(add("other", -1));
  for (const bench of [shard, shard.restored()]) {
    expect(available(bench, "j:1")).toBe("0");
    for (const command of [add("j:1", -1), set("j:1", "-1")]) expect(bench.run(command)).toBe("OUT_OF_BOUNDS");
    expect(bench.run(set("j:1", "text"))).toBe("NOT_AN_INTEGER");
    const rename = { type: "rename", database: 0, key: bytes("other"), target: bytes("j:1"), ifAbsent: false } as const;
    expect(bench.run(rename)).toBe("HELD");
    expect(bench.run(add("j:1", 1))).toBe("1");
    expect(bench.run({ type: "delete", database: 0, keys: [bytes("j:1")] })).toBe("HELD");
    expect(bench.run(settle("a"))).toEqual(["SETTLED", "-2"]);
  }
});

test("a transaction that fails takes the hold back, and FLUSHALL what was held", () => {
  const bench = new Bench();
  bench.run(rule(-3, 10));
  const all = { type: "transaction", watches: [], atomicity: "all" } as const;
  const operations = [hold("a", 9_000, { "j:1": -3 }), add("j:1", -1), add("j:2", 1)];
  expect(bench.run({ ...all, conditions: [exists("j:1", false)], operations })).toBe("OUT_OF_BOUNDS");
  expect(available(bench, "j:1")).toBe("3");
  bench.run(hold("a", 9_000, { "j:1": -3 }));
  bench.run({ type: "flush", database: 0 });
  expect(available(bench, "j:1")).toBe("3");
  expect(bench.run(settle("a"))).toEqual(["SETTLED", "0", ["j:1", "-3", null]]);
});

test("room for the counter is kept, so that what was held can be settled", () => {
  const bench = new Bench({ keysMax: 2 });
  bench.run(hold("a", 9_000, { x: 1 }));
  expect([bench.run(add("y", 1)), bench.run(add("z", 1))]).toEqual(["1", "OVERLOADED"]);
  expect(bench.run(settle("a"))).toEqual(["SETTLED", "1"]);
});
