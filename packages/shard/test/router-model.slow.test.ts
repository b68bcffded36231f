/**
 * Random pipelines of several callers over several shards get the same replies as from a single machine that runs them
 * one after another.
 */
import { SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import { keySlot, SlotSet } from "@quipu/routing";
import type { Command, Operation, ReadOperation } from "@quipu/state";
import { expect, test } from "vitest";
import { Coordinator, type RequestHandler, Router } from "../src/mod.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { memoryShards, type MemoryShards } from "./memory-shards.ts";
import { ScratchRunner } from "./scratch-runner.ts";

const text = (value: string): Uint8Array => new TextEncoder().encode(value);

type Step =
  | { readonly type: "add"; readonly key: Uint8Array; readonly delta: number }
  | { readonly type: "write"; readonly command: Command }
  | { readonly type: "read"; readonly operation: ReadOperation }
  | { readonly type: "localReply" };

const seeds = effort(12);
const shardCount = 5;
const callers = 3;
const stepsOfCaller = 120;

class Steps {
  readonly #random: SeededRandom;
  /** Each caller has its own database, so that commands on a whole database have one correct reply. */
  readonly #database: number;
  readonly #only: "keys" | "whole" | undefined;
  #number = 0;

  /**
   * `only`: in a cluster whose number of shards changes. "keys": several keys in a command, and each transaction has
   * one operation. "whole": commands on whole databases, and no transactions over shards, for which they would have to
   * wait.
   */
  constructor(random: SeededRandom, database: number, only?: "keys" | "whole") {
    this.#random = random;
    this.#database = database;
    this.#only = only;
  }

  #key(): Uint8Array {
    return text(`key${this.#random.below(6)}`);
  }

  #keys(): Uint8Array[] {
    return Array.from({ length: this.#only === "whole" ? 1 : 1 + this.#random.below(3) }, () => this.#key());
  }

  next(): Step {
    const database = this.#database;
    const draw = this.#random.below(20);
    if (draw < 7) return { type: "add", key: this.#key(), delta: 1 + this.#random.below(5) };
    if (draw < 8) return { type: "localReply" };
    if (draw < 11) return { type: "read", operation: this.#read(database) };
    if (draw < 12) return { type: "write", command: this.#session(database) };
    if (draw < 14) {
      const operations = Array.from({ length: this.#only !== undefined ? 1 : 1 + this.#random.below(4) }, () =>
        this.#operation(database),
      );
      const command = { type: "transaction", watches: [], conditions: [], atomicity: "each", operations } as const;
      return { type: "write", command };
    }
    if (draw === 14 && this.#only !== "keys" && this.#random.below(4) === 0)
      return { type: "write", command: { type: "flush", database } };
    return { type: "write", command: this.#operation(database) };
  }

  #operation(database: number): Operation {
    switch (this.#only === "whole" ? this.#random.below(5) : this.#random.below(7)) {
      case 0:
        return { type: "delete", database, keys: this.#keys() };
      case 1: {
        const pairs = this.#keys().map((key) => ({ key, value: text(`${this.#random.below(100)}`) }));
        return { type: "setMany", database, pairs, ifNoneExists: this.#random.below(3) === 0 };
      }
      case 2:
        return { type: "getMany", database, keys: this.#keys() };
      case 3:
        return { type: "getAndDelete", database, key: this.#key() };
      case 4:
        return { type: "exists", database, keys: this.#keys() };
      case 5: {
        const ifAbsent = this.#random.chance(1, 2);
        return { type: "rename", database, key: this.#key(), target: this.#key(), ifAbsent };
      }
      default:
        return { type: "add", database, key: this.#key(), delta: this.#random.below(9) };
    }
  }

  #read(database: number): ReadOperation {
    switch (this.#only === "keys" ? 3 + this.#random.below(2) : this.#random.below(5)) {
      case 0:
        return { type: "databaseSize", database };
      case 1:
        return { type: "keys", database, pattern: text("*") };
      case 2:
        return { type: "randomKey", database, choice: this.#random.uint32() };
      case 3:
        return { type: "getMany", database, keys: this.#keys() };
      default:
        return { type: "get", database, key: this.#key() };
    }
  }

  #session(database: number): Command {
    this.#number += 1;
    const operations = this.#keys().map((key) => ({ type: "add", database, key, delta: 1 }) as const);
    const session = text(`session${database}`);
    return {
      type: "session",
      session,
      expiresAtMs: 1_700_000_100_000,
      number: this.#number,
      lowestOpen: 1,
      operations,
    };
  }
}

function submit(handler: RequestHandler, caller: RecordingCaller, tag: number, database: number, step: Step): void {
  if (step.type === "add")
    handler.submit(caller, tag, {
      type: "add",
      database,
      bytes: step.key,
      start: 0,
      end: step.key.length,
      delta: step.delta,
    });
  else if (step.type === "localReply") handler.submit(caller, tag, { type: "localReply" });
  else if (step.type === "write") handler.submit(caller, tag, { type: "write", command: step.command });
  else handler.submit(caller, tag, { type: "readInOrder", operation: step.operation });
}

/** The seed chooses which shard makes progress, so they answer in any order. */
async function shuffle({ logs, clock }: MemoryShards, random: SeededRandom): Promise<void> {
  await clock.settle();
  // The log of a new shard may come before that of an earlier one.
  for (const log of logs.filter(() => true))
    if (log.pending.length > 0 && random.chance(1, 2)) log.settle("kept-and-acknowledged");
}

/** Runs the single machine to its last reply. A replica pauses on a timer in a long backlog. */
async function answerAll({ clock }: MemoryShards, each: readonly { expected: RecordingCaller }[]): Promise<void> {
  for (let turn = 0; turn < 100 && each.some(({ expected }) => expected.replies.length < stepsOfCaller); turn++) {
    await clock.settle();
    clock.advance(1);
  }
}

test.each(Array.from({ length: seeds }, (_, seed) => seed))("seed %i", async (seed) => {
  const random = new SeededRandom(seed);
  const shards = await memoryShards(shardCount);
  const router = new Router({ shards, transactions: new ScratchRunner(shards), clock: shards.clock });
  const one = await memoryShards(1);
  for (const log of shards.logs) log.automatic = false;
  const each = Array.from({ length: callers }, (_, database) => ({
    database,
    steps: new Steps(random, database),
    actual: new RecordingCaller(),
    expected: new RecordingCaller(),
  }));
  for (let tag = 0; tag < stepsOfCaller; tag++) {
    for (const { database, steps, actual, expected } of each) {
      const step = steps.next();
      submit(router, actual, tag, database, step);
      submit(one.handler(0), expected, tag, database, step);
    }
    if (random.chance(1, 4)) await shuffle(shards, random);
  }
  while (each.some(({ actual }) => actual.replies.length < stepsOfCaller)) await shuffle(shards, random);
  await answerAll(one, each);
  for (const { actual, expected } of each) {
    expect(actual.replies.map(withoutPositions)).toEqual(expected.replies.map(withoutPositions));
    expect(actual.flushes).toBeGreaterThan(0);
  }
  expect(shards.fatal).toEqual([]);
});

/** The same pipelines, while shards are split: no caller notices. */
test.each(Array.from({ length: 2 * seeds }, (_, seed) => seed))("splits, seed %i", async (seed) => {
  const random = new SeededRandom(seed);
  const shards = await memoryShards(1 + (seed % 3));
  const transactions = new Coordinator({
    shards,
    clock: shards.clock,
    random: new SeededRandom(seed),
    identity: { node: 1, incarnation: 1 },
    protocol: "two",
  });
  const router = new Router({ shards, transactions, clock: shards.clock });
  shards.sendAgain = (returned, slots): void => router.sendAgain(returned, slots);
  const one = await memoryShards(1);
  for (const log of shards.logs) log.automatic = false;
  const each = Array.from({ length: callers }, (_, database) => ({
    database,
    steps: new Steps(random, database, seed % 2 === 0 ? "keys" : "whole"),
    actual: new RecordingCaller(),
    expected: new RecordingCaller(),
  }));
  let splits = 0;
  for (let tag = 0; tag < stepsOfCaller; tag++) {
    for (const { database, steps, actual, expected } of each) {
      const step = readsInOrder(steps.next());
      submit(router, actual, tag, database, step);
      submit(one.handler(0), expected, tag, database, step);
    }
    if (tag === 20 || random.chance(1, 12)) {
      const slot = keySlot(text(`key${random.below(6)}`));
      const shard = shards.map.shardOf(slot);
      const own = shards.map.slotsOf(shard);
      const leaving = random.chance(1, 2) ? SlotSet.of([[slot, slot]]) : own.without(SlotSet.of([[0, slot]]));
      if (shards.map.refusalOfSplit(shard, leaving) === undefined && shards.map.splitOf(shard) === undefined) {
        shards.split(shard, leaving);
        splits += 1;
      }
    }
    if (random.chance(1, 4)) await shuffle(shards, random);
  }
  for (let turn = 0; turn < 20_000 && each.some(({ actual }) => actual.replies.length < stepsOfCaller); turn++) {
    await shuffle(shards, random);
    shards.clock.advance(1);
  }
  await answerAll(one, each);
  for (const { actual, expected } of each) {
    expect(actual.replies.map(comparable)).toEqual(expected.replies.map(comparable));
  }
  expect(splits).toBeGreaterThan(0);
  expect(shards.fatal).toEqual([]);
  transactions.close();
});

/** Turns an EXISTS or MGET that was drawn as a write into a read, as the protocol servers submit it. */
function readsInOrder(step: Step): Step {
  const { command } = step.type === "write" ? step : { command: undefined };
  return command?.type === "exists" || command?.type === "getMany" ? { type: "read", operation: command } : step;
}

/** KEYS gives the keys of one shard after the other, and the shards are not in the order of their slots any more. */
function comparable(reply: string): string {
  const [tag, keys] = reply.split(/(?<=^\d+):\[(?="key)/);
  const text = keys === undefined ? reply : `${tag}:[${keys.slice(0, -1).split(" ").sort().join(" ")}]`;
  return withoutPositions(text);
}

/** The positions in replies to session batches differ, because each shard has its own log. */
function withoutPositions(reply: string): string {
  return reply.replace(/\["[\d:,-]+" /, "[");
}
