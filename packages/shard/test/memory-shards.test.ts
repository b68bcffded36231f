import { keySlot } from "@quipu/routing";
import { expect, test } from "vitest";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { memoryShards } from "./memory-shards.ts";

test("each shard has its own log and state", async () => {
  const shards = await memoryShards(3);
  const caller = new RecordingCaller();
  for (const text of ["a", "b", "c", "d", "e", "f"]) {
    const key = new TextEncoder().encode(text);
    shards
      .handler(shards.map.shardOf(keySlot(key)))
      .submit(caller, 0, { type: "add", database: 0, bytes: key, start: 0, end: key.length, delta: 1 });
  }
  await shards.clock.settle();
  expect(caller.replies).toHaveLength(6);
  const sizes = shards.machines.map((machine) => machine.statistics.keys);
  expect(sizes.reduce((sum, size) => sum + size)).toBe(6);
  expect(sizes.filter((size) => size > 0).length).toBeGreaterThan(1);
  expect(shards.fatal).toEqual([]);
});
