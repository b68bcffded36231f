/** Backups share state files: each is written once, stays while a backup lists it, and is checked in every backup. */
import { mkdtempSync } from "node:fs";
import {
  BackupFiles,
  type BackupSource,
  createBackup,
  removeOldest,
  restoreBackup,
  StandbyFiles,
  stateName,
  type StoredBackup,
  verifyBackup,
} from "@quipu/backup";
import { SeededRandom } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { SimulatedDisk, storeOn } from "@quipu/simulator";
import { CounterMachine } from "@quipu/state";
import { type Checkpoint, filesOf, type StateFile, Workspace } from "@quipu/store";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { chunksOf } from "@quipu/testkit/fixtures/written-cluster";
import { describe, expect, test } from "vitest";
import { locationOf } from "../src/backup/location.ts";
import { standbyDirectoryAt } from "../src/standby/standby-runtime.ts";
import { storeCounters } from "@quipu/testkit/fixtures/stored-counters";

const root = temporaryDirectory();
const newDirectory = (): string => mkdtempSync(`${root}/`);
const keys = 100;
const [oneKey, otherKey] = [Buffer.alloc(32, "a"), Buffer.alloc(32, "b")];
const newDisk = (): SimulatedDisk => new SimulatedDisk({ random: new SeededRandom(1), complete: queueMicrotask });

async function verify(backup: StoredBackup): Promise<number> {
  const clock = new NodeClock();
  const workspace = new Workspace(storeOn(newDisk()), clock);
  try {
    return (await verifyBackup(backup, { clock, workspace })).keys;
  } finally {
    await workspace.close();
  }
}

/** A shard that never compacts its files, and a location for its backups. */
class World {
  readonly blobs: BlobStore = locationOf(newDirectory()).blobs;
  key: Uint8Array | undefined;
  readonly #store = storeOn(newDisk());
  readonly #machine = new CounterMachine();

  get files(): BackupFiles {
    return new BackupFiles(locationOf(this.blobs, this.key));
  }

  /** The first state has all counters. Each later one has changed one, and has one more idempotency key. */
  readonly source: BackupSource = {
    cluster: () => Promise.resolve({ cluster: "7", map: { epoch: 1, ranges: [[0, 0, 16_383]] } }),
    openState: async (_, known) => {
      const state = await storeCounters(this.#store, this.#machine, this.#machine.appliedLsn === 0 ? keys : 1);
      const sent = filesOf(state).filter(({ name }) => !known.includes(name));
      return {
        ...state,
        sent,
        epoch: 1,
        logTimeMs: this.#machine.logTimeMs,
        chunks: this.#chunksOf(sent),
        releaseLog: () => undefined,
      };
    },
    readLog: () => chunksOf(),
  };

  async *#chunksOf(files: readonly StateFile[]): AsyncGenerator<Uint8Array, void> {
    for (const file of files) yield* this.#store.chunksOf(file);
  }

  async backUp(): Promise<string> {
    const writer = this.files.create(this.#machine.logTimeMs);
    await createBackup(this.source, writer);
    return writer.id;
  }

  writtenBy(id: string): Promise<readonly string[]> {
    return this.blobs.list(`parts/${id}/`);
  }

  async expectRestorable(id: string): Promise<void> {
    const [backup, disk] = [await this.files.open(id), newDisk()];
    expect(await verify(backup)).toBe(keys);
    const ports = { disk, store: storeOn(disk), clock: new NodeClock(), random: new SeededRandom(2) };
    expect(await restoreBackup({ backup, ...ports, skip: 0, keepsLocks: true })).toMatchObject({ keys });
  }

  /** Flips a bit. A second call repairs the file. */
  async flip(name: string): Promise<void> {
    await this.blobs.put(name, flipped((await this.blobs.get(name)) as Uint8Array, 40));
  }
}

const flipped = (bytes: Uint8Array, offset: number): Uint8Array =>
  bytes.map((byte, at) => (at === offset ? byte ^ 1 : byte));

test.each(["first", "second"])("a backup writes only new files, and the %s of two can be removed", async (which) => {
  const world = new World();
  const [first, second] = [await world.backUp(), await world.backUp()];
  expect(await world.writtenBy(second)).toHaveLength(2);
  expect((await world.files.manifest(second)).parts).toHaveLength(4);
  const [removed, kept] = which === "first" ? [first, second] : [second, first];
  await world.files.remove(removed);
  await world.expectRestorable(kept);
  await world.files.remove(kept);
  expect([...(await world.blobs.list("backups/")), ...(await world.blobs.list("parts/"))]).toEqual([]);
});

test.each(["damaged", "missing"])("a shared part that is %s is written anew", async (what) => {
  const world = new World();
  const first = await world.backUp();
  const [part = ""] = await world.writtenBy(first);
  await (what === "damaged" ? world.flip(part) : world.blobs.remove(part));
  const second = await world.backUp();
  expect(await world.writtenBy(second)).toContain(part.replace(first, second));
  await world.expectRestorable(second);
  await expect(world.expectRestorable(first)).rejects.toThrow(`${part} is ${what}`);
});

test("retention and the removal of incomplete backups keep the parts that a backup lists", async () => {
  const world = new World();
  const [, , last] = [await world.backUp(), await world.backUp(), await world.backUp()];
  await world.files.create(0).write(stateName({ name: "0".repeat(64) }), chunksOf(Uint8Array.of(1)));
  await removeOldest(locationOf(world.blobs), (await world.files.catalog()).clusters.get("7") ?? [], 2);
  expect(await world.files.removeIncomplete(Infinity)).toBe(1);
  expect(await world.files.ids()).toEqual([last]);
  await world.expectRestorable(last);
});

test("a backup fails if the one whose files it takes over is removed meanwhile", async () => {
  const world = new World();
  const first = await world.backUp();
  const writer = world.files.create();
  const openState: BackupSource["openState"] = (...what) =>
    world.files.remove(first).then(() => world.source.openState(...what));
  await expect(createBackup({ ...world.source, openState }, writer)).rejects.toMatchObject({ code: "ABORTED" });
  await writer.discard();
  expect(await world.blobs.list("parts/")).toEqual([]);
});

test.each([
  ["another key", oneKey],
  ["no key", undefined],
])(
  "backups with %s share nothing, lose nothing, and do not keep the location from being emptied",
  async (_name, key) => {
    const world = new World();
    world.key = key;
    const [first, second] = [await world.backUp(), await world.backUp()];
    world.key = otherKey;
    const third = await world.backUp();
    expect(await world.writtenBy(third)).toHaveLength(6);
    await world.files.remove(first);
    await world.files.removeIncomplete(Infinity);
    await world.expectRestorable(third);
    await world.files.remove(third);
    expect(await world.writtenBy(third)).toEqual([]);
    world.key = key;
    await world.expectRestorable(second);
  },
);

test("parts stay for a damaged manifest, of which the operator may have a good copy", async () => {
  const world = new World();
  world.key = oneKey;
  const [first, second] = [await world.backUp(), await world.backUp()];
  await world.flip(`backups/${second}`);
  await world.files.remove(first);
  await world.files.removeIncomplete(Infinity);
  await world.flip(`backups/${second}`);
  await world.expectRestorable(second);
});

test("a standby measures its log against its whole copy, and not only against the new files", async () => {
  const [{ source }, files] = [new World(), new StandbyFiles(standbyDirectoryAt(newDirectory()))];
  const firstBytes = await files.copy(source);
  expect(await files.copy(source)).toBeGreaterThan(firstBytes);
  await files.verify();
});

describe("a backup whose parts have the right tags", () => {
  const changed = (files: readonly StateFile[], change: Partial<StateFile>): readonly StateFile[] =>
    files.map((file) => ({ ...file, ...change }));

  test.each<[string, (state: Checkpoint) => Partial<Checkpoint>, string]>([
    ["another state hash", () => ({ stateHash: "0" }), "found state hash"],
    ["no base", ({ files }) => ({ files: files.slice(1) }), "found state hash"],
    ["too few idempotency keys", ({ retained }) => ({ retained: retained.slice(1) }), "are missing"],
    ["a file without parts", ({ files }) => ({ files: changed(files, { name: "0".repeat(64) }) }), "it has 0 bytes"],
    [
      "a file outside the store",
      ({ files }) => ({ files: changed(files, { name: "../lock" }) }),
      "does not describe a backup",
    ],
  ])("is refused if its manifest has %s", async (_name, forge, message) => {
    const world = new World();
    await world.backUp();
    const writer = world.files.create();
    const finish = writer.finish.bind(writer);
    writer.finish = (described) =>
      finish({ ...described, shards: described.shards.map((each) => ({ ...each, ...forge(each) })) });
    await createBackup(world.source, writer);
    await expect(world.files.open(writer.id).then(verify)).rejects.toThrow(message);
  });

  test.each<[string, "files" | "retained", (bytes: Uint8Array) => Uint8Array, string]>([
    ["a block of counters", "files", (bytes) => flipped(bytes, 20), "offset 0: the block"],
    ["a block of idempotency keys", "retained", (bytes) => flipped(bytes, 20), "offset 0: the block"],
    ["an index", "retained", (bytes) => flipped(bytes, bytes.length - 1), "the hash in its name"],
    ["the end of a file", "files", (bytes) => Buffer.concat([bytes, bytes]), "bytes instead of"],
  ])("is refused if %s is wrong", async (_name, kind, damage, message) => {
    const world = new World();
    const backup = await world.files.open(await world.backUp());
    const wrong = backup.description.shards.flatMap((shard) => shard[kind].map(stateName));
    async function* read(name: string): AsyncGenerator<Uint8Array, void> {
      for await (const chunk of backup.read(name)) yield wrong.includes(name) ? damage(chunk) : chunk;
    }
    await expect(verify({ ...backup, read })).rejects.toThrow(message);
  });

  test("is refused if a file has the sound blocks of another one", async () => {
    const world = new World();
    await world.backUp();
    const backup = await world.files.open(await world.backUp());
    const name = "0".repeat(64);
    const [shard] = backup.description.shards as readonly [Checkpoint & { readonly shard: number }];
    const [base, changes] = shard.files as readonly [StateFile, StateFile];
    const description = { ...backup.description, shards: [{ ...shard, files: [{ ...base, name }, changes] }] };
    const verifying = verify({ description, read: (each) => backup.read(each.replace(name, base.name)) });
    await expect(verifying).rejects.toThrow("the hash in its name");
  });
});
