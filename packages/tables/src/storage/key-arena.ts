/**
 * The storage of short keys: slabs of fixed-size items, one class per size, as 32-bit words.
 *
 * Freed items are chained through their first word and reused, so constant creating and deleting causes no
 * fragmentation. A key costs its bytes rounded up to words (above 128 bytes: to one of a few sizes).
 */
import { invariant } from "@quipu/core";
import { type ContentHash, shortKeyBytesMax } from "../common/hash.ts";

const wordsMax = shortKeyBytesMax / 4;
/** Item sizes in words: every size up to 32, then steps that waste at most a fifth. */
const coarseSizes: readonly number[] = [40, 48, 56, 64, 80, 96, 112, 128];

class SlabClass {
  readonly #itemWords: number;
  /** Items per slab, a power of two, so that a reference splits by shift and mask. */
  readonly #slabBits: number;
  readonly #slabs: Int32Array[] = [];
  #used = 0;
  /** First freed item plus one; 0 if none. */
  #free = 0;
  /** The number of items in use. */
  #live = 0;

  constructor(itemWords: number) {
    this.#itemWords = itemWords;
    this.#slabBits = itemWords <= 8 ? 12 : itemWords <= 32 ? 9 : 6; // Slabs of 16 to 128 KiB.
  }

  /** The slab that holds `reference`; the item starts at {@link SlabClass.offset}. */
  slab(reference: number): Int32Array {
    return this.#slabs[reference >>> this.#slabBits] as Int32Array;
  }

  offset(reference: number): number {
    return (reference & ((1 << this.#slabBits) - 1)) * this.#itemWords;
  }

  allocate(): number {
    this.#live++;
    if (this.#free !== 0) {
      const reference = this.#free - 1;
      this.#free = this.slab(reference)[this.offset(reference)] as number;
      return reference;
    }
    const reference = this.#used++;
    if (reference >>> this.#slabBits === this.#slabs.length) {
      this.#slabs.push(new Int32Array(this.#itemWords << this.#slabBits));
    }
    return reference;
  }

  release(reference: number): void {
    if (--this.#live === 0) return this.#beginAnew();
    this.slab(reference)[this.offset(reference)] = this.#free;
    this.#free = reference + 1;
  }

  /**
   * Frees all slabs but one when the class is empty. Otherwise each size would keep its peak memory forever, although
   * later keys may have other sizes.
   */
  #beginAnew(): void {
    this.#slabs.length = 1;
    this.#used = 0;
    this.#free = 0;
  }
}

export class KeyArena {
  /**
   * The classes by key length in words, 0 to wordsMax. Above 32, adjacent lengths share a class. Each is created for
   * its first key.
   */
  readonly #classes: (SlabClass | undefined)[] = [];

  /** Stores the first `count` of `words`; returns the reference. */
  store(words: Int32Array, count: number): number {
    const slabClass = this.#classes[count] ?? this.#open(count);
    const reference = slabClass.allocate();
    const slab = slabClass.slab(reference);
    const offset = slabClass.offset(reference);
    for (let index = 0; index < count; index++) slab[offset + index] = words[index] as number;
    return reference;
  }

  #open(words: number): SlabClass {
    const size = words <= 32 ? Math.max(words, 1) : coarseSizes.find((candidate) => candidate >= words);
    invariant(size !== undefined, `no class for ${words} words`);
    while (this.#classes.length <= wordsMax) this.#classes.push(undefined);
    const slabClass = (this.#classes[size] ??= new SlabClass(size));
    this.#classes[words] = slabClass;
    return slabClass;
  }

  release(reference: number, count: number): void {
    (this.#classes[count] as SlabClass).release(reference);
  }

  firstWord(reference: number, count: number): number {
    const slabClass = this.#classes[count] as SlabClass;
    return slabClass.slab(reference)[slabClass.offset(reference)] as number;
  }

  equals(reference: number, words: Int32Array, count: number): boolean {
    const slabClass = this.#classes[count] as SlabClass;
    const slab = slabClass.slab(reference);
    const offset = slabClass.offset(reference);
    for (let index = 0; index < count; index++) {
      if (slab[offset + index] !== words[index]) return false;
    }
    return true;
  }

  /** Feeds the words of a key to a content hash. */
  hash(reference: number, count: number, hash: ContentHash): void {
    const slabClass = this.#classes[count] as SlabClass;
    const offset = slabClass.offset(reference);
    hash.words(slabClass.slab(reference), offset, offset + count);
  }

  /** Copies a key of `length` bytes, from byte `from` on, into `target` from `at`. */
  copy(reference: number, length: number, target: Uint8Array, at: number, from: number = 0): void {
    const slabClass = this.#classes[(length + 3) >>> 2] as SlabClass;
    const slab = slabClass.slab(reference);
    const offset = slabClass.offset(reference);
    const shift = at - from;
    let index = from;
    for (; (index & 3) === 0 && index + 4 <= length; index += 4) {
      const word = slab[offset + (index >>> 2)] as number;
      target[shift + index] = word;
      target[shift + index + 1] = word >> 8;
      target[shift + index + 2] = word >> 16;
      target[shift + index + 3] = word >> 24;
    }
    while (index < length) {
      let word = (slab[offset + (index >>> 2)] as number) >>> ((index & 3) * 8);
      const end = Math.min(length, (index | 3) + 1);
      for (; index < end; index++, word >>>= 8) target[shift + index] = word;
    }
  }
}
