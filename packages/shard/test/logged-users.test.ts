/**
 * The name of a caller's user reaches the log on every path: through the router, transactions, splits and remote
 * shards.
 */
import { createHash } from "node:crypto";
import { lsn, SeededRandom } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import { type Command, CounterMachine, KeyHistory, type Operation } from "@quipu/state";
import { expect, test } from "vitest";
import { Coordinator, type RequestHandler, Router } from "../src/mod.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ForwardingWorld } from "./forwarding/forwarding-world.ts";
import { memoryShards } from "./memory-shards.ts";
import { text } from "./replica-world.ts";

const add = (key: string, delta: number): Operation => ({ type: "add", database: 0, key: text(key), delta });

function send(
  handler: Pick<RequestHandler, "submit">,
  user: string | undefined,
  commands: readonly Command[],
): RecordingCaller {
  const caller = Object.assign(new RecordingCaller(), { user });
  for (const command of commands) handler.submit(caller, 0, { type: "write", command });
  return caller;
}

/** The value and the user of each change. `logs`: by shard; the key begins on `shard`. */
function told(key: string, logs: readonly (readonly Uint8Array[])[], shard = 0): string[] {
  const lines: string[] = [];
  const history = new KeyHistory(new CounterMachine(), {
    name: { database: 0, key: text(key) },
    isWhole: true,
    take: ({ after, cause }) => lines.push(`${String(after)} ${cause.user ?? "-"}`),
  });
  history.finishLoad();
  const follow = (records: readonly Uint8Array[] = []): void => {
    for (const record of records) {
      history.apply(lsn(history.machine.appliedLsn + 1), record);
      const { stateSplit } = history.machine;
      while (stateSplit?.next(Infinity) === true);
      if (stateSplit?.split.leaving.has(keySlot(text(key))) !== true) continue;
      history.continueOn(stateSplit.child);
      return follow(logs[stateSplit.split.child]);
    }
  };
  follow(logs[shard]);
  return lines;
}

test("the changes of a script over shards have their user, and come once", async () => {
  const shards = await memoryShards(2);
  const [{ clock }, identity] = [shards, { node: 1, incarnation: 1 }];
  const transactions = new Coordinator({ shards, clock, random: new SeededRandom(1), identity, protocol: "two" });
  const router = new Router({ shards, transactions, clock });
  const source = text("redis.call('INCR', 'a') redis.call('INCR', 'b')");
  const hash = new Uint8Array(createHash("sha1").update(source).digest());
  const script: Command = { type: "runScript", database: 0, keys: [text("a"), text("b")], args: [], hash, source };
  for (const user of ["ann", "bob"])
    for (const { replies } = send(router, user, [script]); replies.length === 0; clock.advance(1)) await clock.settle();
  transactions.close();
  const logs = shards.logs.map(({ records }) => records);
  for (const [shard, key] of ["b", "a"].entries()) expect(told(key, logs, shard)).toEqual(["1 ann", "2 bob"]);
});

const session = { type: "session", session: text("app"), expiresAtMs: 0, number: 1, lowestOpen: 1 } as const;

// The keys `a` and `b` are in different halves of the slots.
test.each([
  ["two shards", "two"],
  ["two shards", "three"],
  ["a shard that is split on their way", "two"],
] as const)("commands to %s have their user (%s phases)", async (where, protocol) => {
  const isSplit = where !== "two shards";
  const shards = await memoryShards(isSplit ? 1 : 2);
  const { clock } = shards;
  const identity = { node: 1, incarnation: 1 };
  const transactions = new Coordinator({ shards, clock, random: new SeededRandom(1), identity, protocol });
  const router = new Router({ shards, transactions, clock });
  let sentAgain = 0;
  shards.sendAgain = (returned, slots): void => {
    sentAgain += returned.length;
    router.sendAgain(returned, slots);
  };
  if (isSplit) shards.split(0, SlotSet.of([[8_192, 16_383]]));
  const commandsOf = (user: string): readonly Command[] => {
    const both = (delta: number): Operation[] => [add(`{a}${user}`, delta), add(`{b}${user}`, delta)];
    return [
      ...both(1),
      { type: "transaction", watches: [], conditions: [], atomicity: "all", operations: both(10) },
      // These wait in the router for the transaction.
      ...both(-100),
      { ...session, session: text(user), expiresAtMs: clock.wallMs() + 60_000, operations: both(1_000) },
    ];
  };
  const users = ["ann", "bob"];
  const callers = users.map((user) => send(router, user, commandsOf(user)));
  const settle = async (isDone: () => boolean): Promise<void> => {
    for (let turn = 0; turn < 2_000 && !isDone(); turn++) {
      await clock.settle();
      clock.advance(1);
    }
  };
  await settle(() => callers.every(({ replies }) => replies.length === 6));
  const flusher = send(router, "eve", [{ type: "flush", database: 0 }]);
  await settle(() => flusher.replies.length === 1);
  transactions.close();
  expect([shards.fatal, sentAgain]).toEqual([[], isSplit ? 12 : 0]);
  const logs = shards.logs.map(({ records }) => records);
  for (const user of users) {
    const lines = [...[1, 11, -89, 911].map((value) => `${value} ${user}`), "null eve"];
    expect(told(`{a}${user}`, logs, isSplit ? 0 : 1)).toEqual(lines);
    expect(told(`{b}${user}`, logs)).toEqual(lines);
  }
});

test("commands through a node without a replica have their user", async () => {
  const world = await ForwardingWorld.open();
  const remoteShard = world.remoteShard();
  const bytes = text("a");
  const callers = ["ann", "bob", undefined].map((user) => {
    const caller = Object.assign(new RecordingCaller(), { user });
    remoteShard.submit(caller, 0, { type: "add", database: 0, bytes, start: 0, end: 1, delta: 1 });
    return caller;
  });
  await world.pass(100, () => callers.every(({ replies }) => replies.length === 1));
  const records = world.common.entries.filter((record) => record !== undefined);
  expect(told("a", [records])).toEqual(["1 ann", "2 bob", "3 -"]);
  expect(world.fatal).toEqual([]);
});
