/**
 * Replaces the state in the store by a received snapshot, in many small batches.
 *
 * One synced batch decides: it says that the chunks beside the state are the new state, and has the position, the hash
 * and the log start of that state. From then on, the replacement is completed, if necessary after a crash, by the next
 * start. So the store always has the old state or the new one.
 *
 * Key: 0xff "replacement". Value: u32 little-endian, the number of chunks.
 */
import { type KeyValueStore, QuipuError } from "@quipu/core";
import {
  acceptState,
  putLogStart,
  putStateHash,
  readChunks,
  rejectedKey,
  removeChunks,
  stateRange,
} from "./state-keys.ts";
import { type SnapshotEntry, SnapshotReader } from "./snapshot-format.ts";

const replacementKey: Uint8Array = Uint8Array.of(0xff, ...new TextEncoder().encode("replacement"));
const valueBytes = 4;

/**
 * A batch is written when it reaches this size, which takes a few milliseconds and little memory compared with a state.
 */
const batchBytes = 1024 * 1024;

export interface Replacement {
  readonly chunks: number;
  /** Member id of this node. */
  readonly member: number;
  readonly logStart: Uint8Array;
}

export interface ReplacementOptions {
  /** Called after each chunk. If it returns true, the rest is left to the next start. */
  readonly isStopped?: (() => boolean) | undefined;
  /** For tests only. */
  readonly isUnsynced?: boolean;
  /** For tests only. */
  readonly isUnchecked?: boolean;
}

/**
 * Replaces the state by the stored chunks. Can be repeated after a full disk, as long as the chunks exist. Resolves to
 * false if it was stopped before the end.
 */
export async function replaceState(
  store: KeyValueStore,
  { chunks, member, logStart }: Replacement,
  options: ReplacementOptions = {},
): Promise<boolean> {
  const { position, stateHash } = await new SnapshotReader(readChunks(store, chunks)).head();
  const value = new Uint8Array(valueBytes);
  new DataView(value.buffer).setUint32(0, chunks, true);
  const batch = store.batch();
  batch.put(replacementKey, value);
  putStateHash(batch, position, stateHash);
  putLogStart(batch, member, logStart);
  acceptState(batch);
  await batch.write({ sync: options.isUnsynced !== true });
  return await complete(store, chunks, options);
}

/**
 * Completes a replacement that was interrupted, and removes the chunks of a snapshot that was never used. Resolves to
 * false if it was stopped before the end.
 */
export async function settleReplacement(store: KeyValueStore, isStopped?: () => boolean): Promise<boolean> {
  const value = await store.get(replacementKey);
  if (value !== undefined) {
    if (value.length !== valueBytes) throw new QuipuError("STORE_CORRUPT", "the replacement of the state is damaged");
    const chunks = new DataView(value.buffer, value.byteOffset, value.byteLength).getUint32(0, true);
    if (!(await complete(store, chunks, { isStopped }))) return false;
  }
  await removeChunks(store);
  return true;
}

/**
 * Gives up a replacement that could not be completed because its chunks are damaged, and marks the partial state as
 * rejected. Call it before new chunks overwrite the old ones.
 */
export async function abandonReplacement(store: Pick<KeyValueStore, "get" | "batch">): Promise<void> {
  if ((await store.get(replacementKey)) === undefined) return;
  const batch = store.batch();
  batch.put(rejectedKey, new Uint8Array(0));
  batch.delete(replacementKey);
  await batch.write({ sync: true });
}

async function complete(store: KeyValueStore, chunks: number, options: ReplacementOptions): Promise<boolean> {
  // Sync each batch, not only the last: LevelDB starts a new log file from time to time, and a sync covers only the
  // current one.
  const sync = options.isUnsynced !== true;
  const reader = new SnapshotReader(readChunks(store, chunks), options.isUnchecked);
  await reader.head();
  const changes = new Changes(store, sync);
  try {
    for (let entries = await reader.next(); entries !== undefined; entries = await reader.next()) {
      if (options.isStopped?.() === true) return false;
      for (const entry of entries) await changes.put(entry);
    }
    await changes.end();
  } finally {
    await changes.close();
  }
  const batch = store.batch();
  batch.delete(replacementKey);
  await batch.write({ sync });
  return true;
}

/** Compares the old entries with the new ones, both in key order, and writes only what differs. */
class Changes {
  readonly #store: KeyValueStore;
  readonly #sync: boolean;
  readonly #pages: AsyncIterator<readonly SnapshotEntry[]>;
  #page: readonly SnapshotEntry[] = [];
  #at = 0;
  #hasMore = true;
  #batch: ReturnType<KeyValueStore["batch"]>;
  #bytes = 0;

  constructor(store: KeyValueStore, sync: boolean) {
    this.#store = store;
    this.#sync = sync;
    this.#pages = store.entries(...stateRange)[Symbol.asyncIterator]();
    this.#batch = store.batch();
  }

  async put([key, value]: SnapshotEntry): Promise<void> {
    const order = await this.#deleteBelow(key);
    if (order === 0) {
      const [, old] = this.#page[this.#at] as SnapshotEntry;
      this.#at += 1;
      if (Buffer.compare(old, value) === 0) return;
    }
    this.#batch.put(key, value);
    await this.#wrote(key.length + value.length);
  }

  async end(): Promise<void> {
    await this.#deleteBelow(stateRange[1]);
    await this.#write();
  }

  async close(): Promise<void> {
    await this.#pages.return?.();
    await this.#batch.abandon();
  }

  /** Deletes the old entries below `key`. Returns 0 if the next old entry has this key. */
  async #deleteBelow(key: Uint8Array): Promise<number> {
    for (;;) {
      if (this.#at === this.#page.length && this.#hasMore) {
        const next = await this.#pages.next();
        this.#hasMore = next.done !== true;
        this.#page = next.done === true ? [] : next.value;
        this.#at = 0;
        continue;
      }
      const old = this.#page[this.#at];
      const order = old === undefined ? 1 : Buffer.compare(old[0], key);
      if (old === undefined || order >= 0) return order;
      this.#batch.delete(old[0]);
      this.#at += 1;
      await this.#wrote(old[0].length);
    }
  }

  async #wrote(bytes: number): Promise<void> {
    this.#bytes += bytes;
    if (this.#bytes >= batchBytes) await this.#write();
  }

  async #write(): Promise<void> {
    const full = this.#batch;
    this.#batch = this.#store.batch();
    this.#bytes = 0;
    await full.write({ sync: this.#sync });
  }
}
