/**
 * Tests exceptions in apply: the error names the command, the machine stores nothing more, and voiding the command gets
 * past it.
 */
import { int64Max, lsn } from "@quipu/core";
import { replyText } from "@quipu/state/testing";
import { withVoided } from "@quipu/tables/common/record-header";
import { expect, test, vi } from "vitest";
import { ApplyFailure } from "../src/apply/apply-failure.ts";
import { type KeyChange, KeyHistory } from "../src/history/key-history.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import { type Command, operationsOf } from "../src/record/command.ts";
import { bytesOf } from "./support/arbitraries.ts";
import { applyRecord, buildRecord } from "./support/harness.ts";
import { finish, prepare, set } from "./transactions/shard-bench.ts";

const poison = 13;
const add = (key: string, delta: number) => ({ type: "add", database: 0, key: bytesOf(key), delta }) as const;
const once = (command: ReturnType<typeof add>): Command => {
  return { type: "once", id: bytesOf("id"), retentionMs: 1_000, bornAtMs: null, command };
};

function beforeApply(command: Command): void {
  if (operationsOf(command).some((each) => each.type === "add" && each.delta === poison)) throw new Error("a bug");
}

const recordOf = (number: number, ...commands: Command[]): Uint8Array =>
  buildRecord(commands, { number, stampMs: 1_000, clockMs: 1_001 }).record;
const valueOf = (machine: CounterMachine, key: string): string =>
  replyText(machine.read({ type: "get", database: 0, key: bytesOf(key) }));

function failureOf(records: readonly Uint8Array[], machine = new CounterMachine({ beforeApply })): ApplyFailure {
  expect(() => records.forEach((record, at) => machine.apply(lsn(at + 1), record))).toThrow(ApplyFailure);
  return machine.failure as ApplyFailure;
}

test("the failure names position and command, and the machine neither applies nor stores anything after it", () => {
  const machine = new CounterMachine({ beforeApply });
  const failure = failureOf([recordOf(1, add("a", 1), once(add("b", poison)))], machine);
  expect(failure).toMatchObject({ position: 1, commandId: { lsn: 1, command: 1 }, key: bytesOf("b") });
  expect(failure.what).toBe("command 1/1 (once: add)");
  expect(() => machine.freezeChanges()).toThrow("inside a record");
  expect(() => machine.snapshot()).toThrow("inside a record");
  expect(() => machine.apply(lsn(2), recordOf(2))).toThrow("inside another");
});

test.each([
  ["a run", [add("b", poison), add("b", poison)], ["e:INTERNAL", "e:INTERNAL"]],
  ["an idempotency key", [once(add("b", poison))], ["e:INTERNAL"]],
])("a voided command with %s does nothing, also for a history, and its neighbours are applied", (_, bad, replies) => {
  const record = recordOf(1, add("a", 1), ...bad, add("b", 2));
  const { commandId } = failureOf([record]);
  const marked = withVoided(record, commandId === undefined ? [] : [commandId]);
  const outcomes = applyRecord(new CounterMachine({ beforeApply }), lsn(1), marked);
  expect(typeof outcomes === "string" ? outcomes : outcomes.map(replyText)).toEqual(["i:1", ...replies, "i:2"]);
  const changes: KeyChange[] = [];
  const name = { database: 0, key: bytesOf("b") };
  const history = new KeyHistory(new CounterMachine(), { name, isWhole: false, take: (each) => changes.push(each) });
  history.finishLoad();
  history.apply(lsn(1), marked);
  expect(history.value).toBe(2);
  expect(changes).toHaveLength(1);
});

test("a command that has waited for a transaction is voided in the record that lets it run", () => {
  const records = [
    recordOf(1, prepare(1, [set("a", "5")])),
    recordOf(2, add("a", poison), add("a", 1)),
    recordOf(3, finish(1, true)),
  ];
  const commandId = { lsn: lsn(2), command: 0 };
  expect(failureOf(records)).toMatchObject({ position: 3, commandId });
  const machine = new CounterMachine({ beforeApply });
  records.forEach((record, at) => machine.apply(lsn(at + 1), at === 2 ? withVoided(record, [commandId]) : record));
  expect(valueOf(machine, "a")).toBe("i:6");
  expect(machine.keysWithIntents).toBe(0);
});

test.each([65_536, 200_000])("a key of %i bytes throws nothing in a branch, or in a command that waits", (length) => {
  const machine = new CounterMachine();
  const get = { type: "get", database: 0, key: new Uint8Array(length) } as const;
  const waiting = { type: "getMany", database: 0, keys: [get.key, bytesOf("a")] } as const;
  machine.apply(lsn(1), recordOf(1, prepare(1, [get, add("a", 1)]), waiting));
  expect(machine.hasWaiting).toBe(true);
  machine.apply(lsn(2), recordOf(2, finish(1, true)));
  expect([valueOf(machine, "a"), machine.keysWithIntents]).toEqual(["i:1", 0]);
});

test("a voided prepare reserves nothing", () => {
  const record = recordOf(1, prepare(1, [add("a", poison)]));
  const { commandId, what } = failureOf([record]);
  expect(what).toBe('command 1/0 (step "prepare" of a transaction: add)');
  const machine = new CounterMachine({ beforeApply });
  machine.apply(lsn(1), withVoided(record, commandId === undefined ? [] : [commandId]));
  expect([machine.keysWithIntents, machine.hasTransactions]).toEqual([0, false]);
});

test("a voided finish gives up the change that cannot be stored, so that the same step passes when it comes again", () => {
  const withBrokenPromise = (): CounterMachine => {
    const machine = new CounterMachine();
    machine.apply(lsn(1), recordOf(1, add("a", 1), prepare(1, [add("a", 1)], { remembers: true })));
    const { counters } = machine["state"];
    counters.setValue(counters.find(0, bytesOf("a")), int64Max);
    return machine;
  };
  const [failed, machine] = [withBrokenPromise(), withBrokenPromise()];
  const record = recordOf(2, finish(1, true));
  const commandId = { lsn: lsn(2), command: 0 };
  expect(() => failed.apply(lsn(2), record)).toThrow("admitted past 64 bits");
  expect(failed.failure).toMatchObject({ commandId, key: bytesOf("a") });
  machine.apply(lsn(2), withVoided(record, [commandId]));
  machine.apply(lsn(3), recordOf(3, finish(1, true), add("a", -1)));
  expect([valueOf(machine, "a"), machine.keysWithIntents]).toEqual([`i:${int64Max - 1n}`, 0]);
});

test("a step that fails although it is voided is not offered for voiding again", () => {
  const machine = new CounterMachine();
  machine.apply(lsn(1), recordOf(1, prepare(1, [add("a", 1)])));
  vi.spyOn(machine["state"].branches, "release").mockImplementation(() => expect.fail("a bug"));
  const record = withVoided(recordOf(2, finish(1, true)), [{ lsn: lsn(2), command: 0 }]);
  expect(() => machine.apply(lsn(2), record)).toThrow("a bug");
  expect(machine.failure?.commandId).toBeUndefined();
});
