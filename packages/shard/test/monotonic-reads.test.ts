/** A caller that pipelines reads never gets an older value of a key after a newer one. */
import { lsn, SeededRandom } from "@quipu/core";
import { keySlot, SlotSet } from "@quipu/routing";
import { type Command, fieldName, type Operation, type ReadOperation } from "@quipu/state";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { Coordinator, type HandlerRequest, Router } from "../src/mod.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { ForwardingWorld } from "./forwarding/forwarding-world.ts";
import { memoryShards } from "./memory-shards.ts";
import { finishStep, prepareStep } from "./prepared-steps.ts";
import { get, text } from "./replica-world.ts";

const database = 0;
const add = (name: string): Operation => ({ type: "add", database, key: text(name), delta: 1 });
const getMany = (...names: string[]): ReadOperation => ({ type: "getMany", database, keys: names.map(text) });
const field = (name: string) => fieldName(database, text("h"), text(name));
const write = (command: Command) => ({ type: "write", command }) as const;
const read = (operation: ReadOperation) => ({ type: "read", operation }) as const;
const inOrder = (operation: ReadOperation) => ({ type: "readInOrder", operation }) as const;
const stale = (operation: ReadOperation) => ({ type: "readAfter", position: lsn(0), operation }) as const;

/** A router with a real coordinator. With three shards, the keys a, b and c are on different ones. */
async function world(count: number) {
  const shards = await memoryShards(count);
  const { clock } = shards;
  const identity = { node: 2, incarnation: 1 };
  const transactions = new Coordinator({ shards, clock, random: new SeededRandom(1), identity, protocol: "two" });
  onTestFinished(() => transactions.close());
  const router = new Router({ shards, transactions, clock });
  shards.sendAgain = (returned, slots): void => router.sendAgain(returned, slots);
  const deadlineMs = router.stampNowMs() + 60_000;
  const replicaOf = (key: string) => shards.handler(shards.map.shardOf(keySlot(text(key))));
  const apply = (key: string, command: Command): Promise<void> => {
    replicaOf(key).submit(new RecordingCaller(), 0, write(command));
    return clock.settle();
  };
  const caller = new RecordingCaller();
  let tag = 0;
  return {
    shards,
    transactions,
    replies: caller.replies,
    /** Applies another client's command on the shard of `key`. */
    apply,
    prepare: (key: string, operation = add(key)) => apply(key, prepareStep(1, deadlineMs, [operation])),
    finish: (key: string) => apply(key, finishStep(1, deadlineMs)),
    /** Delays the next request to the shard of `key`, as a network would. The returned function delivers it. */
    delayNext: (key: string) => {
      const replica = replicaOf(key);
      const submit = vi.spyOn(replica, "submit").mockImplementationOnce(() => undefined);
      return (): Promise<void> => {
        for (const request of submit.mock.calls.slice(0, 1)) replica.submit(...request);
        return clock.settle();
      };
    },
    send: (...requests: HandlerRequest[]): Promise<void> => {
      for (const request of requests) router.submit(caller, tag++, request);
      return clock.settle();
    },
  };
}

describe("over shards, while the first read is delayed and another client adds", () => {
  const size = read({ type: "databaseSize", database });

  test.each([
    ["MGET a b, GET a", [read(getMany("a", "b")), read(get("a"))], ["0:[1 nil]", "1:1"]],
    ["GET a, MGET a b", [read(get("a")), read(getMany("a", "b"))], ["0:1", "1:[1 nil]"]],
    ["MGET a b, MGET a c", [read(getMany("a", "b")), read(getMany("a", "c"))], ["0:[1 nil]", "1:[1 nil]"]],
    ["stale MGET a b, GET a", [stale(getMany("a", "b")), stale(get("a"))], ["0:[1 nil]", "1:1"]],
    ["DBSIZE, DBSIZE", [size, size], ["0:1", "1:1"]],
  ])("%s", async (_, requests, expected) => {
    const { send, delayNext, apply, replies } = await world(3);
    const deliver = delayNext("a");
    await send(...requests);
    await apply("a", add("a"));
    await deliver();
    expect(replies).toEqual(expected);
  });

  test("GET a, and GET a after the route to the key has changed", async () => {
    const { send, delayNext, apply, replies, shards } = await world(3);
    const deliver = delayNext("a");
    await send(read(get("a")));
    vi.spyOn(shards, "map", "get").mockReturnValue(shards.map.copy());
    await send(read(get("a")), read(get("a")));
    await apply("a", add("a"));
    await deliver();
    expect(replies).toEqual(["0:1", "1:1", "2:1"]);
  });

  test("a read of other keys does not wait", async () => {
    const { send, delayNext, apply, replies } = await world(3);
    const deliver = delayNext("a");
    await send(read(getMany("a", "b")), read(get("c")));
    await apply("c", add("c"));
    await deliver();
    expect(replies).toEqual(["0:[nil nil]", "1:nil"]);
  });
});

test("reads that wait for a common key share one transaction", async () => {
  const { send, apply, replies, transactions } = await world(3);
  await apply("a", add("a"));
  const run = vi.spyOn(transactions, "run");
  await send(...Array.from({ length: 20 }, () => [read(getMany("a", "b")), read(get("a"))]).flat());
  expect(replies).toEqual(Array.from({ length: 40 }, (_, tag) => `${tag}:${tag % 2 === 0 ? "[1 nil]" : "1"}`));
  expect(run).toHaveBeenCalledTimes(2);
});

test("a read in a shared transaction does not fail with a shard that it does not need", async () => {
  const { send, replies, shards } = await world(3);
  shards.handler(shards.map.shardOf(keySlot(text("c")))).close();
  await send(read(getMany("a", "b")), read(getMany("a", "c")), read(get("a")));
  for (let second = 0; second < 60; second++) {
    shards.clock.advance(1_000);
    await shards.clock.settle();
  }
  expect(replies).toEqual(["0:[nil nil]", expect.stringMatching(/^1:!/), "2:nil"]);
});

describe.each([
  ["among reads", read],
  ["behind a write", inOrder],
])("on one shard, %s, while the first read waits for a prepared transaction", (_, ask) => {
  test("MGET a b, GET a", async () => {
    const { send, prepare, apply, finish, replies } = await world(1);
    await prepare("b");
    await send(ask(getMany("a", "b")), ask(get("a")));
    await apply("a", add("a"));
    await finish("b");
    expect(replies).toEqual(["0:[1 1]", "1:1"]);
  });

  test("HGETALL h, HGET h g", async () => {
    const { send, prepare, apply, finish, replies } = await world(1);
    await prepare("h", { type: "add", ...field("f"), delta: 7 });
    await send(ask({ type: "fields", database, key: text("h"), what: "all" }), ask({ type: "get", ...field("g") }));
    await apply("h", { type: "add", ...field("g"), delta: 1 });
    await finish("h");
    expect(replies).toEqual([expect.stringContaining('"g" 1'), "1:1"]);
  });

  test("across a split", async () => {
    const { send, prepare, apply, finish, replies, shards } = await world(1);
    await prepare("{a}b");
    await send(ask(getMany("a", "{a}b")), ask(get("a")), ask(get("a")));
    const slot = keySlot(text("a"));
    shards.split(0, SlotSet.of([[slot, slot]]));
    await shards.clock.settle();
    await apply("a", add("a"));
    await finish("a");
    expect(replies).toEqual(["0:[1 1]", "1:1", "2:1"]);
  });
});

test("a read that waits behind another does not see the later writes of its pipeline", async () => {
  const { send, prepare, finish, replies } = await world(1);
  await prepare("{a}b");
  await send(inOrder(getMany("a", "{a}b")), inOrder(getMany("a", "c")), write(add("c")));
  await finish("a");
  expect(replies).toEqual(["0:[nil 1]", "1:[nil nil]", "2:1"]);
});

test.each([
  ["linearizable", read],
  ["stale", stale],
])("a forwarded %s read does not overtake one whose message was lost", async (_, ask) => {
  const nodes = await ForwardingWorld.open();
  const remoteShard = nodes.remoteShard();
  const [caller, other] = [new RecordingCaller(), new RecordingCaller()];
  remoteShard.submit(other, 0, write(add("a")));
  await nodes.pass(100, () => other.replies.length === 1);
  nodes.filter = () => false;
  remoteShard.submit(caller, 0, ask(get("a")));
  await nodes.pass(1);
  nodes.filter = () => true;
  remoteShard.submit(caller, 1, ask(get("a")));
  await nodes.pass(3);
  nodes.hosts[0]?.replica?.submit(other, 1, write(add("a")));
  await nodes.pass(10_000, () => caller.replies.length === 2);
  expect(caller.replies).toEqual(["0:2", "1:2"]);
});

test("a forwarded read keeps the epoch under which it was routed", async () => {
  const nodes = await ForwardingWorld.open();
  const remoteShard = nodes.remoteShard();
  const caller = new RecordingCaller();
  nodes.epoch = 0;
  remoteShard.submit(caller, 0, read(get("a")));
  nodes.epoch = 1;
  await nodes.pass(100);
  expect([caller.replies, nodes.epochsRefused]).toEqual([[], [0]]);
});
