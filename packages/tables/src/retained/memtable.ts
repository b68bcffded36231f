/**
 * Retained entries that are not in a file yet. They are appended to one buffer in the format of the files, so a
 * checkpoint takes the buffer as it is.
 */
import { ByteWriter } from "@quipu/core";
import { EntryCursor } from "../common/store-entry.ts";

const firstBuckets = 16;

export class Memtable {
  readonly #writer: ByteWriter;
  /** An open-addressing table with two numbers in each bucket: the hash of a key, and its offset plus one. */
  #index: Int32Array;
  readonly #entry = new EntryCursor();
  #size = 0;

  /** `previous` is the memtable before this one. Starting at its size saves most of the growing. */
  constructor(previous?: Memtable) {
    this.#writer = new ByteWriter(Math.ceil(1.25 * (previous?.byteLength ?? 0)));
    this.#index = new Int32Array(2 * 2 ** Math.ceil(Math.log2(Math.max(firstBuckets, 2 * (previous?.size ?? 0)))));
  }

  /** The number of entries, including those that a later one hides. */
  get size(): number {
    return this.#size;
  }

  get byteLength(): number {
    return this.#writer.length;
  }

  /** The entries in the order in which they were added. These bytes never change. */
  get bytes(): Uint8Array {
    return this.#writer.bytes();
  }

  /** Returns the latest entry with the key `key[0, length)`. The cursor is valid until the next call. */
  find(hash: number, key: Uint8Array, length: number): EntryCursor | undefined {
    return this.#index[this.#bucketOf(hash, key, length) + 1] === 0 ? undefined : this.#entry;
  }

  /** Adds an entry, which hides any earlier one with its key. Returns a cursor that is valid until the next call. */
  add(hash: number, key: ByteWriter, value: ByteWriter): EntryCursor {
    if (4 * ++this.#size > this.#index.length) this.#grow();
    const writer = this.#writer;
    const bucket = this.#bucketOf(hash, key.buffer, key.length);
    const start = writer.length;
    this.#index[bucket] = hash;
    this.#index[bucket + 1] = start + 1;
    writer.varint(key.length);
    writer.append(key);
    writer.varint(value.length + 1);
    writer.append(value);
    this.#entry.moveTo(writer.buffer, start, writer.length);
    return this.#entry;
  }

  /** Returns the bucket of the key, and moves the cursor to its entry; or the free bucket where it belongs. */
  #bucketOf(hash: number, key: Uint8Array, length: number): number {
    const index = this.#index;
    const mask = index.length - 1;
    for (let bucket = (hash << 1) & mask; ; bucket = (bucket + 2) & mask) {
      const link = index[bucket + 1] as number;
      if (link === 0) return bucket;
      if (index[bucket] !== hash) continue;
      this.#entry.moveTo(this.#writer.buffer, link - 1, this.#writer.length);
      if (this.#entry.compareKey(key, 0, length) === 0) return bucket;
    }
  }

  #grow(): void {
    const old = this.#index;
    const index = new Int32Array(2 * old.length);
    const mask = index.length - 1;
    for (let from = 0; from < old.length; from += 2) {
      if (old[from + 1] === 0) continue;
      let bucket = ((old[from] as number) << 1) & mask;
      while (index[bucket + 1] !== 0) bucket = (bucket + 2) & mask;
      index[bucket] = old[from] as number;
      index[bucket + 1] = old[from + 1] as number;
    }
    this.#index = index;
  }
}
