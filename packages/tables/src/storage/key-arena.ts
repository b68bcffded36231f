/**
 * The storage of short keys: slabs of fixed-size items, one class per size, as 32-bit words.
 *
 * The freed items of a slab are chained through their first word and reused. After many deletions, a compaction moves the
 * other keys to the lowest slabs, and frees the rest. A key costs its bytes rounded up to words (above 128 bytes: to one of a few sizes).
 */
import { invariant } from "@quipu/core";
import { type ContentHash, shortKeyBytesMax } from "../common/hash.ts";

const wordsMax = shortKeyBytesMax / 4;
/** Item sizes in words: every size up to 32, then steps that waste at most a fifth. */
const coarseSizes: readonly number[] = [40, 48, 56, 64, 80, 96, 112, 128];
/** From 64 KiB on, a small node's allocator maps a slab by itself, and so returns it to the system when it is freed. */
const slabWordsMin = 16 * 1024;
/** A class is compacted if that frees this share of its slabs. */
const spareShareMin = 1 / 8;
/** The ids that a compaction visits in about a millisecond. */
const idsPerSlice = 4_096;

interface Slab {
  readonly number: number;
  /** The number of items in use. */
  live: number;
  /** First freed item plus one. If it is 0, the items in use are the first ones. */
  free: number;
}

class SlabClass {
  readonly #itemWords: number;
  /** Items per slab, a power of two, so that a reference splits by shift and mask. */
  readonly #slabBits: number;
  readonly #words: Int32Array[] = [];
  readonly #slabs: Slab[] = [];
  /** The slabs below `#keptSlabs` that have room. The last one is filled first. */
  #withRoom: Slab[] = [];
  /** During a compaction, the number of slabs that stay. */
  #keptSlabs = Infinity;
  /** The number of items in use. */
  #live = 0;

  constructor(itemWords: number) {
    this.#itemWords = itemWords;
    this.#slabBits = Math.ceil(Math.log2(slabWordsMin / itemWords));
  }

  /** The slab that holds `reference`; the item starts at {@link SlabClass.offset}. */
  slab(reference: number): Int32Array {
    return this.#words[reference >>> this.#slabBits] as Int32Array;
  }

  offset(reference: number): number {
    return (reference & ((1 << this.#slabBits) - 1)) * this.#itemWords;
  }

  allocate(): number {
    if (this.#withRoom.length === 0) this.#makeRoom();
    const slab = this.#withRoom[this.#withRoom.length - 1] as Slab;
    const reference = slab.free === 0 ? (slab.number << this.#slabBits) + slab.live : slab.free - 1;
    if (slab.free !== 0) slab.free = this.slab(reference)[this.offset(reference)] as number;
    if (++slab.live === 1 << this.#slabBits) this.#withRoom.pop();
    this.#live++;
    return reference;
  }

  #makeRoom(): void {
    // New keys have taken the room that a compaction was going to use.
    if (this.#keptSlabs !== Infinity) this.#keep(Infinity);
    if (this.#withRoom.length > 0) return;
    const slab = { number: this.#slabs.length, live: 0, free: 0 };
    this.#slabs.push(slab);
    this.#withRoom.push(slab);
    this.#words.push(new Int32Array(this.#itemWords << this.#slabBits));
  }

  release(reference: number): void {
    const slab = this.#slabs[reference >>> this.#slabBits] as Slab;
    if (slab.live-- === 1 << this.#slabBits && slab.number < this.#keptSlabs) this.#withRoom.push(slab);
    this.slab(reference)[this.offset(reference)] = slab.free;
    slab.free = slab.live === 0 ? 0 : reference + 1;
    // Later keys may have other sizes.
    if (--this.#live === 0 && this.#slabs.length > 1) this.endCompaction();
  }

  /** Returns false if a compaction would free too little. */
  beginCompaction(): boolean {
    // One slab more, for the keys that come meanwhile.
    const needed = (this.#live >>> this.#slabBits) + 2;
    if (needed > (1 - spareShareMin) * this.#slabs.length) return false;
    this.#keep(needed);
    return true;
  }

  /** Moves an item out of a slab that does not stay. Returns its new reference. */
  moveDown(reference: number): number {
    if (reference >>> this.#slabBits < this.#keptSlabs || this.#withRoom.length === 0) return reference;
    const [moved, from] = [this.allocate(), this.offset(reference)];
    this.slab(moved).set(this.slab(reference).subarray(from, from + this.#itemWords), this.offset(moved));
    this.release(reference);
    return moved;
  }

  /** Frees the empty slabs at the end. */
  endCompaction(): void {
    while (this.#slabs.at(-1)?.live === 0) this.#slabs.pop();
    this.#words.length = this.#slabs.length;
    this.#keep(Infinity);
  }

  #keep(slabs: number): void {
    this.#keptSlabs = slabs;
    this.#withRoom = this.#slabs.filter(({ number, live }) => number < slabs && live < 1 << this.#slabBits).reverse();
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

  /**
   * Frees the slabs that deletions have made superfluous, and yields between slices. `visit` must pass the reference
   * that an id has, if any, through {@link KeyArena.moveDown}. The arena may be used meanwhile.
   */
  *compact(idLimit: number, visit: (id: number) => void): Generator<void> {
    const sparse = [...new Set(this.#classes)].filter((slabClass) => slabClass?.beginCompaction());
    for (let id = 0; id < idLimit && sparse.length > 0; id++) {
      visit(id);
      if ((id + 1) % idsPerSlice === 0) yield;
    }
    for (const slabClass of sparse) slabClass?.endCompaction();
  }

  /** Returns the reference that replaces this one. */
  moveDown(reference: number, count: number): number {
    return (this.#classes[count] as SlabClass).moveDown(reference);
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
