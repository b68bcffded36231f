/** Expired holds are in files, and can still be settled from there. */
import type { Operation } from "@quipu/state";
import { bytesOf } from "@quipu/state/testing";
import { expect, test } from "vitest";
import { apply, newDisk, StoredShard } from "./stored-shard.ts";

const hourMs = 3_600_000;
const cart = { database: 0, key: bytesOf("cart") };
const settle: Operation = { type: "settle", ...cart, amounts: null, counters: [], indexes: [], parts: 0 };

/** Returns a shard that has started again after a hold on an absent key expired, and after `later`. */
async function afterExpiry(key: string, later: readonly Operation[] = []): Promise<StoredShard> {
  const disk = newDisk();
  const shard = await StoredShard.load(disk);
  const amounts = [{ key: bytesOf(key), delta: 2 }];
  await shard.write([{ type: "hold", ...cart, lifetimeMs: 10, owner: null, upTo: false, amounts, spread: null }]);
  await shard.write(later, 10);
  expect(shard.machine.memoryBytes).toBe(0);
  return await StoredShard.load(disk.clone());
}

test.each([5, 5_000])("one with a key of %i bytes takes no memory, and is settled once", async (length) => {
  const shard = await afterExpiry("k".repeat(length));
  expect(await shard.write([settle])).toEqual([expect.stringMatching(/LATE.*2/)]);
  expect(await shard.write([settle])).toEqual([expect.stringContaining("HOLD_ENDED")]);
  await shard.compact();
  expect(await shard.write([settle])).toEqual([expect.stringContaining("HOLD_ENDED")]);
  expect(await shard.write([settle], hourMs)).toEqual([expect.stringContaining("NO_HOLD")]);
});

test.each([
  [0, "nil"],
  [1, "LATE"],
])("after a flush of database %i, settling one says %s", async (database, word) => {
  const shard = await afterExpiry("stock", [{ type: "flush", database }]);
  expect(await shard.write([settle])).toEqual([expect.stringContaining(word)]);
});

test("a restore postpones the end of its hour", async () => {
  const { machine } = await afterExpiry("stock");
  machine.postponeEnds(hourMs);
  expect(apply(machine, [settle], 1.5 * hourMs)).toEqual([expect.stringContaining("LATE")]);
});
