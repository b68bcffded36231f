/** Linearizable reads are answered in their order. A Redis client would otherwise take one key's value for another's. */
import { type Lsn, lsn, QuipuError } from "@quipu/core";
import { expect, test } from "vitest";
import { ReadQueue } from "../src/replica/read-queue.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";

const operation = { type: "get", database: 0, key: new Uint8Array(1) } as const;

test.each<[string, () => Promise<{ readonly tail: Lsn }>]>([
  ["fails", () => Promise.reject(new QuipuError("OVERLOADED", "this node was evicted"))],
  ["is lower", () => Promise.resolve({ tail: lsn(1) })],
])("a read whose tail %s does not overtake one that waits for the log", async (_, secondTail) => {
  const answered: number[] = [];
  const answer = (_caller: unknown, tag: number): void => void answered.push(tag);
  const tails = [() => Promise.resolve({ tail: lsn(5) }), secondTail];
  const [clock, caller] = [new ManualClock(), new RecordingCaller()];
  const queue = new ReadQueue(
    { read: answer, fail: answer, owed: { size: 0 } },
    { appliedLsn: lsn(0), spentSteps: 0 },
    clock,
    () => (tails.shift() ?? secondTail)(),
    10_000,
    (text) => new QuipuError("OVERLOADED", text),
  );
  for (const tag of [0, 1]) queue.add(caller, tag, { type: "read", operation });
  await clock.settle();
  queue.advance(5);
  expect(answered).toEqual([0, 1]);
});
