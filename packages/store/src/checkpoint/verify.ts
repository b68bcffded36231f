/** Checks a checkpoint whose files arrive as streams. It reads each file once, writes nothing, and keeps no counters. */
import { createHash } from "node:crypto";
import { crc32 } from "node:zlib";
import { HashingMachine } from "@quipu/state";
import { type Checkpoint, entriesIn } from "../format/manifest.ts";
import { filesFrom, type FileSource, readNewest } from "../format/reader.ts";
import { damagedAt, type StateFile } from "../format/state-file.ts";
import { loadIntoMemory } from "./load.ts";

type ChunksOf = (file: StateFile) => AsyncIterable<Uint8Array>;

/**
 * Checks the blocks, size and name of each file, the state hash, and the number of retained entries. Rejects with
 * STORE_CORRUPT. For `sliceBytes`, see {@link HashingMachine}.
 */
export async function verifyCheckpoint(
  checkpoint: Checkpoint,
  chunksOf: ChunksOf,
  sliceBytes?: number,
): Promise<{ readonly keys: number; readonly logTimeMs: number }> {
  const { retained, dropped } = checkpoint;
  const machine = new HashingMachine(sliceBytes);
  const withoutRetained = { ...checkpoint, retained: [], dropped: dropped + entriesIn(retained) };
  await readWhole(chunksOf, (source) => loadIntoMemory(source, withoutRetained, machine));
  for (const file of retained) await readWhole(chunksOf, (source) => readNewest([file], source, () => undefined));
  return { keys: machine.keyCount, logTimeMs: machine.logTimeMs };
}

/** Runs `read`, which stops after the last block of each file, and then reads these files to their ends. */
async function readWhole(chunksOf: ChunksOf, read: (source: FileSource) => Promise<void>): Promise<void> {
  const streams: AsyncGenerator<Uint8Array, void>[] = [];
  const keptOpen: ChunksOf = (file) => {
    const stream = checked(file, chunksOf(file));
    streams.push(stream);
    return { [Symbol.asyncIterator]: () => ({ next: () => stream.next() }) };
  };
  try {
    await read(filesFrom(keptOpen));
    for (const stream of streams) while ((await stream.next()).done !== true);
  } finally {
    for (const stream of streams) await stream.return();
  }
}

/** Passes the chunks through, and throws after the last one if they are not this file. */
async function* checked(file: StateFile, chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
  const { name, bytes, index } = file;
  const hash = createHash("sha256");
  let [size, indexChecksum] = [0, 0];
  for await (const chunk of chunks) {
    hash.update(chunk);
    const indexStart = Math.max(0, (index?.offset ?? Infinity) - size);
    if (indexStart < chunk.length) indexChecksum = crc32(chunk.subarray(indexStart), indexChecksum);
    size += chunk.length;
    yield chunk;
  }
  if (size !== bytes) throw damagedAt(file, Math.min(size, bytes), `it has ${size} bytes instead of ${bytes}`);
  if (index !== undefined && indexChecksum !== index.checksum)
    throw damagedAt(file, index.offset, "the index does not have its checksum");
  if (hash.digest("hex") !== name) throw damagedAt(file, 0, "the content does not have the hash that is its name");
}
