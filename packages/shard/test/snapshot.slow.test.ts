/** The bytes of state snapshots: their content, and what a receiver makes of them. */
import fc from "fast-check";
import { effort } from "@quipu/processes/testing";
import { CounterMachine } from "@quipu/state";
import { loadCheckpoint, StateStore, writeCheckpoint } from "@quipu/store";
import { describe, expect, test, vi } from "vitest";
import { Checkpointer, snapshotOf, SnapshotReceiver } from "../src/mod.ts";
import { type SnapshotBytes } from "../src/snapshot/stream.ts";
import { applyBusy } from "../src/testing/busy-machine.ts";
import { ManualClock } from "../src/testing/manual-clock.ts";
import { failWrites, newDisk } from "./disks.ts";
import { ScriptedLog } from "./scripted-log.ts";
import { receive, storeBusy, whole } from "./snapshot-wire.ts";

async function machineFrom(bytes: SnapshotBytes, chunkBytes: number = 500): Promise<CounterMachine> {
  const [store, machine] = [new StateStore(newDisk()), new CounterMachine({ seed: 5 })];
  await loadCheckpoint(store, await receive(new SnapshotReceiver(store), bytes, chunkBytes), machine);
  return machine;
}

describe("bytes of a snapshot", () => {
  test("equal checkpoints of equal states give equal bytes, whatever the seeds of the machines", async () => {
    const bytesOf = async (seed: number): Promise<Uint8Array> => {
      const [store, machine] = [new StateStore(newDisk()), new CounterMachine({ seed })];
      applyBusy(machine, 1, 60);
      await writeCheckpoint(store, 0, machine);
      return await whole(snapshotOf(store, await store.pinManifest(0, store.pin()), () => undefined));
    };
    expect(await bytesOf(77)).toEqual(await bytesOf(1));
  });

  test("contain the machine's own entries, in chunks of any size", async () => {
    const { bytes, machine } = await storeBusy(10);
    for (const chunkBytes of [1, 10, 333, 1_000_000]) {
      expect((await machineFrom(bytes, chunkBytes)).snapshot()).toEqual(machine.snapshot());
    }
  });

  test("contain sessions, idempotency keys, expiry, writers and log time, so that later records have the same effect", async () => {
    const { bytes, machine } = await storeBusy(50);
    const copy = await machineFrom(bytes);
    expect(copy.stateHash()).toBe(machine.stateHash());
    expect(copy.statistics).toEqual(machine.statistics);
    expect(copy.statistics.sessions).toBeGreaterThan(0);
    expect(copy.statistics.idempotencyEntries).toBe(50);
    expect(copy.statistics.keysWithExpiry).toBeGreaterThan(0);
    for (const each of [copy, machine]) applyBusy(each, 51, 300);
    expect(copy.stateHash()).toBe(machine.stateHash());
    expect(copy.nextDueMs).toBe(machine.nextDueMs);
  });

  test("stay readable while the machine changes, the disk is full, and the files are replaced", async () => {
    const [disk, machine, log, clock] = [newDisk(), new CounterMachine(), new ScriptedLog(), new ManualClock()];
    const store = new StateStore(disk);
    const onFatal = (error: unknown): never => {
      throw error;
    };
    const checkpointer = new Checkpointer({ store, shard: 0, machine, log, clock, onFatal });
    applyBusy(machine, 1, 30);
    const hash = machine.stateHash();
    const { manifest, release } = await checkpointer.pinState();
    applyBusy(machine, 31, 90);
    failWrites(disk, "ENOSPC");
    await expect(checkpointer.checkpoint()).rejects.toMatchObject({ code: "DISK_FULL" });
    disk.fault = undefined;
    machine.markUnstored();
    await checkpointer.checkpoint();
    expect((await machineFrom(snapshotOf(store, manifest, release))).stateHash()).toBe(hash);
  });

  test("a transfer that starts again does not read the files that it has checked, unless they are in doubt", async () => {
    const [{ bytes }, store] = [await storeBusy(10), new StateStore(newDisk())];
    const [receiver, verify] = [new SnapshotReceiver(store), vi.spyOn(store, "verify")];
    for (let round = 0; round < 2; round++) await receive(receiver, bytes, 500);
    expect(verify).not.toHaveBeenCalled();
    receiver.distrustFiles();
    await receive(receiver, bytes, 500);
    expect(verify).toHaveBeenCalled();
    await receiver.clear();
    await store.remove(0);
    await loadCheckpoint(store, await receive(receiver, bytes, 500), new CounterMachine());
  });

  test("a sector that cannot be read is damage, for the scrub, a copy and a load", async () => {
    const [{ bytes }, disk] = [await storeBusy(10), newDisk()];
    const store = new StateStore(disk);
    const checkpoint = await receive(new SnapshotReceiver(store), bytes, 500);
    disk.fault = ({ type }) => (type === "read" ? { type: "error", code: "EIO" } : undefined);
    const damage = { code: "STORE_CORRUPT" };
    for (const file of checkpoint.retained) await expect(store.verify(file)).rejects.toMatchObject(damage);
    await expect(whole(snapshotOf(store, checkpoint, () => undefined))).rejects.toMatchObject(damage);
    for (const each of [checkpoint, { ...checkpoint, retained: [] }])
      await expect(loadCheckpoint(store, each, new CounterMachine())).rejects.toMatchObject(damage);
  });

  test("any part of a snapshot is the same as in the whole, wherever it begins", async () => {
    const { bytes } = await storeBusy(40);
    const all = await whole(bytes);
    for (let offset = 0; offset < all.length + 19; offset += 13) {
      expect(await bytes.read(offset, 50)).toEqual(all.slice(offset, offset + 50));
    }
  });

  test("damaged bytes are refused with the right error", async () => {
    const { bytes } = await storeBusy(20);
    const all = await whole(bytes);
    const damage = fc.tuple(fc.nat(all.length - 2), fc.integer({ min: 1, max: 255 }), fc.boolean());
    await fc.assert(
      fc.asyncProperty(damage, async ([at, flip, isCut]) => {
        const damaged = isCut ? all.slice(0, at + 1) : all.with(at, (all[at] as number) ^ flip);
        const read = (offset: number, length: number): Promise<Uint8Array> =>
          Promise.resolve(damaged.slice(offset, offset + length));
        const loading = machineFrom({ ...bytes, totalBytes: damaged.length, read });
        await expect(loading).rejects.toMatchObject({ code: "STORE_CORRUPT" });
      }),
      { seed: 4, numRuns: effort(400) },
    );
  });
});
