/**
 * The key layout of a state store: the range of the state, the metadata keys beside it, and the chunks of a snapshot.
 */
import { type KeyValueStore, type Lsn, QuipuError } from "@quipu/core";
import type { ChangeSink } from "@quipu/state";

export const firstKey: Uint8Array = new Uint8Array(0);
/** An upper bound for the keys of the state, which all begin with an ASCII letter. */
export const afterLastKey: Uint8Array = Uint8Array.of(0xff);

/** An upper bound for the metadata keys beside the state. */
export const afterLastBeside: Uint8Array = Uint8Array.of(0xff, 0xff);

/** The key range of the state: `from` inclusive, `to` exclusive. */
export const stateRange: readonly [from: Uint8Array, to: Uint8Array] = [firstKey, afterLastKey];

/** If this key exists, the stored state must never be used, not even after a crash. */
export const rejectedKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("rejected"));

/** The key of the stored state's position and hash. */
export const hashKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("hash"));

/** Clears the rejection mark. Call it in the batch that replaces the state. */
export function acceptState(batch: ChangeSink): void {
  batch.delete(rejectedKey);
}

/** Records the position and hash of the state. Call it in every batch that changes the state. */
export function putStateHash(batch: ChangeSink, position: Lsn, stateHash: string): void {
  batch.put(hashKey, new TextEncoder().encode(`${position} ${stateHash}`));
}

// The chunks of a snapshot that is being received. They are in the state store, beside the state, which stays as it is.
//
// Keys: 0xff "chunk", u32 big-endian number of the chunk. Only one snapshot is there at a time. After a crash, its
// chunks are worthless, unless a replacement of the state needs them (replacement.ts).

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

// The log start: data that the log needs to continue after the state in the store, in the log's own format. It is
// written in one batch with each state. So a node can serve its store as a snapshot without a quorum, and before it has
// replayed the log. And at a start, the node can tell the log which position is certainly committed.
//
// Layout: u32 little-endian, the member whose log wrote it; u8, 1 if the state is a checkpoint of this member; then the
// data.

/** Sorted after every key of the state. */
const logStartKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("logStart"));

const headBytes = 5;

export interface StoredLogStart {
  /** Member whose log wrote it. If a node loses its log, it gets a new member id and a new log, but keeps the store. */
  readonly member: number;
  /**
   * True if the state is a checkpoint of this member. If false, it came from elsewhere, and the member's log may differ
   * below it.
   */
  readonly isOwn: boolean;
  readonly bytes: Uint8Array;
}

/**
 * Adds the log start to a batch. Deletes the stored one if `bytes` is undefined, which means that the log has none for
 * this state.
 */
export function putLogStart(
  batch: ChangeSink,
  member: number,
  bytes: Uint8Array | undefined,
  isOwn: boolean = false,
): void {
  if (bytes === undefined) {
    batch.delete(logStartKey);
    return;
  }
  const value = new Uint8Array(headBytes + bytes.length);
  new DataView(value.buffer).setUint32(0, member, true);
  value[4] = Number(isOwn);
  value.set(bytes, headBytes);
  batch.put(logStartKey, value);
}

export async function loadLogStart(store: Pick<KeyValueStore, "get">): Promise<StoredLogStart | undefined> {
  const value = await store.get(logStartKey);
  if (value === undefined) return undefined;
  if (value.length < headBytes) throw new QuipuError("STORE_CORRUPT", "the store's log start is too short");
  const member = new DataView(value.buffer, value.byteOffset, value.byteLength).getUint32(0, true);
  return { member, isOwn: value[4] === 1, bytes: value.slice(headBytes) };
}
