/** The memory that checkpoints take while they are written. */
import { expect, test, vi } from "vitest";
import { StateStore, writeCheckpoint } from "../src/mod.ts";
import { add, apply, disksIdle, newDisk, smallFiles, StoredShard } from "./stored-shard.ts";

test("the shards of a node share their spare buffers, so that a slow disk holds only one more for each", async () => {
  const store = new StateStore(newDisk(), { settings: smallFiles });
  const shards = await Promise.all([0, 1, 2, 3].map((shard) => StoredShard.load(store, shard)));
  const commands = Array.from({ length: 5_000 }, (_, at) => add(`counter ${at}`));
  for (const { machine } of shards) apply(machine, commands);
  let resume = (): void => undefined;
  const [slowDisk, write] = [new Promise<void>((resolve) => (resume = resolve)), store.write.bind(store)];
  const writes = vi.spyOn(store, "write").mockImplementation((...each) => slowDisk.then(() => write(...each)));
  const written = shards.map(({ shard, machine }) => writeCheckpoint(store, shard, machine, {}));
  await disksIdle();
  expect(writes.mock.calls.length).toBeGreaterThanOrEqual(shards.length);
  expect(writes.mock.calls.length).toBeLessThanOrEqual(shards.length + 2);
  resume();
  await Promise.all(written);
});
