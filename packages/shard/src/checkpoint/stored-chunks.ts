/**
 * The chunks of a snapshot that is being received. They are in the state store, beside the state, which stays as it is.
 *
 * Keys: 0xff "chunk", u32 big-endian number of the chunk. Only one snapshot is there at a time. After a crash, its
 * chunks are worthless, unless a replacement of the state needs them (replacement.ts).
 */
import { type KeyValueStore, QuipuError } from "@quipu/core";

const prefix: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("chunk"));
/** The key range of the chunks: `from` inclusive, `to` exclusive. */
export const chunkRange: readonly [from: Uint8Array, to: Uint8Array] = [
  prefix,
  Uint8Array.of(...prefix, 0xff, 0xff, 0xff, 0xff),
];

export type ChunkStore = Pick<KeyValueStore, "get" | "batch" | "entries">;

/** Reads the first `count` chunks. */
export async function* readChunks(store: Pick<KeyValueStore, "get">, count: number): AsyncGenerator<Uint8Array, void> {
  for (let number = 0; number < count; number++) {
    const chunk = await store.get(keyOf(number));
    if (chunk === undefined) {
      throw new QuipuError("STORE_CORRUPT", `the state store has lost chunk ${number} of a received snapshot`);
    }
    yield chunk;
  }
}

export async function removeChunks(store: ChunkStore): Promise<void> {
  for await (const page of store.entries(...chunkRange)) {
    const batch = store.batch();
    for (const [key] of page) batch.delete(key);
    await batch.write({ sync: false });
  }
}

/** Writes chunks, numbered from `first`. They are durable when the promise resolves. */
export async function writeChunks(store: ChunkStore, first: number, chunks: readonly Uint8Array[]): Promise<void> {
  const batch = store.batch();
  for (const [index, chunk] of chunks.entries()) batch.put(keyOf(first + index), chunk);
  await batch.write({ sync: true });
}

function keyOf(number: number): Uint8Array {
  const key = new Uint8Array(prefix.length + 4);
  key.set(prefix);
  new DataView(key.buffer).setUint32(prefix.length, number);
  return key;
}
