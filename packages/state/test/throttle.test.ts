/** CL.THROTTLE: the replies of redis-cell, and what is stored. */
import { expect, test } from "vitest";
import type { Operation } from "../src/operations/operations.ts";
import { Bench, bytes, type Plain } from "./bench.ts";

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
  expect(bench.get("user")).toBe(String(1_000n * 1_000_000n + 2n * 142_857_142n));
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
  for (const rate of [{ count: 0 }, { periodSeconds: 0 }, { maxBurst: -2 }, { count: max }, { periodSeconds: max }]) {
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
