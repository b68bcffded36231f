/**
 * The steps of a transaction, and the log rounds in which they happen, as described in docs/design/commit-protocols.md.
 */
import { QuipuError, SeededRandom } from "@quipu/core";
import type { CommitProtocol, OnceCommand, Operation } from "@quipu/state";
import { expect, test } from "vitest";
import { Coordinator, type ReplicaHandler } from "../../src/mod.ts";
import { bytes } from "./random-commands.ts";
import { testShards } from "./test-shards.ts";

/** Duration of one log write; everything else takes no time. */
const roundMs = 100;

/** Steps by round, as `round: step shard, …`; a line `answer` marks the moment when the client gets its reply. */
async function traceOf(
  protocol: CommitProtocol,
  command: Operation | OnceCommand,
  unitMs = roundMs,
): Promise<readonly string[]> {
  const shards = testShards(3);
  const { clock } = shards;
  const startMs = clock.nowMs;
  const trace: string[][] = [];
  const note = (text: string): void => void (trace[Math.round((clock.nowMs - startMs) / unitMs)] ??= []).push(text);
  const slow = (shard: number): ReplicaHandler => {
    const handler = shards.handler(shard);
    const submit: ReplicaHandler["submit"] = (caller, tag, request) => {
      note(`${request.type === "write" ? request.command.type : request.type} ${shard}`);
      clock.setTimer(roundMs, () => handler.submit(caller, tag, request));
    };
    return { submit, machine: handler.machine, stampNowMs: () => handler.stampNowMs() } as ReplicaHandler;
  };
  const coordinator = new Coordinator({
    shards: { map: shards.map, handler: slow },
    clock,
    random: new SeededRandom(1),
    identity: { node: 1, incarnation: 1 },
    protocol,
    limits: { tidyMs: 1 },
  });
  coordinator.run(command, (result) => note(result instanceof QuipuError ? result.message : "answer"));
  for (let passed = 0; passed < 10 * roundMs; passed++) {
    clock.advance(1);
    await clock.settle();
  }
  expect(shards.inProgress()).toEqual([]);
  coordinator.close();
  return trace.flatMap((steps, round) => (steps === undefined ? [] : [`${round}: ${steps.join(", ")}`]));
}

const database = 0;
/** One key in each of three shards. */
const keys = ["b", "c", "a"].map(bytes);
const write: Operation = {
  type: "setMany",
  database,
  ifNoneExists: false,
  pairs: keys.map((key) => ({ key, value: bytes("1") })),
};
const once: OnceCommand = { type: "once", id: bytes("id"), retentionMs: 60_000, bornAtMs: null, command: write };

test("two phases", async () => {
  expect(await traceOf("two", write)).toMatchInlineSnapshot(`
    [
      "0: prepare 1, prepare 2",
      "1: decide 0",
      "2: finish 1, finish 2",
      "3: answer, complete 0",
    ]
  `);
});

test("two phases with an idempotency key", async () => {
  expect(await traceOf("two", once)).toMatchInlineSnapshot(`
    [
      "0: prepare 1, prepare 2",
      "1: decide 0",
      "2: finish 1, finish 2",
      "3: answer, complete 0",
      "4: forget 1, forget 2",
    ]
  `);
});

test("three phases", async () => {
  expect(await traceOf("three", write)).toMatchInlineSnapshot(`
    [
      "0: prepare 0, prepare 1, prepare 2",
      "1: preCommit 0, preCommit 1, preCommit 2",
      "2: finish 0, finish 1, finish 2",
      "3: answer, complete 0",
      "4: forget 1, forget 2",
    ]
  `);
});

test("the shards of a large transaction get their steps at different times, so that other commands come between", async () => {
  const pairs = Array.from({ length: 4_500 }, (_, index) => ({ key: bytes(`${index}`), value: bytes("1") }));
  const trace = await traceOf("two", { ...write, pairs }, 1);
  expect(trace.map((line) => line.replace(/^\d+: /, ""))).toEqual([
    ...["prepare 1", "prepare 2", "decide 0", "finish 1", "finish 2"],
    ...["answer", "complete 0"],
  ]);
});

test("a transaction that only reads", async () => {
  expect(await traceOf("two", { type: "getMany", database, keys })).toMatchInlineSnapshot(`
    [
      "0: prepare 0, prepare 1, prepare 2",
      "1: finish 0, finish 1, finish 2, answer",
    ]
  `);
});
