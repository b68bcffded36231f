/** The users in a record: their bytes, that the state machine passes over them, and which of them a history shows. */
import fc from "fast-check";
import { ByteReader, lsn } from "@quipu/core";
import { readRecordId, RecordHeader, recordHeaderBytes, withoutCommands } from "@quipu/tables/common/record-header";
import { describe, expect, test } from "vitest";
import { KeyHistory } from "../src/history/key-history.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import type { Command } from "../src/record/command.ts";
import { commandsOf, RecordBuilder } from "../src/record/record.ts";
import { readUsers } from "../src/record/record-users.ts";
import { bytesOf, tameCommand } from "./support/arbitraries.ts";
import { runs } from "./support/harness.ts";
import { add, decide, finish, get, prepare, set } from "./transactions/shard-bench.ts";

type Sent = readonly [user: string | undefined, command: Command];

const origin = { node: 1, incarnation: 1, number: 1 };

function recordOf(sent: readonly Sent[], number = 1, stampMs = 10, clockMs = 0): Uint8Array {
  const builder = new RecordBuilder();
  for (const [user, command] of sent) {
    if (command.type !== "add") builder.command(command, Infinity, user);
    else builder.add(command.database, command.key, 0, command.key.length, command.delta, user);
  }
  return builder.finish({ ...origin, number }, stampMs, 1, clockMs);
}

function usersOf(record: Uint8Array): readonly (string | null)[] {
  const [header, reader] = [new RecordHeader(), new ByteReader()];
  reader.reset(record);
  expect(header.read(reader, 1)).toBe(true);
  return readUsers(record.subarray(reader.end, reader.end + header.usersBytes), header.commandCount);
}

function hashAfter(record: Uint8Array): string {
  const machine = new CounterMachine();
  expect(machine.apply(lsn(1), record)).toBe("apply");
  return machine.stateHash();
}

describe("bytes", () => {
  test("users are read as they were written, and change neither commands nor state", () => {
    const user = fc.constantFrom(undefined, "ann", "bob", "x".repeat(63));
    fc.assert(
      fc.property(fc.array(fc.tuple(user, tameCommand)), fc.constantFrom(0, 5_000), (sent, clockMs) => {
        const [named, plain] = [new RecordBuilder(), new RecordBuilder()];
        for (const [name, command] of sent) {
          named.command(command, Infinity, name);
          plain.command(command);
        }
        const length = named.byteLength + (clockMs > 0 ? 8 : 0);
        const [record, bare] = [named.finish(origin, 10, 1, clockMs), plain.finish(origin, 10, 1, clockMs)];
        expect(record.length).toBe(length);
        expect(usersOf(record)).toEqual(sent.map(([name]) => name ?? null));
        expect(commandsOf(record)).toEqual(commandsOf(bare));
        expect(hashAfter(record)).toBe(hashAfter(bare));
        expect(withoutCommands(record)).toEqual(withoutCommands(bare));
      }),
      runs(50),
    );
  });

  test("a record without users has only its commands; with users, a mark for each change and each name once", () => {
    const bare = recordOf(["a", "b", "c", "d"].map((key) => [undefined, add(key, 1)]));
    expect([bare[1], bare.length]).toEqual([0, recordHeaderBytes + 4 * 13]);
    const named = recordOf([
      ["A", add("a", 1)],
      ["A", add("b", 1)],
      ["B", add("c", 1)],
      ["A", add("d", 1)],
    ]);
    expect(named[1]).toBe(8);
    expect([...named.subarray(bare.length)]).toEqual([0, 1, 1, 65, 2, 2, 1, 66, 1, 1, 10, 0, 0, 0]);
  });

  test("additions share a command only if they have the same user", () => {
    const [a, b] = [add("a", 1), add("b", 1)];
    const record = recordOf([
      ["ann", a],
      ["bob", b],
      ["ann", a],
      ["bob", b],
      ["bob", a],
      [undefined, a],
    ]);
    expect(usersOf(record)).toEqual(["ann", "bob", "bob", null]);
  });

  test("a command that is too long leaves no mark, nor does the record before", () => {
    const builder = new RecordBuilder();
    builder.command(get("a"), Infinity, "ann");
    builder.finish(origin, 10);
    expect(builder.command(get("a"), 1, "bob")).toBe(-1);
    builder.command(get("a"));
    builder.command(get("a"), Infinity, "ann");
    expect(usersOf(builder.finish(origin, 10))).toEqual([null, "ann"]);
  });

  test.each([
    ["cut off", [0, 1, 3, 65]],
    ["an unknown number", [0, 1, 1, 65, 1, 3]],
    ["a command that does not exist", [0, 1, 1, 65, 2, 0]],
    ["an empty name", [0, 1, 0]],
    ["a control character", [0, 1, 1, 27]],
  ])("bad marks give no command a user: %s", (_, marks) => {
    expect(readUsers(Uint8Array.from(marks), 2)).toEqual([null, null]);
  });

  test("the state machine does not look at the marks, but their length must fit the record", () => {
    const record = recordOf([["ann", add("a", 1)]]);
    expect(hashAfter(record.slice().fill(255, -10, -4))).toBe(hashAfter(record));
    for (const length of [0, 19, 20, 255]) expect(readRecordId(record.with(-4, length))).toBeUndefined();
    expect(readRecordId(record.subarray(0, recordHeaderBytes + 3))).toBeUndefined();
  });
});

describe.each([false, true])("a history (whole shard: %s)", (isWhole) => {
  /** The changes of the key `a`. Record n is written at 10 n ms. */
  function told(...records: readonly (readonly Sent[])[]): string[] {
    const lines: string[] = [];
    const history = new KeyHistory(new CounterMachine(), {
      name: { database: 0, key: bytesOf("a") },
      isWhole,
      take: ({ after, cause }) => lines.push(`${String(after)} ${cause.user ?? "-"}`),
    });
    history.finishLoad();
    records.forEach((sent, at) => history.apply(lsn(at + 1), recordOf(sent, at + 1, 10 * (at + 1))));
    return lines;
  }

  test("joins additions of one user only", () => {
    const users = ["ann", "ann", "ann", "bob", undefined, "ann"];
    const sent = users.flatMap((user, at): Sent[] => [
      ["eve", add("b", at)],
      [user, add("a", at === 1 ? 2 : 1)],
    ]);
    expect(told(sent)).toEqual(["1 ann", "4 ann", "5 bob", "6 -", "7 ann"]);
  });

  test("shows no user for an expiry", () => {
    expect(told([["ann", set("a", "5", 5)]], [["bob", add("a", 1)]])).toEqual(["5 ann", "null -", "1 bob"]);
  });

  test("keeps the user of transactions and commands that wait, whoever lets them go on", () => {
    const lines = told(
      [["ann", prepare(2, [set("a", "5")])]],
      [
        ["bob", prepare(1, [set("a", "7")])],
        ["eve", add("a", 1)],
      ],
      [[undefined, finish(2, true)]],
      [[undefined, finish(1, true)]],
    );
    expect(lines).toEqual(["5 ann", "7 bob", "8 eve"]);
  });

  test.each([
    ["another key", add("b", 1), "null -"],
    ["the same key", add("a", 1), "1 -"],
  ])("shows no user if the key expires because a transaction on %s moves log time", (_, operation, line) => {
    const later = decide(1, [operation], { preparedAtMs: 500 });
    expect(told([["ann", set("a", "5", 100)]], [["bob", later]])).toEqual(["5 ann", line]);
  });

  test.each([true, false])("shows no user if the key expires when a transaction frees it (commit: %s)", (commit) => {
    const lines = told(
      [["ann", set("a", "5", 15)]],
      [["bob", prepare(1, [add("a", 1)])]],
      [[undefined, finish(1, commit)]],
    );
    expect(lines).toEqual(["5 ann", "null -"]);
  });
});
