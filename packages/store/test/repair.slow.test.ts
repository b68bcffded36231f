/** Repairs of a stored state from a replica whose files differ, and may be damaged too. */
import { SeededRandom } from "@quipu/core";
import { effort } from "@quipu/processes/testing";
import type { SimulatedDisk } from "@quipu/simulator";
import { type Command, CounterMachine, RestoreWriter } from "@quipu/state";
import { expect, test } from "vitest";
import { pathOf } from "../src/format/state-file.ts";
import { filesOf, type Manifest, readPatch, type StateFile, StateStore, StoreRepair } from "../src/mod.ts";
import { add, apply, expectNoLeaks, newDisk, once, remove, requests, smallFiles, StoredShard } from "./stored-shard.ts";

/** Applies the records, and writes checkpoints and compactions at random times. */
async function replicaOf(records: readonly (readonly Command[])[], random: SeededRandom): Promise<SimulatedDisk> {
  const disk = newDisk();
  const shard = await StoredShard.load(new StateStore(disk, { settings: { ...smallFiles, compactionWidth: 4 } }));
  for (const record of records) {
    apply(shard.machine, record);
    if (random.chance(1, 2)) await shard.checkpoint();
    if (random.chance(1, 6)) await shard.compact();
  }
  await shard.checkpoint();
  return disk.clone();
}

async function manifestOn(disk: SimulatedDisk): Promise<Manifest> {
  return (await new StateStore(disk).manifest(0)) as Manifest;
}

/** Resolves to the repaired machine, or to undefined. */
async function repair(disk: SimulatedDisk, donor: SimulatedDisk, positionMin = 0): Promise<CounterMachine | undefined> {
  const [store, other] = [new StateStore(disk, { settings: smallFiles }), new StateStore(donor)];
  const repaired = await new StoreRepair(store, 0).attempt(
    () => new CounterMachine(),
    (request) => readPatch(other, 0, { ...request, positionMin }),
    new AbortController().signal,
  );
  for (const file of repaired === undefined ? [] : filesOf(repaired.manifest)) await store.verify(file);
  return repaired?.machine;
}

async function damage(disk: SimulatedDisk, random: SeededRandom): Promise<void> {
  const files = filesOf(await manifestOn(disk));
  const file = files[random.below(files.length)] as StateFile;
  const [path, at, kind] = [pathOf(file), random.below(file.bytes), random.below(8)];
  if (kind === 0) await disk.remove(path);
  else if (kind === 1) disk.cut(path, at);
  else if (kind === 2) disk.overwrite(path, at, new Uint8Array(Math.min(300, file.bytes - at)));
  else disk.flipBit(path, 8 * at + random.below(8));
}

test("a repair gives exactly the lost state or nothing, and never fails with a sound replica at the same position", async () => {
  const repaired = { sound: 0, damaged: 0, behind: 0, ahead: 0 };
  for (let seed = 0; seed < Math.max(40, effort(400)); seed++) {
    const random = new SeededRandom(seed);
    const key = (): string => `key ${random.below(40)}`;
    const records = Array.from({ length: 12 }, (_, record) =>
      Array.from({ length: 8 }, (__, at) =>
        random.chance(1, 4) ? remove(key()) : once(`${record} ${at}`, add(key())),
      ),
    );
    const kind = (["sound", "damaged", "behind", "ahead"] as const)[seed % 4] ?? "sound";
    const own = records.slice(0, 10);
    const disk = await replicaOf(own, random);
    const donor = await replicaOf(records.slice(0, { behind: 9, ahead: 12, sound: 10, damaged: 10 }[kind]), random);
    const { machine: expected } = await StoredShard.load(disk.clone());
    await damage(disk, random);
    if (kind === "damaged") await damage(donor, random);
    const machine = await repair(disk, donor);
    if (kind === "sound") expect(machine, `seed ${seed}`).toBeDefined();
    await expectNoLeaks(disk).catch((error: unknown) => expect(machine, String(error)).toBeUndefined());
    if (machine === undefined) continue;
    repaired[kind]++;
    // The retries must be known, and the requests of the future must not.
    for (const record of records) expect(apply(machine, record), `seed ${seed}`).toEqual(apply(expected, record));
    expect(machine.stateHash(), `seed ${seed}`).toBe(expected.stateHash());
  }
  for (const count of [repaired.damaged, repaired.behind]) expect(count).toBeGreaterThan(repaired.sound / 2);
});

test("a lost deletion is repaired from a replica that has no trace of the key", async () => {
  const records = [[add("a")], [add("b")], [remove("b"), add("c")]];
  const [disk, donor] = [newDisk(), newDisk()];
  const [own, other] = [await StoredShard.load(disk), await StoredShard.load(donor)];
  for (const [at, record] of records.entries()) {
    for (const { machine } of [own, other]) apply(machine, record);
    await own.checkpoint();
    if (at !== 1) await other.checkpoint();
  }
  await disk.remove(pathOf((await manifestOn(disk)).files.at(-1) as StateFile));
  expect((await repair(disk.clone(), donor.clone()))?.stateHash()).toBe(own.machine.stateHash());
});

test("two replicas with the same file repair neighboring blocks of it", async () => {
  const one = await replicaOf([requests("a", 12)], new SeededRandom(1));
  const [two, [file]] = [one.clone(), (await manifestOn(one)).retained];
  const path = pathOf(file as StateFile);
  one.flipBit(path, 8 * 20);
  two.flipBit(path, 8 * (Buffer.from(one.bytes(path)).readUInt32LE(0) + 28));
  expect([await repair(one.clone(), two), await repair(two, one)]).not.toContain(undefined);
});

test.each(["files", "retained"] as const)("large %s are repaired around a sector that cannot be read", async (kind) => {
  const [disk, donor] = [newDisk(), newDisk()];
  for (const [each, blockBytes] of [[disk, 4096] as const, [donor, 3000] as const])
    await (await StoredShard.load(new StateStore(each, { settings: { blockBytes } }))).write(requests("a", 12_000));
  const { stateHash, [kind]: files } = await manifestOn(disk);
  const [damaged, file] = [disk.clone(), files[0] as StateFile];
  const sector = 4096 * Math.floor(file.bytes / 4096 / 1.5);
  damaged.fault = ({ type, path, position, length }) =>
    type === "read" && path === pathOf(file) && position <= sector && sector < position + length
      ? { type: "error", code: "EIO" }
      : undefined;
  // Only what is near the sector is needed.
  donor.flipBit(pathOf((await manifestOn(donor))[kind][0] as StateFile), 8 * 5_000);
  expect((await repair(damaged, donor))?.stateHash()).toBe(stateHash);
});

test("a replica from before a recovery gives no retained entries, even if it has as many", async () => {
  const [disk, fenced] = [newDisk(), newDisk()];
  const [survivor, other] = [await StoredShard.load(disk), await StoredShard.load(fenced)];
  for (const each of [survivor, other]) await each.write(requests("common", 6));
  await other.write(requests("lost", 10));
  new RestoreWriter(survivor.machine, 0, survivor.machine.logTimeMs).jumpTo(2 ** 36 + 100);
  await survivor.checkpoint();
  const recoveredAt = survivor.machine.appliedLsn;
  await survivor.write(requests("new", 6));
  const [damaged, sound] = [disk.clone(), disk.clone()];
  damaged.flipBit(pathOf((await manifestOn(sound)).retained.at(-1) as StateFile), 8 * 20);
  expect((await repair(damaged, fenced.clone(), recoveredAt)) !== undefined).toBe(false);
  const machine = (await repair(damaged, sound, recoveredAt)) as CounterMachine;
  expect(apply(machine, requests("new", 6))).toEqual(apply(survivor.machine, requests("new", 6)));
});
