/** CL.THROTTLE: the replies of redis-cell, and what is stored. */
import { expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import { Bench, bytes, type Plain } from "./bench.ts";
import { add, bound, decide, prepare, ShardBench } from "./transactions/shard-bench.ts";

type Throttle = Extract<Operation, { readonly type: "throttle" }>;

const key = { database: 0, key: bytes("user") } as const;

/** Five tokens, and one comes back each second. */
const take = (quantity: number, rate: Partial<Throttle> = {}): Throttle => {
  return { type: "throttle", ...key, maxBurst: 4, count: 1, periodSeconds: 1, quantity, ...rate };
};

const numbers = (reply: Plain): Plain | readonly number[] => (Array.isArray(reply) ? reply.map(Number) : reply);

// These are the cases of redis-cell's own test: [after ms, quantity, limited, remaining, retry after, reset after].
test.each([[1_000], [Date.UTC(2026, 11, 20)]])("replies as redis-cell does, at %s", (startMs) => {
  const bench = new Bench();
  bench.timeMs = startMs;
  const cases: readonly (readonly [number, number, number, number, number, number])[] = [
    [0, 6, 1, 5, -1, 0],
    [0, 1, 0, 4, -1, 1],
    [0, 1, 0, 3, -1, 2],
    [0, 1, 0, 2, -1, 3],
    [0, 1, 0, 1, -1, 4],
    [0, 1, 0, 0, -1, 5],
    [0, 1, 1, 0, 1, 5],
    [3_000, 1, 0, 2, -1, 3],
    [3_100, 1, 0, 1, -1, 4],
    [4_000, 1, 0, 1, -1, 4],
    [8_000, 1, 0, 4, -1, 1],
    [9_500, 1, 0, 4, -1, 1],
    [9_500, 0, 0, 4, -1, 1],
    [9_500, 2, 0, 2, -1, 3],
    [9_500, 5, 1, 2, 3, 3],
  ];
  for (const [afterMs, quantity, limited, ...rest] of cases) {
    bench.timeMs = startMs + afterMs;
    expect(numbers(bench.run(take(quantity))), `${quantity} after ${afterMs} ms`).toEqual([limited, 5, ...rest]);
  }
});

test("stores when all tokens are back, in nanoseconds, and the key expires then", () => {
  const bench = new Bench();
  const rate = { maxBurst: 6, count: 7, periodSeconds: 1 };
  bench.run(take(2, rate));
  expect(bench.get("user")).toBe("1285714285+5/7");
  bench.tick(285);
  expect(bench.get("user")).not.toBeNull();
  bench.tick(1);
  expect(bench.get("user")).toBeNull();
  expect(bench.machine.statistics.keys).toBe(0);
});

test("tokens can be given back, never more than there were", () => {
  const bench = new Bench();
  bench.run(take(5));
  expect(numbers(bench.run(take(-2)))).toEqual([0, 5, 2, -1, 3]);
  expect(numbers(bench.run(take(-9)))).toEqual([0, 5, 5, -1, 0]);
  expect(bench.get("user")).toBeNull();
  // The bucket has become smaller than what was taken.
  bench.run(take(5));
  expect(numbers(bench.run(take(-1, { maxBurst: 1 })))).toEqual([0, 2, 0, -1, 4]);
});

test("a bucket without room lets nothing pass", () => {
  expect(numbers(new Bench().run(take(1, { maxBurst: -1 })))).toEqual([1, 0, 0, -1, 0]);
});

test("refuses rates that are none, and keys that hold a text", () => {
  const bench = new Bench();
  const max = 2n ** 63n - 1n;
  for (const rate of [{ count: 0 }, { periodSeconds: 0 }, { maxBurst: -2 }, { periodSeconds: max }]) {
    expect(bench.run(take(1, rate))).toBe("INVALID_ARGUMENT");
  }
  expect(bench.run(take(1, { maxBurst: max }))).toBe("INVALID_ARGUMENT");
  bench.run({ type: "append", ...key, value: bytes("text") });
  expect(bench.run(take(1))).toBe("NOT_AN_INTEGER");
  expect(bench.get("user")).toBe("text");
});

test("under an idempotency key it takes once, and a refusal is forgotten after a minute", () => {
  const bench = new Bench();
  const once = (id: string, command: Operation): Plain =>
    numbers(
      bench.run({
        type: "once",
        id: bytes(id),
        retentionMs: 86_400_000,
        bornAtMs: null,
        forgetsRefusals: true,
        command,
      }),
    ) as Plain;
  const slow = { periodSeconds: 3_600 };
  expect(once("a", take(5, slow))).toEqual([0, 5, 0, -1, 18_000]);
  expect(once("a", take(5, slow))).toEqual([0, 5, 0, -1, 18_000]);
  expect(once("b", take(1, slow))).toEqual([1, 5, 0, 3_600, 18_000]);
  bench.tick(60_000);
  expect(bench.machine.statistics.idempotencyEntries).toBe(1);
});

test.each([7, 450e6, 7e9, 1e12 + 1])(
  "refills exactly %d tokens a minute, also if they are taken one by one",
  (count) => {
    const bench = new Bench();
    const rate = { maxBurst: 10 * count + 499, count, periodSeconds: 60 };
    const remaining = (quantity: number): number => Number((bench.run(take(quantity, rate)) as Plain[])[2]);
    expect(remaining(10 * count)).toBe(500);
    for (let left = 499; left >= 0; left--) expect(remaining(1)).toBe(left);
    bench.tick(9 * 60_000);
    expect(remaining(0)).toBe(9 * count);
  },
);

test("a bucket of feature level 2 keeps its tokens", () => {
  const bench = Object.assign(new Bench(), { level: 2 });
  const rate = { maxBurst: 1e10 - 1, count: 7e9, periodSeconds: 60 };
  expect(numbers(bench.run(take(7e9, rate)))).toEqual([0, 1e10, 3e9, -1, 56]);
  expect(bench.get("user")).toBe("57000000000");
  expect(bench.run(take(1, { count: 2e9 }))).toBe("INVALID_ARGUMENT");
  bench.level = 3;
  expect(numbers(bench.run(take(0, rate)))).toEqual([0, 1e10, 3e9, -1, 60]);
});

test("a bucket under bounds stays an integer", () => {
  const bench = new Bench();
  bench.run(bound("user", 0, 2n ** 62n));
  expect(numbers(bench.run(take(1, { count: 7 })))).toEqual([0, 5, 4, -1, 1]);
  expect(bench.get("user")).toBe("1142857142");
});

test.each([450e6, 7e9, 1e12 + 1])("a bucket under bounds also refills %d tokens a minute", (count) => {
  const bench = new Bench();
  bench.run(bound("user", 0, 2n ** 62n));
  const rate = { maxBurst: 10 * count - 1, count, periodSeconds: 60 };
  expect(numbers(bench.run(take(10 * count, rate)))).toEqual([0, 10 * count, 0, -1, 600]);
  bench.tick(9 * 60_000);
  expect(numbers(bench.run(take(0, rate)))).toEqual([0, 10 * count, 9 * count, -1, 60]);
});

test.each([
  ["all", 3, null],
  ["each", 3, "1"],
  ["all", 2, "1"],
] as const)("a limited bucket in a transaction of %s at feature level %i leaves %s", (atomicity, level, expected) => {
  const bench = Object.assign(new Bench(), { level });
  bench.run(take(5));
  bench.run({ type: "transaction", watches: [], conditions: [], atomicity, operations: [add("n", 1), take(1)] });
  expect(bench.get("n")).toBe(expected);
});

test.each([prepare, decide])("a limited bucket refuses a step over shards, and says when to retry", (step) => {
  const bench = new ShardBench();
  bench.run(take(4));
  const detail = { key: key.key, available: 1, windowEndMs: 3_000 };
  expect(bench.step(step(1, [take(3)]))).toMatchObject({ type: "refused", code: "OUT_OF_BOUNDS", detail });
});
