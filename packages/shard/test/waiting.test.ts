/**
 * Callers whose commands wait for a transaction over several shards: they are answered later, in order, and never
 * forgotten.
 */
import { type Command, decodeStepAnswer, type Operation, type OutcomeValue, type TransactionStep } from "@quipu/state";
import { expect, test } from "vitest";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { memoryShards, type MemoryShards } from "./memory-shards.ts";
import { finishStep, prepareStep } from "./prepared-steps.ts";

const key = (name: string): { readonly database: 0; readonly key: Uint8Array } => ({
  database: 0,
  key: new TextEncoder().encode(name),
});
const set = (name: string, value: string): Operation => ({
  type: "set",
  ...key(name),
  value: new TextEncoder().encode(value),
  condition: "always",
  returnPrevious: false,
  expiry: { type: "clear" },
});

interface World extends MemoryShards {
  readonly caller: RecordingCaller;
  write(tag: number, command: Command): void;
  get(tag: number, name: string): void;
  add(tag: number, name: string): void;
  prepare(number: number, ...operations: Operation[]): Promise<string>;
  finish(number: number): Promise<string>;
}

/** One shard with transactions that other nodes coordinate. */
async function world(): Promise<World> {
  const shards = await memoryShards(1);
  const [replica] = shards.replicas as [MemoryShards["replicas"][number]];
  const caller = new RecordingCaller();
  const deadlineMs = replica.stampNowMs() + 60_000;
  const answers: OutcomeValue[] = [];
  const coordinator = new RecordingCaller();
  coordinator.deliver = (_, outcome) => void answers.push(outcome);
  const step = async (command: TransactionStep): Promise<string> => {
    replica.submit(coordinator, 0, { type: "write", command });
    await shards.clock.settle();
    const answer = answers.pop();
    return answer === undefined ? "nothing" : decodeStepAnswer(answer).type;
  };
  return {
    ...shards,
    caller,
    write: (tag, command) => replica.submit(caller, tag, { type: "write", command }),
    get: (tag, name) => replica.submit(caller, tag, { type: "readInOrder", operation: { type: "get", ...key(name) } }),
    add: (tag, name) =>
      replica.submit(caller, tag, {
        type: "add",
        database: 0,
        bytes: key(name).key,
        start: 0,
        end: name.length,
        delta: 1,
      }),
    prepare: (number, ...operations) => step(prepareStep(number, deadlineMs, operations)),
    finish: (number) => step(finishStep(number, deadlineMs)),
  };
}

test("replies to a caller stay in order, and its reads return its earlier writes, not later ones", async () => {
  const { caller, clock, write, get, add, prepare, finish, replicas, fatal } = await world();
  expect(await prepare(1, set("a", "held"))).toBe("prepared");
  expect(await prepare(2, set("b", "held"))).toBe("prepared");
  write(1, set("a", "1"));
  write(2, set("b", "1"));
  get(3, "b");
  write(4, set("b", "2"));
  add(5, "b");
  add(6, "b");
  get(7, "c");
  add(8, "c");
  replicas[0]?.submit(caller, 9, { type: "localReply" });
  await clock.settle();
  const other = new RecordingCaller();
  replicas[0]?.submit(other, 1, { type: "write", command: set("d", "1") });
  await clock.settle();
  expect(other.replies).toEqual(["1:ok"]);
  expect(await finish(2)).toBe("committed");
  expect(caller.replies).toEqual([]);
  expect(await finish(1)).toBe("committed");
  expect(caller.replies).toEqual(["1:ok", "2:ok", "3:1", "4:ok", "5:3", "6:4", "7:nil", "8:1", "9:localReply"]);
  expect(fatal).toEqual([]);
});

test("a waiting step does not delay others of the same coordinator", async () => {
  const { prepare, finish } = await world();
  expect(await prepare(5, set("a", "held"))).toBe("prepared");
  expect(await prepare(3, set("a", "older"))).toBe("nothing");
  expect(await prepare(4, set("b", "other"))).toBe("prepared");
  // Its own answer comes first, then those of waiting commands.
  expect(await finish(5)).toBe("prepared");
});

test("log time advances while commands wait, so that none waits forever", async () => {
  const { caller, clock, write, prepare, replicas } = await world();
  await prepare(1, set("a", "held"));
  write(1, set("a", "1"));
  let isDrained = false;
  await clock.settle();
  void replicas[0]?.drain().then(() => (isDrained = true));
  clock.advance(4_900);
  await clock.settle();
  expect([caller.replies, isDrained]).toEqual([[], false]);
  clock.advance(300);
  await clock.settle();
  expect([caller.replies, isDrained]).toEqual([["1:!ABORTED"], true]);
});

test("waiting callers get an unknown outcome when the replica or the log stops", async () => {
  const { caller, write, get, clock, prepare, replicas } = await world();
  await prepare(1, set("a", "held"));
  write(1, set("a", "1"));
  get(2, "a");
  await clock.settle();
  replicas[0]?.close();
  expect(caller.replies).toEqual(["1:!INDOUBT/unknown", "2:!SHUTTING_DOWN/definite"]);
});
