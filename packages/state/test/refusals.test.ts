/**
 * Tests that a request refused by a bound or a condition can be retried under the same idempotency key after a minute,
 * and that an applied one is never applied again.
 */
import { describe, expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Operation } from "../src/operations/operations.ts";
import type { OnceCommand, TransactionCommand } from "../src/record/command.ts";
import { Bench, bytes, type Plain } from "./bench.ts";

const dayMs = 86_400_000;
const minuteMs = 60_000;
const key = { database: 0, key: bytes("stock") };

const add = (delta: number): Operation => ({ type: "add", ...key, delta });
const set = (condition: "always" | "ifAbsent" | "ifPresent", returnPrevious = false): Operation => {
  return { type: "set", ...key, value: bytes("7"), condition, returnPrevious, expiry: { type: "keep" } };
};
const all = (...operations: readonly Operation[]): TransactionCommand => {
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations };
};

function once(
  bench: Bench,
  command: OnceCommand["command"],
  terms: Pick<OnceCommand, "forgetsRefusals" | "describes"> = { forgetsRefusals: true },
  bornAtMs: number | null = null,
): Plain {
  return bench.run({ type: "once", id: bytes("id"), retentionMs: dayMs, bornAtMs, ...terms, command });
}

function stock(value: number): Bench {
  const bench = new Bench();
  bench.run({ type: "setKeyRule", ...key, change: { minimum: 0 } });
  if (value !== 0) bench.run(add(value));
  return bench;
}

describe("sold out", () => {
  test("is repeated for a minute, then the request is tried again, and done once", () => {
    const bench = stock(1);
    expect(once(bench, add(-3))).toBe("OUT_OF_BOUNDS");
    bench.run(add(5));
    bench.tick(minuteMs - 1);
    expect(once(bench, add(-3))).toBe("OUT_OF_BOUNDS");
    bench.tick(1);
    expect(once(bench, add(-3))).toBe("3");
    bench.tick(dayMs - 1);
    expect(once(bench, add(-3))).toBe("3");
    expect(bench.get("stock")).toBe("3");
  });

  test("is final for who asks so, as SDK sessions do", () => {
    const bench = stock(0);
    expect(once(bench, add(-3), {})).toBe("OUT_OF_BOUNDS");
    bench.run(add(5));
    bench.tick(dayMs - 1);
    expect(once(bench, add(-3), {})).toBe("OUT_OF_BOUNDS");
  });

  test("a key that bears a time is tried again too, but never once it is too old", () => {
    const bench = stock(0);
    const bornAtMs = bench.timeMs;
    expect(once(bench, add(-3), { forgetsRefusals: true }, bornAtMs)).toBe("OUT_OF_BOUNDS");
    bench.run(add(5));
    bench.tick(dayMs - 1);
    expect(once(bench, add(-3), { forgetsRefusals: true }, bornAtMs)).toBe("2");
    bench.tick(dayMs);
    expect(once(bench, add(-3), { forgetsRefusals: true }, bornAtMs)).toBe("IDEMPOTENCY_EXPIRED");
    expect(bench.get("stock")).toBe("2");
  });
});

const absent = { type: "compareAndSet", ...key, expected: { type: "absent" }, value: 1 } as const;
const within = {
  type: "addWithin",
  ...key,
  saturate: false,
  expiry: { type: "keep" },
  expiryOnlyIfNone: false,
} as const;
const by = (delta: number): Operation => ({ ...within, by: { type: "integer", delta, lower: null, upper: 5 } });

test.each<[string, OnceCommand["command"]]>([
  ["SET NX", set("ifAbsent")],
  ["SET NX GET", set("ifAbsent", true)],
  ["compare-and-set", absent],
  ["MSETNX", { type: "setMany", database: 0, pairs: [{ key: key.key, value: bytes("1") }], ifNoneExists: true }],
  ["INCREX beyond its range", by(1)],
  ["MULTI whose every operation fails", all(add(-9), add(-8))],
  [
    "MULTI behind a watched key that has changed",
    { ...all(add(1)), watches: [{ ...key, version: { lsn: 1 as never, index: 9 } }] },
  ],
])("%s: a refusal, forgotten after a minute", (_, command) => {
  const bench = stock(5);
  once(bench, command);
  expect(bench.get("stock")).toBe("5");
  bench.tick(minuteMs);
  expect(bench.machine.statistics.idempotencyEntries).toBe(0);
});

test.each<[string, OnceCommand["command"]]>([
  ["an add", add(1)],
  ["SET", set("always")],
  ["SET GET of an absent key", { ...set("always", true), key: bytes("other") } as Operation],
  ["SET XX GET", set("ifPresent", true)],
  ["DEL of nothing", { type: "delete", database: 0, keys: [bytes("other")] }],
  ["INCREX by nothing", by(0)],
  ["a read", { type: "get", database: 0, key: bytes("other") }],
  ["MULTI of which one operation is done", all(add(-9), add(1))],
])("%s: kept for the whole retention", (_, command) => {
  const bench = stock(5);
  once(bench, command);
  bench.tick(dayMs - 1);
  expect(bench.machine.statistics.idempotencyEntries).toBe(1);
});

describe("a reply that describes the counter", () => {
  const described = { forgetsRefusals: true, describes: true } as const;

  test("is the same after changes by others and after a restart, and the plain request has the plain reply", () => {
    const bench = stock(5);
    const first = once(bench, add(1), described);
    expect(first).toEqual(["6", ["6", "3-1", "0", null, "-1"], "0"]);
    bench.run(add(1));
    const again = ["6", ["6", "3-1", "0", null, "-1"], "1"];
    expect(once(bench, add(1), described)).toEqual(again);
    expect(once(bench, add(1))).toBe("6");
    const copy = new CounterMachine();
    for (const entry of bench.machine.snapshot()) copy.loadEntry(entry.key, entry.value);
    copy.finishLoad();
    expect(copy.stateHash()).toBe(bench.machine.stateHash());
  });

  test("of a request that was plain the first time: the counter as it is now", () => {
    const bench = stock(5);
    once(bench, add(1));
    bench.run(add(1));
    expect(once(bench, add(1), described)).toEqual(["6", ["7", "4-1", "0", null, "-1"], "1"]);
  });

  test("a refusal stays a refusal", () => {
    expect(once(stock(0), add(-1), described)).toBe("OUT_OF_BOUNDS");
    expect(once(stock(1), set("ifAbsent"), described)).toBe(null);
  });
});
