/** The files of a store: how many there are, and when they are closed and deleted. */
import { bytesOf } from "@quipu/state/testing";
import { expect, test } from "vitest";
import { pathOf } from "../src/format/state-file.ts";
import { entriesIn, filesOf, StateStore } from "../src/mod.ts";
import { add, apply, disksIdle, expectNoLeaks, newDisk, once, remove, requests, StoredShard } from "./stored-shard.ts";

test("a file is deleted when its last entry has ended in the stored state, and not before", async () => {
  const disk = newDisk();
  const shard = await StoredShard.load(disk);
  const replies = await shard.write(requests("a", 5, 100));
  expect(await shard.write(requests("a", 5, 100), 99)).toEqual(replies);
  // A replay from the checkpoint may still need the entries.
  apply(shard.machine, [], 1);
  await shard.compact();
  expect(entriesIn((await shard.manifest()).retained)).toBe(5);
  await shard.checkpoint();
  await shard.compact();
  expect(await shard.manifest()).toMatchObject({ retained: [], dropped: 5 });
  await expectNoLeaks(disk);
});

test.each([
  ["one retention", 0],
  ["a few entries that stay for long", 1],
])("under steady load with %s, files and their entries stay bounded", async (_, lasting) => {
  const disk = newDisk();
  const shard = await StoredShard.load(new StateStore(disk, { settings: { smallFileBytes: 512 } }));
  for (let round = 0; round < 150; round++) {
    const keyed = [...requests(`short ${round}`, 20, 20), ...requests(`long ${round}`, lasting)];
    await shard.write([...keyed, add(`{a}${round}`), remove(`{a}${round - 1}`)]);
    await shard.compact();
    const { files, retained } = await shard.manifest();
    expect(files.length + retained.length).toBeLessThanOrEqual(20);
    if (round % 15 === 0) expect(entriesIn(files)).toBeLessThanOrEqual(4 * shard.machine.snapshot().length);
    expect(entriesIn(retained)).toBeLessThanOrEqual(2 * (20 * 20 + lasting * round));
  }
  expect(shard.failures).toEqual([]);
  await expectNoLeaks(disk);
});

test("pinned files stay through compactions and the removal of their shard, until the last pin is released", async () => {
  const disk = newDisk();
  const shard = await StoredShard.load(disk);
  const { store } = shard;
  await shard.write(requests("a", 5));
  const one = store.pin();
  const files = filesOf(await store.pinManifest(0, one));
  const other = store.pin(files);
  await shard.write(requests("b", 5));
  await shard.compact();
  await store.remove(0);
  one.release();
  one.release();
  await disksIdle();
  expect(disk.paths()).toEqual(files.map(pathOf).sort());
  other.release();
  await expectNoLeaks(disk, []);
});

test("a file that is received again while it is being deleted stays", async () => {
  const source = await StoredShard.load(newDisk());
  await source.write(requests("a", 5));
  const files = filesOf(await source.manifest());
  for (let turns = 0; turns < 20; turns++) {
    const store = new StateStore(newDisk());
    const pins = store.pin();
    await store.import(files, (file) => source.store.chunksOf(file), pins);
    pins.release();
    for (let turn = 0; turn < turns; turn++) await Promise.resolve();
    await store.import(files, (file) => source.store.chunksOf(file), pins);
    await disksIdle();
    for (const file of files) await store.verify(file);
  }
});

test("only files of retained entries stay open, and a compaction that is stopped at any operation leaves nothing", async () => {
  const start = newDisk();
  const writer = await StoredShard.load(start);
  for (const name of ["a", "b"]) await writer.write(requests(name, 5));
  for (let left = 0, isOver = false; !isOver; left++) {
    const [disk, opened] = [start.clone(), new Set<object>()];
    const open = disk.open.bind(disk);
    disk.open = async (...parameters) => {
      const file = await open(...parameters);
      const close = file.close.bind(file);
      opened.add(file);
      return Object.assign(file, { close: () => close().finally(() => opened.delete(file)) });
    };
    const shard = await StoredShard.load(disk);
    const at = disk.operations + left;
    disk.fault = ({ number }) => void (number === at && shard.compactor.stop());
    await shard.compact();
    isOver = disk.operations <= at;
    await expectNoLeaks(disk);
    expect([opened.size, shard.failures]).toEqual([(await shard.manifest()).retained.length, []]);
    await shard.store.close();
    expect(opened.size).toBe(0);
  }
});

test("files that are longer than one read or write, with entries that are longer than a block, come back", async () => {
  const disk = newDisk();
  const shard = await StoredShard.load(new StateStore(disk, { settings: { compactionWidth: 2 } }));
  const keys = Array.from({ length: 12 }, (_, at) => bytesOf(`text ${at}`));
  const terms = {
    type: "set",
    database: 0,
    condition: "always",
    returnPrevious: false,
    expiry: { type: "clear" },
  } as const;
  const reads = ["a", "b"].map((id) => once(id, { type: "getMany", database: 0, keys: keys.slice(0, 6) }));
  const replies: string[] = [];
  for (const [round, read] of reads.entries()) {
    apply(
      shard.machine,
      keys.map((key) => ({ ...terms, key, value: new Uint8Array(50_000).fill(97 + round) })),
    );
    replies.push(...(await shard.write([read])));
  }
  await shard.compact();
  expect(filesOf(await shard.manifest()).map(({ bytes }) => bytes > 600_000)).toEqual([true, true]);
  const { machine } = await StoredShard.load(disk.crash("none"));
  expect(machine.stateHash()).toBe(shard.machine.stateHash());
  expect(apply(machine, reads)).toEqual(replies);
});

test("an import refuses a file whose bytes are not those of its name", async () => {
  const shard = await StoredShard.load(newDisk());
  await shard.write([add("a")]);
  const [store, { files }] = [new StateStore(newDisk()), await shard.manifest()];
  const imported = store.import(
    files,
    async function* (file) {
      for await (const chunk of shard.store.chunksOf(file)) yield chunk.with(20, 255);
    },
    store.pin(),
  );
  await expect(imported).rejects.toThrow("is damaged at offset 0");
  expect(files.some((file) => store.hasFile(file))).toBe(false);
});
