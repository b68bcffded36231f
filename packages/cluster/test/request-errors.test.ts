/** An exception before the log, or after it, ends only the request that caused it. */
import { SeededRandom } from "@quipu/core";
import type { RequestHandler, HandlerRequest } from "@quipu/shard";
import { RecordingCaller } from "@quipu/shard/testing";
import { TestCluster } from "@quipu/simulator/testing";
import type { Command, ReadOperation } from "@quipu/state";
import { expect, test } from "vitest";
import { ClusterHandler } from "../src/mod.ts";

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
const add = (key: string) => ({ type: "add", database: 0, key: bytes(key), delta: 1 }) as const;
const write = (command: Command): HandlerRequest => ({ type: "write", command });
const both = { type: "transaction", watches: [], conditions: [], atomicity: "all" } as const;
/** Its encoder throws after it has written some bytes. */
const badOnce = (command: Extract<Command, { type: "once" }>["command"]): HandlerRequest =>
  write({ type: "once", id: bytes("id"), retentionMs: 1_000, bornAtMs: -1, command });

async function open(shards: number): Promise<(...requests: HandlerRequest[]) => Promise<readonly string[]>> {
  const cluster = new TestCluster(1, { shards });
  await cluster.startAll();
  await cluster.run(100);
  const options = {
    node: cluster.host(1).up,
    clock: cluster.clock,
    random: new SeededRandom(1),
    protocol: "two",
  } as const;
  const handler: RequestHandler = new ClusterHandler(options).handler;
  const caller = new RecordingCaller();
  return async (...requests) => {
    for (const [tag, request] of requests.entries()) handler.submit(caller, tag, request);
    await cluster.until(() => caller.replies.length === requests.length);
    expect(cluster.host(1).fatal).toEqual([]);
    return caller.replies.splice(0);
  };
}

test("a command that cannot be encoded fails alone, and its neighbours in the record are applied", async () => {
  const ask = await open(1);
  expect(await ask(write(add("a")), badOnce(add("a")), write(add("a")))).toEqual([
    "0:1",
    "1:!INTERNAL/definite",
    "2:2",
  ]);
});

test("a read that throws fails alone, in the middle of a record and outside of one", async () => {
  const ask = await open(1);
  const broken = Object.defineProperty({ type: "get", database: 0, key: bytes("a") }, "database", {
    get() {
      throw new Error("a bug");
    },
  }) as ReadOperation;
  expect(await ask(write(add("a")), { type: "readInOrder", operation: broken }, write(add("a")))).toEqual([
    "0:1",
    "1:!INTERNAL/definite",
    "2:2",
  ]);
  expect(await ask({ type: "read", operation: broken })).toEqual(["0:!INTERNAL/definite"]);
});

test("a request that cannot be routed fails at its place", async () => {
  const ask = await open(2);
  const broken = write({ ...both, operations: undefined } as unknown as Command);
  expect(await ask(write(add("a")), broken, write(add("a")))).toEqual(["0:1", "1:!INTERNAL/definite", "2:2"]);
});

test("an exception while a request waits behind others leaves them in doubt, and later requests work", async () => {
  const ask = await open(2);
  // The second one has to wait for the first, so the router copies it.
  const replies = await ask(write({ ...both, operations: [add("a"), add("b")] }), badOnce(add("a")));
  expect(replies).toEqual(["0:!INDOUBT/unknown", "1:!INDOUBT/unknown"]);
  expect(await ask(write(add("c")))).toEqual(["0:1"]);
});

test("a transaction over shards that the coordinator cannot handle fails alone", async () => {
  const ask = await open(2);
  const broken = { ...add("b"), delta: 0.5 };
  const once = { type: "once", id: bytes("id"), retentionMs: 1_000, bornAtMs: null } as const;
  const replies = await ask(write({ ...once, command: { ...both, operations: [add("a"), broken] } }));
  expect(replies).toEqual(["0:!INTERNAL/definite"]);
  expect(await ask(write({ ...both, operations: [add("a"), add("b")] }))).toEqual(["0:[1 1]"]);
});
