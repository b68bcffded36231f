/** The store refuses the manifest of a split shard until the keys that it has given away are safe. */

import { expect, test } from "vitest";
import { type Manifest, StateStore } from "../src/mod.ts";
import { newDisk } from "./stored-shard.ts";

const at = (position: number, children?: readonly number[]) => (): Manifest => ({
  ...{ position, stateHash: "", dropped: 0, files: [], retained: [] },
  children,
});

test("a parent is refused until each child that it names is stored or unneeded", async () => {
  const disk = newDisk();
  const store = new StateStore(disk);
  await store.update(0, at(1));
  await expect(store.update(0, at(2, [1, 2]))).rejects.toThrow("S5: shard 0 would be stored before its child, shard 1");
  // An empty state has none of the keys.
  await store.update(1, at(0));
  await expect(store.update(0, at(2, [1, 2]))).rejects.toThrow("its child, shard 1");
  await store.update(1, at(100));
  await expect(store.update(0, at(2, [1, 2]))).rejects.toThrow("its child, shard 2");
  expect((await new StateStore(disk.clone()).manifest(0))?.position).toBe(1);
  store.declareUnneeded(2);
  await store.update(0, at(2, [1, 2]));
  expect(await new StateStore(disk.clone()).manifest(0)).toMatchObject({ position: 2, children: [1, 2] });
});

test("a child that is deleted holds back no parent, and neither does one of an accepted manifest after a restart", async () => {
  const disk = newDisk();
  const store = new StateStore(disk);
  await store.update(1, at(100));
  await store.remove(1);
  await store.update(0, at(2, [1]));
  const restarted = new StateStore(disk.clone());
  await restarted.reject(0);
  expect(await restarted.manifest(0)).toMatchObject({ isRejected: true, children: [1] });
});

test("a forgotten child holds back no parent, and a forgotten shard keeps its state until that is removed", async () => {
  const store = new StateStore(newDisk());
  await store.update(1, at(100));
  await store.update(2, at(100));
  await store.remove(1);
  store.forget({ isForgotten: (shard) => shard === 1 || shard === 2 });
  expect([store.awaits(1), store.awaits(3)]).toEqual([false, true]);
  expect(await store.shards()).toEqual([2]);
});
