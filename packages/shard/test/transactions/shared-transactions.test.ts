/** Scripts, additions and holds of several clients share a transaction, and none gets another reply for that. */
import { createHash } from "node:crypto";
import { SeededRandom } from "@quipu/core";
import type { Command, Operation, OutcomeValue, TransactionCommand } from "@quipu/state";
import { replyText } from "@quipu/state/testing";
import { expect, test } from "vitest";
import { Coordinator, Router } from "../../src/mod.ts";
import { RecordingCaller } from "../../src/testing/recording-caller.ts";
import { memoryShards } from "../memory-shards.ts";
import { bytes } from "./random-commands.ts";

function script(text: string, isSent = true): Operation {
  const [hash, source] = [new Uint8Array(createHash("sha1").update(text).digest()), isSent ? bytes(text) : null];
  return { type: "runScript", database: 0, keys: ["a", "b"].map(bytes), args: [], hash, source };
}

let incarnation = 0;

const count = script("redis.call('INCR', 'a') return redis.call('INCR', 'b')");

/**
 * Begins all scripts at once, `pipelined` of them for each caller. Returns their replies, and the number of branches that
 * a shard has prepared.
 */
async function runAll(
  scripts: readonly Command[],
  pipelined = 1,
  given?: Awaited<ReturnType<typeof memoryShards>>,
): Promise<{ replies: readonly string[]; prepared: number }> {
  const shards = given ?? (await memoryShards(2));
  const [{ clock }, random, identity] = [shards, new SeededRandom(1), { node: 1, incarnation: ++incarnation }];
  const coordinator = new Coordinator({ shards, clock, random, identity, protocol: "two" });
  const router = new Router({ shards, transactions: coordinator, clock });
  const replies = scripts.map(() => "");
  const note = (at: number, text: string): void => void (replies[at] = /[A-Z_]+|\d+/.exec(text)?.[0] ?? text);
  for (let first = 0; first < scripts.length; first += pipelined) {
    const caller = Object.assign(new RecordingCaller(), {
      deliver: (at: number, outcome: OutcomeValue) => note(at, replyText(outcome)),
      fail: (at: number, error: Error) => note(at, error.message),
    });
    for (const [at, command] of scripts.slice(first, first + pipelined).entries())
      router.submit(caller, first + at, { type: "write", command });
  }
  for (; replies.includes(""); clock.advance(1)) await clock.settle();
  coordinator.close();
  return { replies, prepared: Math.max(...shards.machines.map(({ preparedCount }) => preparedCount)) };
}

test("fifty scripts on the same keys take two transactions", async () => {
  const replies = Array.from({ length: 50 }, (_, at) => String(at + 1));
  expect(await runAll(replies.map(() => count))).toEqual({ replies, prepared: 4 });
  expect(
    await runAll(
      replies.map(() => count),
      50,
    ),
  ).toEqual({ replies, prepared: 4 });
});

test("pipelines share transactions with each other, and each keeps its order", async () => {
  const { replies, prepared } = await runAll(Array<Operation>(40).fill(count), 4);
  expect(new Set(replies).size).toBe(40);
  expect(replies.filter((reply, at) => at % 4 > 0 && !(Number(reply) > Number(replies[at - 1])))).toEqual([]);
  expect(prepared).toBeLessThan(12);
});

test.each([
  ["ERR", script("redis.call('INCR', 'b') error('no')")],
  ["NO_SCRIPT", script("return 1", false)],
  ["TOO_MANY_STEPS", script("redis.call('INCR', 'b') while true do end")],
])("a script that gets %s costs the others nothing", async (code, failing) => {
  const { replies } = await runAll([count, count, failing, count]);
  expect([replies[2], replies.toSpliced(2, 1).sort()]).toEqual([code, ["1", "2", "3"]]);
  const read: Operation = { type: "get", database: 0, key: bytes("b") };
  const inOrder = await runAll([count, count, failing, count, read, count], 6);
  expect(inOrder.replies).toEqual(["1", "2", code, "3", "3", "4"]);
});

function additions(atomicity: "all" | "each", ...toB: readonly (bigint | number)[]): TransactionCommand {
  const operations = [1, ...toB].map((delta, at): Operation => ({
    type: "add",
    database: 0,
    key: bytes(at === 0 ? "a" : "b"),
    delta,
  }));
  return { type: "transaction", atomicity, watches: [], conditions: [], operations };
}

test.each(["all", "each"] as const)("the additions of one turn share their steps: %s", async (atomicity) => {
  const replies = Array.from({ length: 20 }, (_, at) => String(at + 1));
  expect(await runAll(replies.map(() => additions(atomicity, -1)))).toEqual({ replies, prepared: 2 });
});

test("a transaction that is refused costs the others of its turn nothing", async () => {
  const [good, bad] = [additions("all", 1), additions("all", 2n ** 62n, 2n ** 62n)];
  expect((await runAll([good, good, bad, good])).replies).toEqual(["1", "2", "OVERFLOW", "3"]);
});

const amountsOf = (toA: bigint | number) => [
  { key: bytes("b"), delta: 1 },
  { key: bytes("a"), delta: toA },
];
const job = (at: number) => ({ database: 0, key: bytes(`job{b}${at}`) });

function hold(at: number, toA: bigint | number = 1): Operation {
  const terms = { lifetimeMs: 60_000, owner: null, upTo: false, spread: null };
  return { type: "hold", ...job(at), amounts: amountsOf(toA), ...terms };
}

function settle(at: number, toA: bigint | number = 1): Operation {
  return { type: "settle", ...job(at), amounts: amountsOf(toA), counters: [], indexes: [], parts: 0 };
}

test("the holds of one turn share their steps, and so do their settlements", async () => {
  const shards = await memoryShards(2);
  const all = Array.from({ length: 20 }, (_, at) => at);
  const opened = await runAll(
    all.map((at) => hold(at)),
    1,
    shards,
  );
  expect(opened).toEqual({ replies: all.map(() => "1"), prepared: 2 });
  const settled = await runAll(
    all.map((at) => settle(at)),
    1,
    shards,
  );
  expect(settled).toEqual({ replies: all.map(() => "SETTLED"), prepared: 4 });
});

test("a hold that is refused or repeated costs the others of its turn nothing", async () => {
  const shards = await memoryShards(2);
  const opened = await runAll([hold(0), hold(1), hold(2, 2n ** 63n - 1n), hold(3), hold(1), hold(0)], 1, shards);
  expect(opened.replies).toEqual(["1", "1", "OVERFLOW", "1", "1", "1"]);
  const settled = await runAll([settle(0), settle(1, -1), settle(2), settle(3)], 1, shards);
  expect(settled.replies).toEqual(["SETTLED", "INVALID_ARGUMENT", "NO_HOLD", "SETTLED"]);
});
