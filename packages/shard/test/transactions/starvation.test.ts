/** Many transactions that wait for a shard without a quorum must not delay the completion of others. */
import { SeededRandom } from "@quipu/core";
import type { TransactionId } from "@quipu/state";
import { expect, test } from "vitest";
import { Coordinator } from "../../src/mod.ts";
import { RecordingCaller } from "../../src/testing/recording-caller.ts";
import { bytes } from "./random-commands.ts";
import { type TestShards, testShards } from "./test-shards.ts";

/** Several times the number of transactions that are completed at the same time. */
const abandoned = 2_000;

function prepare(shards: TestShards, shard: number, primary: number, number: number): void {
  const slotOf = (of: number): number => shards.map.rangesOf(of)[0]?.first ?? 0;
  const transaction: TransactionId = { primarySlot: slotOf(primary), node: 9, incarnation: 1, number };
  const nowMs = shards.clock.wallMs();
  const operation = { type: "add", database: 0, key: bytes(`of${shard}-${number}`), delta: 1 } as const;
  shards.handler(shard).submit(new RecordingCaller(), 0, {
    type: "write",
    command: {
      type: "prepare",
      transaction,
      startedAtMs: nowMs,
      deadlineMs: nowMs + 1_000,
      work: { watches: [], conditions: [], operations: [operation], indexes: [0], atomicity: "all" },
      protocol: "two",
      participants: [slotOf(primary), slotOf(shard)],
      remembers: false,
      once: null,
    },
  });
}

test("reservations with a reachable primary end soon, however many others wait", async () => {
  const shards = testShards(3);
  const { clock, machines } = shards;
  const options = { shards, clock, random: new SeededRandom(1), identity: { node: 1, incarnation: 1 } };
  const coordinator = new Coordinator({ ...options, protocol: "two" });
  for (let number = 1; number <= abandoned; number++) prepare(shards, 0, 1, number);
  prepare(shards, 2, 0, 1);
  await clock.settle();
  const inShard = (shard: number): number => [...(machines[shard]?.machine.transactions ?? [])].length;
  expect([inShard(0), inShard(2)]).toEqual([abandoned, 1]);
  (machines[1] as (typeof machines)[0]).isAway = true;
  for (let passedMs = 0; passedMs < 20_000 && inShard(2) > 0; passedMs += 50) {
    clock.advance(50);
    await clock.settle();
  }
  expect([inShard(0), inShard(2)]).toEqual([abandoned, 0]);
  coordinator.close();
});
