/** Tests keys that expire in greater numbers than one record removes: every command and read treats them as gone. */
import fc from "fast-check";
import { lsn } from "@quipu/core";
import { replyText } from "@quipu/state/testing";
import { beforeEach, describe, expect, test } from "vitest";
import { CounterMachine } from "../src/machine/machine.ts";
import type { ReadOperation } from "../src/operations/operations.ts";
import type { Command } from "../src/record/command.ts";
import { Bench, bytes, type Plain } from "./bench.ts";
import { tameCommand } from "./support/arbitraries.ts";
import { Feed, runs, schedule } from "./support/harness.ts";
import { shown, stamped, withoutPositions } from "./support/views.ts";

const never = { ifNone: false, ifSome: false, ifLater: false, ifEarlier: false };
/** Due, and still in the tables: the storm takes the oldest first, and these are the last. */
const key = bytes("last");
const other = bytes("second last");

/** Many quotas of 100 have ended, and a record removes one of them. */
function midnight(): Bench {
  const ended = new Bench({ expiriesPerRecordMax: 1 });
  const names = [key, other, ...Array.from({ length: 40 }, (_, index) => bytes(`quota${index}`))];
  for (const [itemIndex, name] of names.entries()) {
    const fields = { database: 0, value: bytes("100"), condition: "always", returnPrevious: false } as const;
    ended.builder.command({ type: "set", ...fields, key: name, expiry: { type: "at", ms: 2_000 - itemIndex } });
  }
  ended.applyAll();
  ended.timeMs = 2_000;
  ended.tick(0);
  expect(ended.machine.statistics.keys).toBe(names.length - 1);
  return ended;
}

let bench: Bench;

beforeEach(() => {
  bench = midnight();
});

const set = (fields: object): Command =>
  ({
    type: "set",
    database: 0,
    key,
    value: bytes("7"),
    condition: "always",
    returnPrevious: false,
    expiry: { type: "clear" },
    ...fields,
  }) as Command;

/** The key begins anew: what it answers, and what is there once the storm is over. */
const writes: readonly (readonly [name: string, command: () => Command, reply: Plain, afterwards: Plain])[] = [
  ["INCR", () => ({ type: "add", database: 0, key, delta: 1 }), "1", "1"],
  ["SET", () => set({}), "OK", "7"],
  ["SET KEEPTTL", () => set({ expiry: { type: "keep" } }), "OK", "7"],
  ["SET NX", () => set({ condition: "ifAbsent" }), "OK", "7"],
  ["SET XX", () => set({ condition: "ifPresent" }), null, null],
  ["SET GET, GETSET", () => set({ returnPrevious: true }), null, "7"],
  [
    "MSETNX",
    () => ({ type: "setMany", database: 0, pairs: [{ key, value: bytes("7") }], ifNoneExists: true }),
    "1",
    "7",
  ],
  ["INCRBYFLOAT", () => ({ type: "addDecimal", database: 0, key, increment: bytes("1.5") }), "1.5", "1.5"],
  ["GETDEL", () => ({ type: "getAndDelete", database: 0, key }), null, null],
  ["GETEX PERSIST", () => ({ type: "getAndExpire", database: 0, key, expiry: { type: "clear" } }), null, null],
  ["DEL", () => ({ type: "delete", database: 0, keys: [key, other] }), "0", null],
  ["PERSIST", () => ({ type: "persist", database: 0, key }), "0", null],
  [
    "EXPIRE",
    () => ({ type: "expire", database: 0, key, expiry: { type: "in", ms: 9_000 }, conditions: never }),
    "0",
    null,
  ],
  [
    "RENAME from it",
    () => ({ type: "rename", database: 0, key, target: bytes("x"), ifAbsent: false }),
    "NOT_FOUND",
    null,
  ],
  [
    "If-None-Match: *",
    () => ({ type: "compareAndSet", database: 0, key, expected: { type: "absent" }, value: 3 }),
    ["1", "3"],
    "3",
  ],
  [
    "compare and set of the old value",
    () => ({ type: "compareAndSet", database: 0, key, expected: { type: "value", value: 100 }, value: 3 }),
    ["0", null],
    null,
  ],
  [
    "Q.BOUND, which the old counter would not fit",
    () => ({ type: "setKeyRule", database: 0, key, change: { minimum: 0, maximum: 5 } }),
    ["0", "5", "0", null],
    null,
  ],
  [
    "Q.ONCE",
    () => ({
      type: "once",
      id: bytes("order"),
      retentionMs: 60_000,
      bornAtMs: null,
      command: { type: "add", database: 0, key, delta: 2 },
    }),
    "2",
    "2",
  ],
  [
    "a batch of a session",
    () => ({
      type: "session",
      session: bytes("s"),
      expiresAtMs: 60_000,
      number: 1,
      lowestOpen: 1,
      operations: [{ type: "add", database: 0, key, delta: 2 }],
    }),
    expect.arrayContaining([["2"]]) as Plain,
    "2",
  ],
  [
    "a transaction with a condition, all or nothing",
    () => ({
      type: "transaction",
      watches: [],
      conditions: [{ type: "exists", database: 0, key, expected: false }],
      atomicity: "all",
      operations: [
        { type: "get", database: 0, key },
        { type: "add", database: 0, key, delta: 4 },
      ],
    }),
    [null, "4"],
    "4",
  ],
];

describe("a write to a key that is due begins anew, and the storm does not take what it wrote", () => {
  test.each(writes)("%s", (_, command, reply, afterwards) => {
    expect(bench.run(command())).toEqual(reply);
    while (bench.machine.nextDueMs <= bench.timeMs) bench.tick(0);
    expect(bench.read({ type: "get", database: 0, key })).toBe(afterwards);
  });

  test("adds that were folded into a run", () => {
    for (let add = 0; add < 3; add++) bench.builder.add(0, key, 0, key.length, 2);
    expect(bench.applyAll()).toEqual(["2", "4", "6"]);
  });

  test("a transaction that watched the old counter is not made", () => {
    const watches = [{ database: 0, key, version: { lsn: lsn(1), index: 1 } }];
    const operations = [{ type: "add", database: 0, key, delta: 1 } as const];
    expect(bench.run({ type: "transaction", watches, conditions: [], atomicity: "each", operations })).toBe(null);
  });
});

const reads: readonly (readonly [name: string, operation: () => ReadOperation, reply: Plain])[] = [
  ["GET", () => ({ type: "get", database: 0, key }), null],
  ["MGET", () => ({ type: "getMany", database: 0, keys: [key, other] }), [null, null]],
  ["EXISTS", () => ({ type: "exists", database: 0, keys: [key, key] }), "0"],
  ["TYPE", () => ({ type: "typeOf", database: 0, key }), "0"],
  ["PTTL", () => ({ type: "timeToLive", database: 0, key, unit: "ms", absolute: false }), "-2"],
  ["EXPIRETIME", () => ({ type: "timeToLive", database: 0, key, unit: "s", absolute: true }), "-2"],
  ["HTTP GET", () => ({ type: "describe", database: 0, key }), null],
  ["KEYS", () => ({ type: "keys", database: 0, pattern: bytes("*") }), []],
  ["SCAN", () => ({ type: "scan", database: 0, cursor: 0, count: 1_000, pattern: null }), ["0", []]],
  ["RANDOMKEY", () => ({ type: "randomKey", database: 0, choice: 7 }), null],
];

test.each(reads)("%s passes over a key that is due, and removes nothing", (_, operation, reply) => {
  const before = bench.machine.stateHash();
  expect(bench.read(operation())).toEqual(reply);
  expect(bench.machine.find(0, key, 0, key.length)).toBe(-1);
  expect(bench.machine.stateHash()).toBe(before);
});

test("a replica restored in the middle of a storm sees what the others see", () => {
  const copy = new CounterMachine({ expiriesPerRecordMax: 1, seed: 5 });
  for (const entry of bench.machine.snapshot()) copy.loadEntry(entry.key, entry.value);
  copy.finishLoad("snapshot");
  expect(copy.read({ type: "get", database: 0, key })).toEqual({ type: "nil" });
  bench.builder.add(0, key, 0, key.length, 1);
  const record = bench.finish();
  bench.lsn++;
  for (const machine of [bench.machine, copy]) machine.apply(lsn(bench.lsn), record);
  expect(copy.stateHash()).toBe(bench.machine.stateHash());
});

test("a storm in parts of one gives the replies of one that goes at once", () => {
  // Positions tell the parts apart, DBSIZE counts what is still in the tables, a reply may be remembered for longer,
  // and what was held comes back in parts.
  const command = tameCommand.filter((drawn) => !/"once"|"databaseSize"|"version"|"hold"/.test(shown(drawn)));
  fc.assert(
    fc.property(schedule(command), (steps) => {
      const whole = new Feed();
      const parts = new Feed(new CounterMachine({ expiriesPerRecordMax: 1 }));
      for (const { stampMs, commands } of stamped(steps)) {
        const [expected, actual] = [whole, parts].map((feed) =>
          withoutPositions(feed.apply(commands, stampMs).map(replyText)),
        );
        expect(actual).toEqual(expected);
      }
    }),
    runs(40),
  );
});
