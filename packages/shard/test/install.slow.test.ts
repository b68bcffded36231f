/**
 * Installing a snapshot: if the power fails at any moment, the store contains the old or the new state, never a
 * mixture.
 */
import { setImmediate } from "node:timers/promises";
import { lsn } from "@quipu/core";
import { type SimulatedDisk, storeOn } from "@quipu/simulator";
import { CounterMachine } from "@quipu/state";
import { filesOf, loadMachine, type Manifest } from "@quipu/store";
import { expect, test } from "vitest";
import { SnapshotReceiver } from "../src/mod.ts";
import { type InstallOptions, installSnapshot, restoreLogStart } from "../src/snapshot/install.ts";
import { text } from "../src/testing/busy-machine.ts";
import { newDisk } from "./disks.ts";
import { receive, storeBusy, whole } from "./snapshot-wire.ts";

const oldPosition = 25;
const newPosition = 60;
const snapshot = await storeBusy(newPosition);
const newHash = snapshot.machine.stateHash();

/** A log that needs one operation of the disk to store a log start. */
class TestReplication {
  readonly #disk: SimulatedDisk;
  readonly installs: string[] = [];

  constructor(disk: SimulatedDisk) {
    this.#disk = disk;
  }

  async installed(start: Uint8Array): Promise<void> {
    await this.#disk.exists("wal");
    this.installs.push(new TextDecoder().decode(start));
  }
}

async function diskAt(records: number): Promise<SimulatedDisk> {
  const disk = newDisk();
  if (records > 0) await storeBusy(records, storeOn(disk));
  return disk;
}

/** Resolves to the state that a start would find, after a check of all its files. */
async function stateOn(disk: SimulatedDisk): Promise<CounterMachine> {
  const [store, machine] = [storeOn(disk.clone()), new CounterMachine()];
  for (const file of (await loadMachine(store, 0, machine))?.retained ?? []) await store.verify(file);
  return machine;
}

/** Receives and installs the snapshot. `meanwhile` runs between the two. */
async function install(
  disk: SimulatedDisk,
  options: Partial<InstallOptions> = {},
  meanwhile?: (paths: readonly string[]) => Promise<void>,
): Promise<void> {
  const [store, replication] = [storeOn(disk), new TestReplication(disk)];
  const receiver = new SnapshotReceiver(store);
  const fetched = { position: lsn(newPosition), logStart: text(`start ${newPosition}`) };
  try {
    const received = await receive(receiver, snapshot.bytes, 1_000);
    await meanwhile?.(filesOf(received).map(({ name }) => `store/${name}`));
    await installSnapshot(fetched, received, new CounterMachine(), {
      store,
      shard: 0,
      member: 1,
      replication,
      ...options,
    });
  } finally {
    await receiver.clear();
  }
}

async function expectOnlyNewState(disk: SimulatedDisk): Promise<void> {
  await setImmediate();
  expect((await stateOn(disk)).stateHash()).toBe(newHash);
  expect(disk.paths()).toHaveLength(1 + filesOf((await storeOn(disk).manifest(0)) as Manifest).length);
}

/** Lets the power fail at each operation of an installation in turn, and after it. Yields what the next start finds. */
async function* crashes(
  before: SimulatedDisk,
  keeps: "all" | "none" | "random",
): AsyncGenerator<{ readonly found: SimulatedDisk; readonly told: readonly string[] }> {
  for (let steps = 0, isOver = false; !isOver; steps++) {
    const disk = before.clone();
    let found: SimulatedDisk | undefined;
    disk.fault = ({ number }) => void (number === steps && (found = disk.crash(keeps)));
    const replication = new TestReplication(disk);
    void install(disk, { replication });
    await setImmediate();
    isOver = found === undefined;
    yield { found: found ?? disk.crash(keeps), told: replication.installs };
  }
}

test.each([
  [oldPosition, "all"],
  [oldPosition, "none"],
  [oldPosition, "random"],
  [0, "random"],
] as const)(
  "a crash at any step leaves the old or the new state, and the log never starts after the state: from %i, keeping %s",
  async (position, keeps) => {
    const before = await diskAt(position);
    const oldHash = (await stateOn(before)).stateHash();
    const seen = new Set<string>();
    for await (const { found, told } of crashes(before, keeps)) {
      const [machine, atStart] = [await stateOn(found), new TestReplication(found)];
      const isNew = machine.appliedLsn === newPosition;
      expect(machine.stateHash()).toBe(isNew ? newHash : oldHash);
      await restoreLogStart((await storeOn(found).manifest(0))?.logStart, 1, atStart);
      seen.add(`${isNew ? "new" : "old"}, told [${told.join()}], at start [${atStart.installs.join()}]`);
      // Nothing that the crash has left is in the way of the next try, or stays after it.
      if (isNew) continue;
      await install(found);
      await expectOnlyNewState(found);
    }
    // The crashes came before the state was durable, between state and log, and after both.
    expect([...seen]).toEqual([
      "old, told [], at start []",
      "new, told [], at start [start 60]",
      "new, told [start 60], at start [start 60]",
    ]);
  },
);

test("a snapshot removes keys and files that it does not contain", async () => {
  const disk = await diskAt(200);
  await install(disk);
  await expectOnlyNewState(disk);
});

test("an installation that is stopped changes nothing", async () => {
  const disk = await diskAt(oldPosition);
  const [paths, replication] = [disk.paths(), new TestReplication(disk)];
  const checkStopped = (): never => {
    throw new Error("stopped");
  };
  await expect(install(disk, { replication, checkStopped })).rejects.toThrow("stopped");
  await setImmediate();
  expect([replication.installs, disk.paths()]).toEqual([[], paths]);
  expect((await stateOn(disk)).appliedLsn).toBe(oldPosition);
});

test.each([0, -1])("a snapshot is not installed if its file %i is lost after the transfer", async (at) => {
  const disk = await diskAt(oldPosition);
  const installing = install(disk, {}, (paths) => disk.remove(paths.at(at) as string));
  await expect(installing).rejects.toMatchObject({ code: "STORE_CORRUPT" });
  expect((await stateOn(disk)).appliedLsn).toBe(oldPosition);
  await install(disk);
  await expectOnlyNewState(disk);
});

test("an installation that a full disk interrupts at any write can be repeated", async () => {
  const before = await diskAt(oldPosition);
  for (let failing = 0, isOver = false; !isOver; failing++) {
    const disk = before.clone();
    let writes = 0;
    disk.fault = ({ type }) =>
      type === "write" && writes++ === failing ? { type: "error", code: "ENOSPC" } : undefined;
    const failure = await install(disk).catch((error: unknown) => error);
    isOver = writes <= failing;
    if (!isOver) {
      expect(failure).toMatchObject({ code: "DISK_FULL" });
      await install(disk);
    }
    await expectOnlyNewState(disk);
  }
});

test("chunks of a snapshot that is no longer wanted are not stored", async () => {
  const disk = newDisk();
  const [receiver, all] = [new SnapshotReceiver(storeOn(disk)), await whole(snapshot.bytes)];
  const last = all.length - 1;
  const first = receiver.begin(snapshot.bytes);
  await first.write(0, all.subarray(0, last));
  const second = receiver.begin(snapshot.bytes);
  await expect(first.write(last, all.subarray(last))).rejects.toMatchObject({ code: "OVERLOADED" });
  await second.write(0, all.subarray(0, last));
  await receiver.clear();
  await expect(second.write(last, all.subarray(last))).rejects.toMatchObject({ code: "OVERLOADED" });
  await setImmediate();
  expect(disk.paths()).toEqual([]);
});
