/**
 * Byte strings by entry id. There may be millions, most of them short. Those are stored in slabs and cost their length
 * and eight bytes; an object for each would cost hundreds.
 */
import { NumberMap } from "@quipu/core";
import { type ContentHash, digestedBytesMin, digestOf, hasDigest, shortKeyBytesMax } from "../common/hash.ts";
import { Int32Column } from "./columns.ts";
import { KeyArena } from "./key-arena.ts";

const words = new Int32Array(shortKeyBytesMax / 4);
const wordBytes = new Uint8Array(words.buffer);

export class ByteColumn {
  readonly #arena = new KeyArena();
  readonly #references = new Int32Column();
  /** Length plus one; 0 if there is none. */
  readonly #lengths = new Int32Column();
  readonly #long = new NumberMap<Uint8Array>();

  /** Stores a copy of `bytes`. The id must not have a byte string yet. */
  set(id: number, bytes: Uint8Array): void {
    const { length } = bytes;
    this.#lengths.ensure(id);
    this.#lengths.set(id, length + 1);
    if (length > shortKeyBytesMax) {
      // A rollback brings back bytes that were stored before.
      const copy = hasDigest(bytes) ? bytes : bytes.slice();
      if (length >= digestedBytesMin) digestOf(copy);
      this.#long.set(id, copy);
      return;
    }
    const count = wordsOf(length);
    if (count > 0) words[count - 1] = 0;
    wordBytes.set(bytes);
    this.#references.ensure(id);
    this.#references.set(id, this.#arena.store(words, count));
  }

  /** Returns the length of the byte string, or -1 if there is none. */
  lengthOf(id: number): number {
    return this.#lengths.get(id) - 1;
  }

  /** Returns bytes that never change, and that the caller must not change. The id must have a byte string. */
  get(id: number, allocate?: (length: number) => Uint8Array): Uint8Array {
    const length = this.lengthOf(id);
    if (length > shortKeyBytesMax) return this.#long.get(id) as Uint8Array;
    const bytes = allocate?.(length) ?? new Uint8Array(length);
    this.#arena.copy(this.#references.get(id), length, bytes, 0);
    return bytes;
  }

  /** The id must have a byte string. */
  delete(id: number): void {
    const length = this.lengthOf(id);
    this.#lengths.set(id, 0);
    if (length > shortKeyBytesMax) this.#long.delete(id);
    else this.#arena.release(this.#references.get(id), wordsOf(length));
  }

  /** Frees the memory that deleted strings have left: see {@link KeyArena.compact}. */
  shrink(idLimit: number): Generator<void> {
    return this.#arena.compact(idLimit, (id) => {
      const length = this.lengthOf(id);
      if (length < 0 || length > shortKeyBytesMax) return;
      this.#references.set(id, this.#arena.moveDown(this.#references.get(id), wordsOf(length)));
    });
  }

  /** Adds the byte string to `hash`, with the same result as {@link ContentHash.constant}. */
  hash(id: number, hash: ContentHash): void {
    const length = this.lengthOf(id);
    if (length > shortKeyBytesMax) return hash.constant(this.#long.get(id) as Uint8Array);
    hash.word(length);
    this.#arena.hash(this.#references.get(id), wordsOf(length), hash);
    if ((length & 3) === 0) hash.word(0);
  }
}

function wordsOf(length: number): number {
  return (length + 3) >>> 2;
}

const slabBytes = 8_192;
let slab = new Uint8Array(0);
let slabUsed = 0;

/**
 * Returns new bytes for a short time. With an array of their own, V8 takes a microsecond for the first view, and as long
 * to allocate more than 64 bytes.
 */
export function fromSlab(length: number): Uint8Array {
  if (slabUsed + length > slab.length) [slab, slabUsed] = [new Uint8Array(Math.max(slabBytes, length)), 0];
  slabUsed += length;
  return slab.subarray(slabUsed - length, slabUsed);
}
