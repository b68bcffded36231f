/** Helpers for tests of snapshot transfers: snapshots with and without a machine, members, a request. */
import { createHash } from "node:crypto";
import type { MemberId } from "@quipu/consensus";
import { SeededRandom } from "@quipu/core";
import { CounterMachine } from "@quipu/state";
import { type Checkpoint, type StateFile, StateStore, writeCheckpoint } from "@quipu/store";
import { snapshotOf, type SnapshotReceiver } from "../src/mod.ts";
import { type OfferedSnapshot } from "../src/snapshot/source.ts";
import { type SnapshotBytes } from "../src/snapshot/stream.ts";
import { applyBusy, text } from "../src/testing/busy-machine.ts";
import { newDisk } from "./disks.ts";

export const member = (number: number): MemberId => number as MemberId;

export const whole = (bytes: SnapshotBytes): Promise<Uint8Array> => bytes.read(0, bytes.totalBytes);

/** A snapshot with a file of `bytes` random bytes for each seed. The content does not matter for the transfer. */
export function offered(position: number, bytes: number, ...seeds: readonly number[]): OfferedSnapshot {
  const contents = new Map<string, Uint8Array>();
  for (const seed of bytes === 0 ? [] : seeds) {
    const random = new SeededRandom(seed);
    const content = Uint8Array.from({ length: bytes }, () => random.below(256));
    contents.set(createHash("sha256").update(content).digest("hex"), content);
  }
  async function* chunksOf({ name }: StateFile, from?: number, to?: number): AsyncGenerator<Uint8Array, void> {
    await Promise.resolve();
    yield (contents.get(name) as Uint8Array).slice(from, to);
  }
  const files = [...contents.keys()].map((name) => ({ name, bytes, entries: 0 }));
  const checkpoint = { position, stateHash: "0123456789abcdef", dropped: 0, files, retained: [] };
  return {
    bytes: snapshotOf({ chunksOf, verify: () => Promise.resolve() }, checkpoint, () => undefined),
    logStart: text(`start ${position}`),
    recordBytesBefore: 0,
  };
}

/** Stores the state after this many busy records as shard 0, in two checkpoints. Returns its snapshot and machine. */
export async function storeBusy(
  records: number,
  store: StateStore = new StateStore(newDisk()),
): Promise<{ readonly bytes: SnapshotBytes; readonly machine: CounterMachine }> {
  const machine = new CounterMachine();
  for (const last of [records >>> 1, records]) {
    applyBusy(machine, machine.appliedLsn + 1, last);
    await writeCheckpoint(store, 0, machine);
  }
  return { bytes: snapshotOf(store, (await store.manifest(0)) as Checkpoint, () => undefined), machine };
}

/** Stores a snapshot as a fetcher does, in chunks of this size. */
export async function receive(
  receiver: SnapshotReceiver,
  bytes: SnapshotBytes,
  chunkBytes: number,
): Promise<Checkpoint> {
  const sink = receiver.begin(bytes);
  for (let at = 0; at < bytes.totalBytes;) at = await sink.write(at, await bytes.read(at, chunkBytes));
  return receiver.received as Checkpoint;
}

/** A request for any snapshot. */
export const anyRequest = {
  type: "snapshotRequest",
  shard: 0,
  transfer: 5,
  atLeast: 1,
  position: 0,
  totalBytes: 0,
  checksum: 0,
  offset: 0,
} as const;
