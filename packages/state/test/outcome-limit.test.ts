/**
 * Tests the size limit for the outcome of a logged command: a few bytes of reads must not ask for gigabytes, again at
 * every start.
 */
import { describe, expect, test } from "vitest";
import type { Operation, ReadOperation } from "../src/operations/operations.ts";
import { costOf } from "../src/record/command.ts";
import type { PrepareCommand } from "../src/record/step-commands.ts";
import { Bench, bytes, type Plain } from "./bench.ts";

const key = bytes("k");
const get: Operation = { type: "get", database: 0, key };
const once = (bench: Bench, operations: readonly Operation[]): Plain =>
  bench.run({
    type: "once",
    id: bytes("id"),
    retentionMs: 1_000,
    bornAtMs: null,
    command: { type: "transaction", watches: [], conditions: [], atomicity: "each", operations },
  });

function benchWithText(): Bench {
  const bench = new Bench({ outcomeBytesMax: 100 });
  const value = bytes("x".repeat(30));
  const condition = "always";
  const expiry = { type: "clear" } as const;
  bench.run({ type: "set", database: 0, key, value, condition, returnPrevious: false, expiry });
  return bench;
}

test("reads past the limit are refused, writes of the same command are not", () => {
  const bench = benchWithText();
  const text = "x".repeat(30);
  const add: Operation = { type: "add", database: 0, key: bytes("n"), delta: 1 };
  const replies = once(bench, [get, get, get, get, add]);
  expect(replies).toEqual([text, text, "VALUE_TOO_LARGE", "VALUE_TOO_LARGE", "1"]);
  expect(once(bench, [get, get, get, get, add])).toEqual(replies);
});

test("what reads and changes at once changes nothing where its answer does not fit", () => {
  const bench = benchWithText();
  const expiry = { type: "in", ms: 5 } as const;
  const last = (operation: Operation): Plain => (once(bench, [get, get, operation]) as readonly Plain[])[2] as Plain;
  expect(last({ type: "getAndDelete", database: 0, key })).toBe("VALUE_TOO_LARGE");
  bench.tick(2_000);
  expect(last({ type: "getAndExpire", database: 0, key, expiry })).toBe("VALUE_TOO_LARGE");
  bench.tick(2_000);
  const set = { type: "set", database: 0, key, value: bytes("5"), condition: "always", returnPrevious: true } as const;
  expect(last({ ...set, expiry: { type: "clear" } })).toBe("VALUE_TOO_LARGE");
  expect(bench.get("k")).toBe("x".repeat(30));
});

test("a plain read is not a logged command, and the limit is that of each command", () => {
  const bench = benchWithText();
  const keys = [key, key, key, key];
  expect(bench.read({ type: "getMany", database: 0, keys })).toHaveLength(4);
  bench.builder.command({
    type: "transaction",
    watches: [],
    conditions: [],
    atomicity: "each",
    operations: [get, get],
  });
  bench.builder.command({
    type: "transaction",
    watches: [],
    conditions: [],
    atomicity: "each",
    operations: [get, get],
  });
  expect(bench.applyAll()).toEqual([Array(2).fill("x".repeat(30)), Array(2).fill("x".repeat(30))]);
});

test("an entry born ahead under an endless retention is refused: its end would be no exact time", () => {
  const bench = new Bench();
  const command: Operation = { type: "add", database: 0, key, delta: 1 };
  const retentionMs = Number.MAX_SAFE_INTEGER - 1_000;
  expect(bench.run({ type: "once", id: bytes("id"), retentionMs, bornAtMs: 1_001, command })).toBe("INVALID_ARGUMENT");
  expect([...bench.machine.snapshot()]).not.toHaveLength(0);
});

describe("a read that is not logged", () => {
  const readBytesMax = 100;
  const keys = (pattern: string): ReadOperation => ({ type: "keys", database: 0, pattern: bytes(pattern) });

  test("is refused where its answer would be longer than the limit", () => {
    const bench = new Bench({ readBytesMax });
    const value = bytes("x".repeat(30));
    const set = { type: "set", database: 0, value, condition: "always", returnPrevious: false } as const;
    bench.run({ ...set, key, expiry: { type: "clear" } });
    const getMany = (count: number): ReadOperation => ({ type: "getMany", database: 0, keys: Array(count).fill(key) });
    expect(bench.read(getMany(2))).toHaveLength(2);
    expect(bench.read(getMany(3))).toBe("VALUE_TOO_LARGE");
    expect(bench.get("k")).toBe("x".repeat(30));
  });

  test("counts the keys that match, in one slot or in many", () => {
    for (const tag of ["", "{t}"]) {
      const bench = new Bench({ readBytesMax });
      for (let index = 0; index < 20; index++) {
        bench.run({ type: "add", database: 0, key: bytes(`${index % 2}${tag}${index}`), delta: 1 });
      }
      expect(bench.read(keys("*"))).toBe("VALUE_TOO_LARGE");
      expect(bench.read(keys("1*9"))).toEqual(expect.arrayContaining([`1${tag}9`, `1${tag}19`]));
      const scan = { type: "scan", database: 0, cursor: 0, pattern: null } as const;
      // A walk stops where its answer is full, and goes on from there.
      const [next, page] = bench.read({ ...scan, count: 20 }) as readonly [string, readonly string[]];
      expect([next === "0", page.length > 0, page.length < 20]).toEqual([false, true, true]);
      expect(bench.read({ ...scan, pattern: bytes("1*9"), count: 20 })).not.toBe("VALUE_TOO_LARGE");
    }
  });

  test("has a limit of its own: logged reads have that of their command", () => {
    const bench = new Bench({ readBytesMax, outcomeBytesMax: 1_000 });
    for (let index = 0; index < 20; index++) bench.run({ type: "add", database: 0, key: bytes(`${index}`), delta: 1 });
    expect(once(bench, [keys("*") as Operation])).toEqual([expect.arrayContaining(["0", "19"])]);
  });
});

test("a batch that returns values is costly, and one that only adds is not", () => {
  const batch = { type: "session", session: key, expiresAtMs: 1, number: 1, lowestOpen: 1 } as const;
  const costOfMany = (operation: Operation): number =>
    costOf({ ...batch, operations: Array.from({ length: 16 }, () => operation) });
  expect(costOfMany(get)).toBe(1);
  expect(costOfMany({ type: "add", database: 0, key, delta: 1 })).toBe(0);
});

function prepare(bench: Bench, operations: readonly Operation[], once: PrepareCommand["once"]): void {
  bench.tick(1);
  bench.run({
    type: "prepare",
    transaction: { primarySlot: 0, node: 9, incarnation: 1, number: 1 },
    startedAtMs: 1,
    deadlineMs: bench.machine.logTimeMs + 5_000,
    protocol: "three",
    participants: [0, 1],
    remembers: true,
    once,
    work: { watches: [], conditions: [], atomicity: "all", operations, indexes: [...operations.keys()] },
  });
}

test("a command does not wait for a transaction if that would store megabytes of the keys of its holds", () => {
  const bench = new Bench();
  const amounts = [{ key: new Uint8Array(65_000), delta: 1 }];
  bench.run({ type: "hold", database: 0, key, lifetimeMs: 60_000, owner: null, upTo: false, amounts, spread: null });
  prepare(bench, [get], null);
  const settle: Operation = { type: "settle", database: 0, key, amounts: null, counters: [], indexes: [], parts: 0 };
  expect(
    once(
      bench,
      Array.from({ length: 300 }, () => settle),
    ),
  ).toBe("OVERLOADED");
});

test("a prepared transaction stores the long key of its idempotency key once, and not for each slot", () => {
  const bench = new Bench();
  const operations = Array.from({ length: 100 }, (_, index) => ({ ...get, key: bytes(`${index}`) }));
  const first = { database: 0, key: new Uint8Array(65_000) };
  prepare(bench, operations, { id: key, retentionMs: 1_000, bornAtMs: null, first, fingerprint: { low: 1, high: 1 } });
  expect(bench.machine.snapshot().filter(({ value }) => value.length > first.key.length)).toHaveLength(1);
});
