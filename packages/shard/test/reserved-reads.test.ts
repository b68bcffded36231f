/**
 * A linearizable read waits for the transactions that were prepared before it, so it never misses a part of one that
 * another read has seen.
 */
import { createHash } from "node:crypto";
import { lsn } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import { type Command, fieldName, type Operation, type ReadOperation } from "@quipu/state";
import { describe, expect, test, vi } from "vitest";
import { type HandlerRequest, Router } from "../src/mod.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ForwardingWorld } from "./forwarding/forwarding-world.ts";
import { memoryShards } from "./memory-shards.ts";
import { finishStep, prepareStep } from "./prepared-steps.ts";
import { get, text } from "./replica-world.ts";
import { ScratchRunner } from "./scratch-runner.ts";

const database = 0;
const add = (name: string, delta: number): Operation => ({ type: "add", database, key: text(name), delta });
const field = (name: string) => fieldName(database, text("h"), text(name));
const addToField = (name: string, delta: number): Operation => ({ type: "add", ...field(name), delta });
const write = (command: Command): HandlerRequest => ({ type: "write", command });
const read = (operation: ReadOperation): HandlerRequest => ({ type: "read", operation });
const inOrder = (operation: ReadOperation): HandlerRequest => ({ type: "readInOrder", operation });
const inBatch = (expiresAtMs: number, ...operations: Operation[]): Command => ({
  type: "session",
  session: text("session"),
  expiresAtMs,
  number: 1,
  lowestOpen: 1,
  operations,
});

/** A router in front of one shard, on which the test prepares and finishes transactions. */
async function world() {
  const shards = await memoryShards(1);
  const router = new Router({ shards, transactions: new ScratchRunner(shards), clock: shards.clock });
  shards.sendAgain = (returned, slots): void => router.sendAgain(returned, slots);
  const deadlineMs = router.stampNowMs() + 60_000;
  const step = (command: Command, shard = 0): void =>
    shards.handler(shard).submit(new RecordingCaller(), 0, { type: "write", command });
  return {
    shards,
    router,
    deadlineMs,
    step,
    /** Sends a pipeline. Returns its replies, to which later ones are added. */
    async send(...requests: HandlerRequest[]): Promise<readonly string[]> {
      const caller = new RecordingCaller();
      for (const [tag, request] of requests.entries()) router.submit(caller, tag, request);
      await shards.clock.settle();
      return caller.replies;
    },
    async prepare(number: number, ...operations: Operation[]): Promise<void> {
      step(prepareStep(number, deadlineMs, operations));
      await shards.clock.settle();
    },
    async finish(number: number, commit = true, shard = 0): Promise<void> {
      step(finishStep(number, deadlineMs, commit), shard);
      await shards.clock.settle();
    },
  };
}

const source = text("return redis.call('HGET', KEYS[1], 'f')");
const hash = createHash("sha1").update(source).digest();

const reads: readonly (readonly [string, ReadOperation, string])[] = [
  ["GET", get("a"), "5"],
  ["MGET", { type: "getMany", database, keys: [text("free"), text("a")] }, "[nil 5]"],
  ["EXISTS of a hash", { type: "exists", database, keys: [text("h")] }, "1"],
  ["HGET", { type: "get", ...field("f") }, "7"],
  ["HGETALL", { type: "fields", database, key: text("h"), what: "all" }, '["f" 7]'],
  ["EVAL_RO", { type: "readScript", database, keys: [text("h")], args: [], hash, source }, '"$1\r\n7\r\n"'],
];

describe.each(reads)("%s", (_, operation, reply) => {
  test.each(["alone", "behind a write", "in a batch"])("%s waits for the transaction", async (how) => {
    const { send, prepare, finish, deadlineMs } = await world();
    await prepare(1, add("a", 5), addToField("f", 7));
    const batch = write(inBatch(deadlineMs, operation));
    const replies = await send(how === "alone" ? read(operation) : how === "in a batch" ? batch : inOrder(operation));
    expect(replies).toEqual([]);
    await finish(1);
    expect(replies).toEqual([how === "in a batch" ? expect.stringContaining(`[${reply}]]`) : `0:${reply}`]);
  });
});

test("other keys and fields, keys that a transaction only reads, and relaxed reads do not wait, and need no record", async () => {
  const { send, prepare, shards } = await world();
  await prepare(1, add("a", 5), addToField("f", 7), get("b"));
  const position = shards.machines[0]?.appliedLsn;
  const relaxed = { type: "readAfter", position: lsn(0), operation: get("a") } as const;
  const replies = await send(read(get("free")), read({ type: "get", ...field("g") }), read(get("b")), relaxed);
  expect(replies).toEqual(["0:nil", "1:nil", "2:nil", "3:nil"]);
  expect(shards.machines[0]?.appliedLsn).toBe(position);
  expect(await send({ type: "readInOrder", operation: get("a"), ifReserved: "ignore" })).toEqual(["0:nil"]);
});

test("a read neither waits for later transactions nor delays them, or additions of others", async () => {
  const { send, prepare, finish } = await world();
  await prepare(1, add("a", 1));
  await prepare(2, add("a", 10));
  const [alone, behind] = [await send(read(get("a")), read(get("free"))), await send(inOrder(get("a")))];
  await prepare(3, add("a", 100));
  expect(await send(write(add("a", 1000)))).toEqual(["0:1000"]);
  await finish(2);
  expect([alone, behind]).toEqual([[], []]);
  await finish(1, false);
  expect([alone, behind]).toEqual([["0:1010", "1:nil"], ["0:1010"]]);
  await finish(3);
  expect(await send(read(get("a")))).toEqual(["0:1110"]);
});

test("a read that waits does not see the later writes of its own pipeline", async () => {
  const { send, prepare, finish } = await world();
  await prepare(1, add("a", 5), addToField("f", 7));
  const many = inOrder({ type: "getMany", database, keys: [text("a"), text("b")] });
  const ofKeys = await send(write(add("a", 1)), many, write(add("b", 1)), inOrder(get("a")), write(add("a", 10)));
  const ofFields = await send(inOrder({ type: "get", ...field("f") }), write(addToField("f", 1)));
  await finish(1);
  expect(ofKeys).toEqual(["0:1", "1:[6 nil]", "2:1", "3:6", "4:16"]);
  expect(ofFields).toEqual(["0:7", "1:8"]);
});

test("nor one that follows the finish in the same record", async () => {
  const { router, prepare, step, deadlineMs, shards } = await world();
  await prepare(1, add("a", 5));
  const caller = new RecordingCaller();
  router.submit(caller, 0, inOrder(get("a")));
  step(finishStep(1, deadlineMs));
  router.submit(caller, 1, write(add("a", 1)));
  await shards.clock.settle();
  expect(caller.replies).toEqual(["0:5", "1:6"]);
});

describe("a command on a customer that waits is not overtaken on the customer's other keys", () => {
  const customer = { database, key: text("{c}") };
  const readAll = { type: "customer", ...customer, range: { afterMs: 0, untilMs: 1 } } as const;
  const erase = { type: "erase", ...customer } as const;
  const once = { type: "once", id: text("id"), retentionMs: 1_000, bornAtMs: null, command: erase } as const;

  test.each([
    ["Q.CUSTOMER", inOrder(readAll), /^0:(?!.*b\{c\}).*a\{c\}/],
    ["Q.ERASE", write(erase), /^0:1$/],
    ["Q.ONCE Q.ERASE", write(once), /^0:1$/],
  ])("%s, by a write", async (_, request, reply) => {
    const { send, prepare, finish } = await world();
    await prepare(1, add("a{c}", 5), get("a{c}"));
    const replies = await send(request, write(add("b{c}", 1)));
    await finish(1);
    expect(replies).toEqual([expect.stringMatching(reply), "1:1"]);
    expect(await send(read(get("b{c}")))).toEqual(["0:1"]);
  });

  test("Q.CUSTOMER, by a read", async () => {
    const { send, prepare, finish } = await world();
    await prepare(1, add("a{c}", 5));
    const replies = await send(read(readAll), read(get("b{c}")));
    await send(write(add("b{c}", 1)));
    await finish(1);
    expect(replies).toEqual([expect.stringContaining("b{c}"), "1:1"]);
  });
});

test("a read gets ABORTED after 5 s, and the transaction stays prepared", async () => {
  const { send, prepare, finish, shards } = await world();
  await prepare(1, add("a", 5));
  const first = await send(read(get("a")), read(get("free")));
  shards.clock.advance(4_999);
  const second = await send(read(get("a")));
  expect(first).toEqual([]);
  shards.clock.advance(1);
  expect([first, second]).toEqual([["0:!ABORTED/definite", "1:nil"], []]);
  await finish(1);
  expect(second).toEqual(["0:5"]);
});

test("reads go on waiting on the new shard after a split, in their order", async () => {
  const { send, prepare, finish, shards } = await world();
  await prepare(1, add("a", 5));
  const alone = await send(read(get("a")));
  const pipeline = await send(inOrder(get("a")), write(add("a", 1)), inOrder(get("a")));
  const slot = keySlot(text("a"));
  shards.split(0, SlotSet.of([[slot, slot]]));
  await shards.clock.settle();
  expect([alone, pipeline]).toEqual([[], []]);
  await finish(1, true, 1);
  expect([alone, pipeline]).toEqual([["0:5"], ["0:5", "1:6", "2:6"]]);
  expect(shards.fatal).toEqual([]);
});

test("a pipeline that a split returns leaves no barrier on the old shard", async () => {
  const { send, shards } = await world();
  const submit = vi.spyOn(shards.handler(0), "submit");
  const slot = keySlot(text("a"));
  shards.split(0, SlotSet.of([[slot, slot]]));
  const replies = send(write(add("a", 1)), inOrder(get("a")));
  submit.mockClear();
  expect(await replies).toEqual(["0:1", "1:1"]);
  expect(submit).not.toHaveBeenCalled();
});

test("a read that waits fails when its replica stops", async () => {
  const { send, prepare, shards } = await world();
  await prepare(1, add("a", 5));
  const replies = await send(read(get("a")));
  shards.replicas[0]?.close();
  expect(replies).toEqual(["0:!SHUTTING_DOWN/definite"]);
});

test("through a guest, a read waits without delaying the reads of other callers", async () => {
  const remoteShards = await ForwardingWorld.open();
  const remoteShard = remoteShards.remoteShard();
  const deadlineMs = remoteShards.clock.wallMs() + 60_000;
  const [coordinator, waiting, ordered, other] = [0, 1, 2, 3].map(() => new RecordingCaller()) as [
    RecordingCaller,
    RecordingCaller,
    RecordingCaller,
    RecordingCaller,
  ];
  remoteShard.submit(coordinator, 0, { type: "write", command: prepareStep(1, deadlineMs, [add("a", 5)]) });
  await remoteShards.pass(100, () => coordinator.replies.length === 1);
  remoteShard.submit(waiting, 0, { type: "read", operation: get("a") });
  remoteShard.submit(other, 0, { type: "read", operation: get("free") });
  remoteShard.submit(waiting, 1, { type: "read", operation: get("free") });
  remoteShard.submit(ordered, 0, { type: "readInOrder", operation: get("a") });
  await remoteShards.pass(20);
  expect([waiting.replies, ordered.replies, other.replies]).toEqual([[], [], ["0:nil"]]);
  remoteShard.submit(coordinator, 0, { type: "write", command: finishStep(1, deadlineMs) });
  await remoteShards.pass(20);
  expect([waiting.replies, ordered.replies]).toEqual([["0:5", "1:nil"], ["0:5"]]);
  expect(remoteShards.fatal).toEqual([]);
});
