/**
 * Prefetches the memory for the keys of a record's next runs before they are applied.
 *
 * On 100,000 random keys, an addition spends most of its time waiting for memory: for the bucket, then for the entry,
 * then for its key. One after another these waits add up; requested in three tight loops over many keys, they overlap.
 * Nothing here changes or decides anything, so a wrong guess costs only time.
 */
import { int64Narrow } from "@quipu/core";
import { opcodeRun } from "../common/run-layout.ts";
import type { ByteTable } from "../storage/byte-table.ts";

/**
 * The most keys in one pass: more than the cache misses that a core can have in flight, fewer than its L1 cache holds.
 */
const keysMax = 64;
/** For fewer keys a pass is not worth its time. */
const keysMin = 4;
/** Opcode, database, count and the tag of the delta. */
const deltaOffset = 6;
/** Longer keys are rare, and have a longer length field. */
const keyBytesMax = 127;

export class Lookahead {
  /** A meaningless value that keeps the compiler from removing the reads: see {@link ByteTable.touch}. */
  touched = 0;
  readonly #hashes = new Int32Array(keysMax);
  #count = 0;
  #next = 0;

  /** The hash of the next command's key, if known. Call it once for each command, in order. */
  takeHash(): number | undefined {
    return this.#next < this.#count ? this.#hashes[this.#next++] : undefined;
  }

  /** Discards the hashes, because the next commands are not those that were prefetched. */
  forget(): void {
    this.#count = 0;
  }

  /**
   * Prefetches for `bytes[at, end)`, the commands that are still to apply. Returns the number of commands covered (at
   * least 1).
   */
  prefetch(table: ByteTable, bytes: Uint8Array, at: number, end: number): number {
    const hashes = this.#hashes;
    let next = at;
    let count = 0;
    while (count < keysMax && next + deltaOffset < end && bytes[next] === opcodeRun) {
      const lengthAt = next + deltaOffset + (bytes[next + deltaOffset] === int64Narrow ? 5 : 9);
      const length = bytes[lengthAt] as number;
      const keyAt = lengthAt + 1;
      if (length > keyBytesMax || !(keyAt + length <= end)) break;
      hashes[count++] = table.hashOf(bytes[next + 1] as number, bytes, keyAt, keyAt + length);
      next = keyAt + length;
    }
    this.#count = count;
    this.#next = 0;
    if (count >= keysMin) this.touched ^= table.touch(hashes, count);
    return Math.max(count, 1);
  }
}
