/** A change that a replica refuses because other slots have filled the shard or a session is in no history. */
import { ByteWriter, lsn } from "@quipu/core";
import { resourceBits } from "@quipu/tables/common/owners";
import { eachEntry, writeEntry } from "@quipu/tables/common/store-entry";
import { describe, expect, test } from "vitest";
import { KeyHistory } from "../src/history/key-history.ts";
import { CounterMachine } from "../src/machine/machine.ts";
import { senderOf } from "../src/record/record-users.ts";
import { RecordBuilder } from "../src/record/record.ts";
import { scriptOf } from "../src/testing/scripts.ts";
import { bytesOf } from "./support/arbitraries.ts";
import { hold, settleWith } from "./support/hold-commands.ts";
import { lock } from "./support/lock-commands.ts";
import { add, decide, exists, finish, get, prepare, set } from "./transactions/shard-bench.ts";

const name = { database: 0, key: bytesOf("a") };
const times = (length, make) => Array.from({ length }, (_, at) => make(at));
const batch = (session, number, operations, lowestOpen = 1) => ({
  type: "session",
  session: bytesOf(session),
  expiresAtMs: 9_000,
  number,
  lowestOpen,
  operations,
});
const increment = add("a", 1);
const isLocked = { type: "locked", database: 0, key: bytesOf("{a}l"), value: 1 };
const guarded = { type: "transaction", watches: [], conditions: [isLocked], atomicity: "all", operations: [increment] };
// The replay has no "b", so it refuses this transaction.
const onExisting = prepare(1, [], { work: { ...prepare(1, [add("b", 1)]).work, conditions: [exists("b", true)] } });
const long = set("b", "x".repeat(50_000));
const longReply = { type: "runScript", ...scriptOf("return string.rep('x', 50000)", ["b"]) };

/** Returns the value of "a" on a replica, and in a history that begins with a backup after `backedUp` commands. */
function replay(limits, commands, backedUp = 0) {
  const replica = new CounterMachine(limits);
  const history = new KeyHistory(new CounterMachine(limits), { name, isWhole: false, take: () => undefined });
  for (const [at, { sender, stampMs = 10, ...command }] of commands.entries()) {
    if (at === backedUp) {
      const stored = new ByteWriter();
      for (const entry of replica.snapshot()) writeEntry(stored, entry.key, entry.value);
      eachEntry(stored.bytes(), (entry) => history.load(entry));
      history.finishLoad();
    }
    const builder = new RecordBuilder();
    if (command.type === "add") builder.add(0, command.key, 0, command.key.length, command.delta);
    else builder.command(command, Infinity, sender);
    const record = builder.finish({ node: 7, incarnation: 1, number: at + 1 }, stampMs);
    replica.apply(lsn(at + 1), record);
    if (at >= backedUp) history.apply(lsn(at + 1), record);
  }
  return { real: replica.read({ type: "get", ...name }).value ?? null, shown: history.isTied ? "tied" : history.value };
}

describe.each([
  ["keys", { keysMax: 20 }, times(20, (at) => add(`{b}${at}`, 1)), [increment]],
  ["stored bytes", { storedBytesMax: 50_001 }, [long], [increment]],
  [
    "holds",
    { holdsMax: 20 },
    times(20, (at) => hold(`{b}${at}`, 1_000, { b: 1 })),
    [hold("{a}h", 1_000, { a: 1 }), settleWith("{a}h", { a: 1 })],
  ],
  ["locks", { lockContendersMax: 2 }, [lock("b"), lock("c")], [lock("{a}l"), guarded]],
  ["sessions", { sessionsMax: 1 }, [batch("t", 1, [add("b", 1)])], [batch("s", 1, [increment])]],
  ["replies of a session", { sessionRepliesMax: 1 }, [batch("s", 1, [add("b", 1)])], [batch("s", 2, [increment])]],
  [
    "reply bytes of a session",
    { sessionReplyBytesMax: 50_000 },
    [long, batch("s", 1, [get("b")])],
    [batch("s", 2, [increment])],
  ],
  [
    "reply bytes of all sessions",
    { sessionsReplyBytesMax: 50_000 },
    [batch("t", 1, [longReply])],
    [batch("s", 1, [increment])],
  ],
  ["transactions", { transactionsMax: 1 }, [add("b", 1), onExisting], [decide(2, [increment])]],
  ["transaction bytes", { transactionBytesMax: 50_000 }, [long, prepare(1, [get("b")])], [decide(2, [increment])]],
  ...[{ waitingCommandsMax: 1 }, { waitingBytesMax: 1 }].map((limits) => [
    Object.keys(limits)[0],
    limits,
    [prepare(1, [set("b", "1")]), set("b", "2")],
    [prepare(2, [set("a", "5")]), increment, finish(2, false)],
  ]),
])("the limit of %s", (_, limits, filling, own) => {
  test.each([...new Set([0, 1, filling.length])])("hides no refusal, with %i commands in the backup", (backedUp) => {
    const { real, shown } = replay(limits, [...filling, ...own], backedUp);
    expect(real).toBe(null);
    expect([null, "tied"]).toContain(shown);
  });

  test("leaves a replay of one slot while it is far away", () => {
    expect(replay({}, [...filling, ...own])).toEqual({ real: 1, shown: 1 });
  });
});

test("a batch in another slot opens no session for a user that is at its limit", () => {
  const sender = senderOf("ann", resourceBits.sessions);
  const commands = [batch("s", 1, [add("b", 1)]), batch("s", 2, [increment])].map((each) => ({ ...each, sender }));
  expect(replay({}, commands)).toEqual({ real: null, shown: null });
});

test("acknowledged replies do not count", () => {
  const commands = [...times(50, (at) => batch("s", at + 1, [longReply], at + 1)), batch("s", 51, [increment], 51)];
  expect(replay({}, commands)).toEqual({ real: 1, shown: 1 });
});

test("transactions and waiting commands that have ended do not count", () => {
  const limits = { transactionsMax: 50, waitingCommandsMax: 50 };
  const others = times(100, (at) => {
    const [stampMs, deadlineMs] = [1_000 * (at + 1), 1_000 * (at + 2)];
    return [prepare(at + 2, [add("b", 1)]), finish(at + 2, true)].map((each) => ({ ...each, stampMs, deadlineMs }));
  });
  const own = [prepare(1, [set("a", "5")]), increment, finish(1, false)];
  const commands = [...others.flat(), ...own.map((each) => ({ ...each, stampMs: 100_000, deadlineMs: 101_000 }))];
  expect(replay(limits, commands)).toEqual({ real: 1, shown: 1 });
});
