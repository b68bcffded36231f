/** Helpers for tests of snapshot transfers: snapshots without a machine, members, a request. */
import type { MemberId } from "@quipu/consensus";
import { type KeyValueView, lsn, SeededRandom } from "@quipu/core";
import type { StateStore } from "@quipu/store";
import { type OfferedSnapshot, ReceivedChunks, type SnapshotBytes, ViewedSnapshot } from "../src/mod.ts";
import { text } from "../src/testing/busy-machine.ts";

export const member = (number: number): MemberId => number as MemberId;

export const whole = (bytes: SnapshotBytes): Promise<Uint8Array> => bytes.read(0, bytes.totalBytes);

/** A view of these entries, which are in key order. */
export function viewOf(all: readonly (readonly [Uint8Array, Uint8Array])[]): KeyValueView {
  return {
    async *entries(from) {
      await Promise.resolve();
      yield all.filter(([key]) => Buffer.compare(key, from) >= 0);
    },
    close: () => Promise.resolve(),
  };
}

export function snapshotOf(
  position: number,
  stateHash: string,
  all: readonly (readonly [Uint8Array, Uint8Array])[],
): Promise<SnapshotBytes> {
  const sizes = { snapshotBytesMax: 10_000_000, markBytes: 256 };
  return ViewedSnapshot.of({ position: lsn(position), stateHash, view: viewOf(all) }, sizes);
}

/** The content does not matter for the transfer. */
export async function offered(position: number, bytes: number, seed: number): Promise<OfferedSnapshot> {
  const random = new SeededRandom(seed);
  const all: [Uint8Array, Uint8Array][] = [];
  for (let left = bytes; left > 0; left -= 100) {
    all.push([text(String(all.length).padStart(9, "0")), Uint8Array.from({ length: 80 }, () => random.below(256))]);
  }
  return {
    bytes: await snapshotOf(position, "0123456789abcdef", all),
    logStart: text(`start ${position}`),
    recordBytesBefore: 0,
  };
}

/** Stores a snapshot as a fetcher does, in chunks of this size. */
export async function storeChunks(store: StateStore, bytes: Uint8Array, chunkBytes: number): Promise<number> {
  const sink = new ReceivedChunks(store).begin();
  let chunks = 0;
  for (let at = 0; at < bytes.length; at += chunkBytes) await sink.write(chunks++, [bytes.slice(at, at + chunkBytes)]);
  return chunks;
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
