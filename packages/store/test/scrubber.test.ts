/** The pace of the scrub, and the turns that the shards of a node take. */
import { expect, test } from "vitest";
import { Scrubber } from "../src/files/scrubber.ts";
import { pathOf } from "../src/format/state-file.ts";
import { filesOf, StateStore } from "../src/mod.ts";
import { disksIdle, newDisk, requests, StoredShard } from "./stored-shard.ts";

test.each([64 * 1024, 2 * 1024 * 1024])("it takes a second for 16 MiB in reads of %i bytes", async (bytes) => {
  let pausedMs = 0;
  const setTimer = (ms: number, callback: () => void): (() => void) => {
    pausedMs += ms;
    queueMicrotask(callback);
    return () => undefined;
  };
  await new Scrubber(60_000).run({ setTimer }, async (pace) => {
    for (let read = 0; read < 16 * 1024 * 1024; read += bytes) await pace(bytes);
  });
  expect(pausedMs).toBe(1_024);
});

/** Returns a shard with a damaged file of retained entries, which it has checked before the damage. */
async function damagedShard(): Promise<StoredShard> {
  const disk = newDisk();
  const shard = await StoredShard.load(disk);
  await shard.write(requests("first", 5));
  await shard.compact();
  for (const file of filesOf(await shard.manifest())) if (file.index !== undefined) disk.flipBit(pathOf(file), 100);
  return shard;
}

/** Takes the turn until the returned function is called. */
function occupy({ store }: StoredShard): () => void {
  let release = (): void => undefined;
  const released = new Promise<void>((resolve) => (release = resolve));
  void store.scrubber.run({ setTimer: expect.unreachable }, () => released);
  return release;
}

test("a shard finds its damage although other files are being read whenever it asks", async () => {
  const shard = await damagedShard();
  for (let round = 0; round < 3; round++) {
    const release = occupy(shard);
    await shard.compact();
    expect(shard.store.scrubStatus.damagedFiles).toBe(Math.min(round, 1));
    release();
    await disksIdle();
  }
  expect(shard.failures[0]).toMatchObject({ code: "STORE_CORRUPT" });
});

test("a shard that waits for its turn keeps no other from compacting, and stops at once", async () => {
  const shard = await damagedShard();
  const release = occupy(shard);
  await shard.compact();
  expect(shard.store.compactions).toBe(0);
  await shard.compactor.stop();
  release();
  await disksIdle();
  expect([shard.failures, shard.store.scrubStatus.damagedFiles]).toEqual([[], 0]);
});

test("shards that were removed don't make the rounds rarer", async () => {
  const store = new StateStore(newDisk());
  const empty = { position: 1, stateHash: "", dropped: 0, files: [], retained: [] };
  for (let shard = 0; shard < 32; shard++) await store.update(shard, () => empty);
  expect(store.scrubIntervalMs).toBe(2 * store.settings.scrubIntervalMsMin);
  for (let shard = 1; shard < 32; shard++) await store.remove(shard);
  expect(store.scrubIntervalMs).toBe(store.settings.scrubIntervalMsMin);
});
