/** A machine compares its state with the hashes that records carry (docs/design/replays.md). */
import { lsn } from "@quipu/core";
import { keySlot, slotCount, SlotSet } from "@quipu/routing";
import {
  type LoggedHash,
  readRecordId,
  withEndHash,
  withoutCommands,
  withVoided,
} from "@quipu/tables/common/record-header";
import { describe, expect, test } from "vitest";
import { KeyHistory } from "../src/history/key-history.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import { HashMismatch } from "../src/machine/replay-check.ts";
import type { Command } from "../src/record/command.ts";
import { commandsOf, RecordBuilder } from "../src/record/record.ts";

const key = new TextEncoder().encode("a");
const add = (delta: number): Command => ({ type: "add", database: 0, key, delta });

/** A log of version 1.0.0, whose records carry the newest hash of their writer. */
class WrittenLog {
  readonly machine = new CounterMachine({ version: "1.0.0" });
  readonly records: Uint8Array[] = [];

  write(
    stampMs: number,
    commands: readonly Command[],
    hash: LoggedHash | null = this.machine.check.newest ?? null,
  ): this {
    const builder = new RecordBuilder();
    for (const command of commands) builder.command(command);
    const number = this.records.length + 1;
    this.records.push(builder.finish({ node: 1, incarnation: 1, number, hash: hash ?? undefined }, stampMs));
    this.machine.apply(lsn(number), this.records.at(-1) as Uint8Array);
    while (this.machine.stateSplit?.next(Infinity) === true);
    return this;
  }

  get present(): LoggedHash {
    return { position: this.records.length, hash: this.machine.stateHash(), version: "1.0.0" };
  }

  endWithHash(isConfirmed = true): this {
    this.records.push(withEndHash(this.records.pop() as Uint8Array, { ...this.present, isConfirmed }));
    return this;
  }

  replay(machine: CounterMachine): CounterMachine {
    for (const [index, record] of this.records.entries()) {
      if (index >= machine.appliedLsn) machine.apply(lsn(index + 1), record);
      while (machine.stateSplit?.next(Infinity) === true);
    }
    return machine;
  }
}

/** A machine that refuses every new key, and so computes other numbers. */
const differing = (version = "1.1.0"): CounterMachine => new CounterMachine({ version, keysMax: 0 });

test("a record keeps its commands and its other trailers beside both hashes", () => {
  const hash = { position: 7, hash: "0123456789abcdef", version: "1.0.0-rc.1" };
  const endHash = { position: 9, hash: "fedcba9876543210", version: "1.0.1", isConfirmed: false };
  const voided = [{ lsn: lsn(9), command: 0 }];
  const builder = new RecordBuilder();
  builder.command(add(1), Infinity, "shop");
  const record = builder.finish({ node: 1, incarnation: 1, number: 1, hash }, 5, 1, 6);
  const marked = withEndHash(withVoided(record, voided), endHash);
  expect(readRecordId(marked)).toMatchObject({ hash, endHash, voided, clockMs: 6 });
  expect(commandsOf(marked)).toEqual([add(1)]);
  expect(readRecordId(withoutCommands(record))).toMatchObject({ hash: undefined, commandCount: 0 });
  expect(readRecordId(marked.with(-1, 255))).toBeUndefined();
});

describe("a hash in the log", () => {
  const log = new WrittenLog().write(1_000, [add(1)]).write(1_001, [add(1)], null);
  log.write(1_002, [add(1)]);

  test("lets another version pass that computes the same state", () => {
    expect(log.replay(new CounterMachine({ version: "1.1.0" })).check.checkedUpTo).toBe(1);
  });

  test("stops a version that computes another state, before that record, and names both versions", () => {
    const machine = differing();
    expect(() => log.replay(machine)).toThrow(/Quipu 1\.0\.0 had .* at position 1, but .* Quipu 1\.1\.0 has/);
    expect(machine.logTimeMs).toBe(1_001);
    expect(() => machine.freezeChanges()).toThrow("frozen inside a record");
  });

  test("may name the record before it, where no machine would hash by itself", () => {
    const idle = new WrittenLog().write(1, [add(1)]);
    idle.write(2, [], idle.present);
    expect(() => idle.replay(differing())).toThrow(HashMismatch);
  });

  test("is passed over by a replay that begins after its position, and the next one covers that state", () => {
    const wrong = differing();
    for (const position of [1, 2]) wrong.apply(lsn(position), log.records[position - 1] as Uint8Array);
    const loaded = new CounterMachine();
    for (const entry of wrong.snapshot()) loaded.loadEntry(entry.key, entry.value);
    loaded.finishLoad();
    loaded.workOffBacklog(Infinity);
    expect(log.replay(loaded).check.checkedUpTo).toBe(0);
    log.write(2_000, []).write(2_001, []);
    expect(() => log.replay(loaded)).toThrow("at position 4");
  });

  test("makes the history of one slot begin again with all slots, if it is of another version", () => {
    const historyOf = (machine: CounterMachine, isWhole: boolean): KeyHistory => {
      const history = new KeyHistory(machine, { name: { database: 0, key }, isWhole, take: () => undefined });
      history.finishLoad();
      for (const [index, record] of log.records.entries()) history.apply(lsn(index + 1), record);
      return history;
    };
    expect(historyOf(new CounterMachine({ version: "1.0.0" }), false).isTied).toBe(false);
    expect(historyOf(differing(), false).isTied).toBe(true);
    expect(() => historyOf(differing(), true)).toThrow(HashMismatch);
  });
});

describe("the hash at the end of a copy", () => {
  test("covers the records after the last hash in the log", () => {
    const log = new WrittenLog().write(1, [add(1)]).endWithHash();
    expect(log.replay(new CounterMachine()).check.checkedUpTo).toBe(1);
    expect(() => log.replay(differing("1.0.0"))).toThrow(HashMismatch);
  });

  test("stops only other versions at once if no majority has confirmed it", () => {
    const log = new WrittenLog().write(1, [add(1)]).endWithHash(false);
    expect(log.replay(new CounterMachine({ version: "1.0.0" })).check.checkedUpTo).toBe(1);
    expect(log.replay(differing("1.0.0")).check.doubt).toBeInstanceOf(HashMismatch);
    expect(() => log.replay(differing())).toThrow(HashMismatch);
  });

  test("of a wrong leader is outvoted by the next equal hash", () => {
    const log = new WrittenLog().write(1, [add(1)]);
    const wrong = { ...log.present, hash: "0".repeat(16), isConfirmed: false };
    log.records[0] = withEndHash(log.records[0] as Uint8Array, wrong);
    const machine = log.replay(new CounterMachine({ version: "1.0.0" }));
    expect(machine.check.doubt).toBeDefined();
    expect(log.write(2, [], log.present).replay(machine).check.doubt).toBeUndefined();
  });

  test("is that of the divided state if the last record splits the shard", () => {
    const leaving = SlotSet.of([[keySlot(key), keySlot(key)]]);
    const staying = SlotSet.of([[0, slotCount - 1]]).without(leaving);
    const log = new WrittenLog().write(1, [add(1)]);
    log.write(2, [{ type: "split", child: 1, epoch: 2, base: lsn(100), leaving, staying }]).endWithHash();
    expect(log.replay(new CounterMachine()).check.checkedUpTo).toBe(2);
  });
});

describe("after a voided command", () => {
  const voided = (): WrittenLog => {
    const log = new WrittenLog().write(1_000, [add(1)]).write(1_001, [add(1)]);
    log.records[0] = withVoided(log.records[0] as Uint8Array, [{ lsn: lsn(1), command: 0 }]);
    return log;
  };
  /** Applies the first record of a node's start, with this hash of the present state. */
  const start = (machine: CounterMachine, incarnation: number, hash: string): void => {
    const { appliedLsn: position, epoch } = machine;
    const origin = { node: 1, incarnation, number: 1, epoch, hash: { position, hash, version: "1.0.0" } };
    machine.workOffBacklog(Infinity);
    machine.apply(lsn(position + 1), new RecordBuilder().finish(origin, 1_002));
  };

  test("hashes from before the decision stop nothing, also after a restart, and those after an equal one do", () => {
    const log = voided();
    const machine = log.replay(new CounterMachine());
    start(machine, 2, log.present.hash);
    expect(machine.check.doubt).toBeDefined();
    start(machine, 3, machine.stateHash());
    expect(machine.check.doubt).toBeUndefined();
    expect(() => start(machine, 4, log.present.hash)).toThrow(HashMismatch);
  });

  test("the same goes for the child of a split", () => {
    const leaving = SlotSet.of([[keySlot(key), keySlot(key)]]);
    const staying = SlotSet.of([[0, slotCount - 1]]).without(leaving);
    const machine = voided().replay(new CounterMachine());
    const builder = new RecordBuilder();
    builder.command({ type: "split", child: 1, epoch: 2, base: lsn(100), leaving, staying });
    machine.apply(lsn(3), builder.finish({ node: 1, incarnation: 1, number: 3 }, 1_002));
    const split = machine.stateSplit as NonNullable<CounterMachine["stateSplit"]>;
    while (split.next(Infinity));
    start(split.child, 1, "0".repeat(16));
    start(split.child, 2, split.child.stateHash());
    expect(() => start(split.child, 3, "0".repeat(16))).toThrow(HashMismatch);
  });
});
