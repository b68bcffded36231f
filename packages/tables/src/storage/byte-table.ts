/**
 * A hash table from byte strings to small numbers, without an object per key.
 *
 * An entry is an id, from 0, which indexes the columns of the table's owner; ids of removed entries are reused. Linear
 * hashing (Litwin, 1980) with chains grows a few buckets at a time, so no insertion ever pays for a full rehash. A lookup
 * allocates nothing. Short keys, and the fields of the owner, are stored in the entry itself. In place of a longer key,
 * the entry has its hash, which is compared before the bytes, and a reference.
 */
import { type ByteWriter, invariant } from "@quipu/core";
import { computeDigest, ContentHash, type Digest, KeyHasher, shortKeyBytesMax } from "../common/hash.ts";
import { compareBytes } from "../common/store-key.ts";
import { chunkBits as columnChunkBits, IdMap, Int32Column } from "./columns.ts";
import type { KeyOrder } from "./expiry-heap.ts";
import { IdPool } from "./id-pool.ts";
import { KeyArena } from "./key-arena.ts";

// A constant of this module, which V8 folds into the code of each lookup.
const chunkBits = columnChunkBits;
const chunkEntries = 1 << chunkBits;
const chunkMask = chunkEntries - 1;
/** 256 MiB of counters. */
const chunksAtOnceMax = 1024;
/** A load allocates its memory in at least so many pieces, because a piece is freed only as a whole. */
const piecesMin = 32;

/**
 * The entries of a table: `words` 32-bit words each, side by side, in chunks.
 *
 * All the data that an operation needs of an entry is stored together, because on random keys a cache miss costs more
 * than all the arithmetic. Pairs of words can be read as doubles. Growth adds chunks, and copies nothing.
 */
export class EntryChunks {
  readonly #words: Int32Array[] = [];
  readonly #doubles: Float64Array[] = [];
  readonly #stride: number;
  /** Stands in for the chunks that were released. It is never written. */
  #zeros: Int32Array | undefined;
  /**
   * The number of entries that a load is about to bring. Their memory is allocated in large pieces, which cost nothing
   * until they are used. Small pieces are cleared twice, and V8 collects the whole heap after each 64 MiB of them.
   */
  expected = 0;

  /** `words` must be even, so that doubles are aligned. */
  constructor(words: number) {
    invariant(words % 2 === 0, `entries of ${words} words`);
    this.#stride = words;
  }

  /** Allocates the chunk of `id`, which must be the next one or a released one. New entries are zero. */
  ensure(id: number): void {
    const number = id >>> chunkBits;
    const isNext = number === this.#words.length;
    if (!isNext && this.#words[number] !== this.#zeros) return;
    const words = chunkEntries * this.#stride;
    const expected = isNext ? this.expected >>> chunkBits : 0;
    const count = Math.max(1, Math.min(chunksAtOnceMax, Math.ceil(expected / piecesMin), expected - number));
    const buffer = new ArrayBuffer(count * words * 4);
    for (let at = 0; at < count; at++) this.#put(number + at, new Int32Array(buffer, at * words * 4, words));
  }

  /** Frees the chunk of `id`. */
  release(id: number): void {
    this.#put(id >>> chunkBits, (this.#zeros ??= new Int32Array(chunkEntries * this.#stride)));
  }

  #put(number: number, words: Int32Array): void {
    this.#words[number] = words;
    this.#doubles[number] = new Float64Array(words.buffer, words.byteOffset, words.length / 2);
  }

  /** The words of the chunk that holds `id`; the entry begins at {@link EntryChunks.offset}. */
  chunk(id: number): Int32Array {
    return this.#words[id >>> chunkBits] as Int32Array;
  }

  /** The same memory as {@link EntryChunks.chunk}, where offsets are half as large. */
  doubles(id: number): Float64Array {
    return this.#doubles[id >>> chunkBits] as Float64Array;
  }

  offset(id: number): number {
    return (id & chunkMask) * this.#stride;
  }

  word(id: number, field: number): number {
    return (this.#words[id >>> chunkBits] as Int32Array)[(id & chunkMask) * this.#stride + field] as number;
  }

  setWord(id: number, field: number, value: number): void {
    (this.#words[id >>> chunkBits] as Int32Array)[(id & chunkMask) * this.#stride + field] = value;
  }

  /** The double in words `field` and `field + 1`; `field` is even. */
  double(id: number, field: number): number {
    const index = ((id & chunkMask) * this.#stride + field) >>> 1;
    return (this.#doubles[id >>> chunkBits] as Float64Array)[index] as number;
  }

  setDouble(id: number, field: number, value: number): void {
    const index = ((id & chunkMask) * this.#stride + field) >>> 1;
    (this.#doubles[id >>> chunkBits] as Float64Array)[index] = value;
  }
}

/** Bits of a name space: a database or a slot. The length of the key has the other bits of the same word. */
const spaceBits = 15;
const spaceMax = 2 ** spaceBits - 1;

/**
 * The longest key in bytes. It is twice the limit for the keys of clients, which leaves room for names derived from
 * them, such as the leftover of a hash.
 */
export const tableKeyBytesMax: number = 2 ** (32 - spaceBits) - 1;

// The first words of an entry. The owner's fields follow, then the words of a short key.
/** Next id of the chain (or of the list of free ids), plus one; 0 ends it. */
const fieldNext = 0;
/** Length of the key << spaceBits | name space. */
export const shapeField = 1;

/** Returns the number of words of a key whose entry has this shape. */
export function keyWordsOf(shape: number): number {
  return ((shape >>> spaceBits) + 3) >>> 2;
}

/** The owner's first word. */
export const ownerField = 2;
/** The words for a key that is not in its entry: its hash, and its reference in the arena. */
const outlyingWords = 2;

const firstBuckets = 64;
const splitsAtOnce = 32;
/** Longer keys are rare. They are stored outside the arena. */
const longestArenaWords = shortKeyBytesMax / 4;

/** The largest number of hashes that touch accepts. */
export const touchedMax = 64;

/** The most appended keys that are linked at once. Their entries are in one chunk, and fit the first-level cache. */
const appendedMax = 256;

/** Buckets or links, and room for what a first read of their memory finds. */
const scratch = new Int32Array(Math.max(appendedMax, 2 * touchedMax));

export class ByteTable implements KeyOrder {
  readonly #hasher: KeyHasher;
  readonly #arena = new KeyArena();
  readonly #longKeys = new IdMap<Uint8Array>();
  /** The hashes of the long keys, which scans and changes of an entry need again and again. */
  readonly #longDigests = new IdMap<Digest>();
  /** First id of each chain plus one; 0 if empty. */
  readonly #buckets = new Int32Column();
  #bucketCount = firstBuckets;
  /** Largest power of two <= #bucketCount. */
  #bucketBase = firstBuckets;
  #size = 0;
  readonly #ids: IdPool;
  // The last key that find has looked for, whose words are still in the hasher.
  #soughtHash = 0;
  #soughtShape = 0;
  /** The number of entries below the limit of the ids that are not linked yet. */
  #appended = 0;
  /** Links of the chains that touch has read. */
  readonly #touchedLinks = new Int32Array(touchedMax);
  readonly #tieHash = new ContentHash();

  /** The entries, for the fields of the owner. */
  readonly entries: EntryChunks;
  readonly inlineField: number;
  readonly #inlineWords: number;
  readonly #lastField: number;

  /**
   * `seed` influences only speed. `ownerWords` is the number of the owner's words, from {@link ownerField} on.
   * `inlineWords` is the number of key words stored in the entry. Their sum must be even.
   */
  constructor(seed: number, ownerWords: number, inlineWords: number) {
    this.#hasher = new KeyHasher(seed);
    this.inlineField = ownerField + ownerWords;
    this.#inlineWords = inlineWords;
    this.#lastField = this.inlineField + Math.max(inlineWords, outlyingWords) - 1;
    this.entries = new EntryChunks(this.#lastField + 1);
    this.#ids = new IdPool(this.entries);
  }

  /** Gives an empty table the buckets for `count` entries, so that a load does not split any. */
  reserve(count: number): void {
    if (this.#size > 0 || count <= this.#bucketCount) return;
    this.entries.expected = count;
    this.#buckets.reserve(count + 1);
    this.#bucketCount = count;
    this.#bucketBase = 1 << (31 - Math.clz32(count));
  }

  /** Entries in the table. */
  get size(): number {
    return this.#size;
  }

  /** The number of keys that are objects of their own. */
  get longKeyCount(): number {
    return this.#longKeys.size;
  }

  /** One past the highest id that was ever used. */
  get idLimit(): number {
    return this.#ids.limit;
  }

  /** Returns the id of `bytes[start, end)` in name space `space` (15 bits), or -1. `known` is its hash, if known. */
  find(space: number, bytes: Uint8Array, start: number, end: number, known?: number): number {
    const length = end - start;
    if (length > tableKeyBytesMax) return -1; // The key is too long for the table.
    const hash = known ?? this.#hasher.hash(space, bytes, start, end);
    if (known !== undefined) this.#hasher.lay(bytes, start, end);
    const { entries } = this;
    const shape = (length << spaceBits) | space;
    const words = (length + 3) >>> 2;
    this.#soughtHash = hash;
    this.#soughtShape = shape;
    let link = this.#buckets.get(this.#bucketOf(hash));
    while (link !== 0) {
      const id = link - 1;
      const chunk = entries.chunk(id);
      const offset = entries.offset(id);
      if (chunk[offset + shapeField] === shape) {
        if (words <= this.#inlineWords) {
          if (sameWords(chunk, offset + this.inlineField, this.#hasher.words, words)) return id;
        } else if (chunk[offset + this.inlineField] === hash && this.#outlyingKeyEquals(id, bytes, start, end)) {
          return id;
        }
      }
      link = chunk[offset + fieldNext] as number;
    }
    return -1;
  }

  /** False if there is certainly no key with this hash. */
  mayHave(hash: number): boolean {
    return this.#buckets.get(this.#bucketOf(hash)) !== 0;
  }

  /** The hash for {@link ByteTable.touch}. */
  hashOf(space: number, bytes: Uint8Array, start: number, end: number): number {
    return this.#hasher.hash(space, bytes, start, end);
  }

  /**
   * Reads the memory that finding the first `count` of `hashes` would read, in a separate loop for each kind: see
   * lookahead.ts. The result has no meaning; it keeps the compiler from removing the reads.
   */
  touch(hashes: Int32Array, count: number): number {
    const { entries } = this;
    const links = this.#touchedLinks;
    for (let index = 0; index < count; index++) {
      links[index] = this.#buckets.get(this.#bucketOf(hashes[index] as number));
    }
    let seen = 0;
    for (let index = 0; index < count; index++) {
      const link = links[index] as number;
      // Reads both ends, because an entry may be in two cache lines.
      if (link !== 0) seen ^= entries.word(link - 1, fieldNext) ^ entries.word(link - 1, this.#lastField);
    }
    for (let index = 0; index < count; index++) {
      const link = links[index] as number;
      if (link === 0) continue;
      const words = keyWordsOf(entries.word(link - 1, shapeField));
      if (words <= this.#inlineWords || words > longestArenaWords) continue;
      seen ^= this.#arena.firstWord(entries.word(link - 1, this.inlineField + 1), words);
    }
    return seen;
  }

  /**
   * Adds the key that {@link ByteTable.find} has just not found, with no other find in between. Returns its id. Keys of
   * neighbouring slots share their memory.
   */
  insert(space: number, bytes: Uint8Array, start: number, end: number, slot: number = 0): number {
    const length = end - start;
    invariant(length <= tableKeyBytesMax, `key of ${length} bytes, limit ${tableKeyBytesMax}`);
    invariant(space >= 0 && space <= spaceMax, `name space ${space}`);
    invariant(this.#soughtShape === ((length << spaceBits) | space), "inserted a key that was not sought just before");
    const hash = this.#soughtHash;
    if (this.#appended > 0) this.linkAppended();
    if (this.#size === 0) this.#buckets.ensure(0);
    const id = this.#ids.take(slot);
    this.entries.setWord(id, this.inlineField, hash);
    this.entries.setWord(id, shapeField, (length << spaceBits) | space);
    this.#storeKey(id, bytes, start, end);
    this.#link(id, this.#bucketOf(hash));
    this.#size++;
    if (this.#size > this.#bucketCount) this.#splitBuckets();
    return id;
  }

  /**
   * For loads: adds a key that is certainly new, and returns its id. No lookup finds it before
   * {@link ByteTable.linkAppended}. The key is `view[start, end)`, and at least three more bytes follow it.
   */
  append(space: number, bytes: Uint8Array, view: DataView, start: number, end: number, slot: number): number {
    const length = end - start;
    if (this.#appended === 0 || this.#ids.limit % appendedMax === 0) this.#beginAppending();
    const id = this.#ids.takeNext(slot);
    this.#appended++;
    const chunk = this.entries.chunk(id);
    const offset = this.entries.offset(id);
    chunk[offset + shapeField] = (length << spaceBits) | space;
    let to = offset + this.inlineField;
    if (length > 4 * this.#inlineWords) {
      chunk[to] = this.#hasher.hash(space, bytes, start, end);
      this.#storeKey(id, bytes, start, end);
      return id;
    }
    let at = start;
    for (; at + 3 < end; at += 4) chunk[to++] = view.getInt32(at, true);
    if (at < end) chunk[to] = view.getInt32(at, true) & ~(-1 << (length << 3));
    return id;
  }

  #beginAppending(): void {
    this.linkAppended();
    this.#buckets.ensure(0);
  }

  /** Puts the appended keys into their buckets. */
  linkAppended(): void {
    const count = this.#appended;
    if (count === 0) return;
    const from = this.#ids.limit - count;
    const chunk = this.entries.chunk(from);
    const first = this.entries.offset(from);
    const stride = this.#lastField + 1;
    for (let at = 0; at < count; at++) scratch[at] = this.#bucketOf(this.#hashAt(chunk, first + at * stride));
    this.#buckets.exchange(scratch, count, from + 1);
    for (let at = 0; at < count; at++) chunk[first + at * stride + fieldNext] = scratch[at] as number;
    this.#appended = 0;
    this.#size += count;
    while (this.#size > this.#bucketCount) this.#splitBuckets();
  }

  remove(id: number): void {
    const { entries } = this;
    const bucket = this.#bucketOf(this.#hashOfEntry(id));
    const next = entries.word(id, fieldNext);
    let link = this.#buckets.get(bucket);
    if (link === id + 1) {
      this.#buckets.set(bucket, next);
    } else {
      while (entries.word(link - 1, fieldNext) !== id + 1) link = entries.word(link - 1, fieldNext);
      entries.setWord(link - 1, fieldNext, next);
    }
    const words = (this.keyLength(id) + 3) >>> 2;
    if (words > longestArenaWords) {
      this.#longKeys.delete(id);
      this.#longDigests.delete(id);
    } else if (words > this.#inlineWords) this.#arena.release(entries.word(id, this.inlineField + 1), words);
    this.#ids.giveBack(id);
    this.#size--;
  }

  /**
   * Frees the memory that removed entries have left, and yields about every millisecond. The table may be used meanwhile.
   */
  *shrink(): Generator<void> {
    const { entries } = this;
    this.#ids.releaseEmpty();
    yield* this.#arena.compact(this.idLimit, (id) => {
      const words = keyWordsOf(entries.word(id, shapeField));
      if (words <= this.#inlineWords || words > longestArenaWords || !this.#isLinked(id)) return;
      entries.setWord(id, this.inlineField + 1, this.#arena.moveDown(entries.word(id, this.inlineField + 1), words));
    });
    if (this.#bucketCount <= chunkEntries + 4 * this.#size) return;
    while (this.#bucketCount > chunkEntries + this.#size) {
      this.#joinLastBucket();
      if (this.#bucketCount % chunkEntries === 0) yield;
    }
    this.#buckets.truncate(this.#bucketCount);
  }

  /** False for a free id, whose entry still has the words of its last key. */
  #isLinked(id: number): boolean {
    let link = this.#buckets.get(this.#bucketOf(this.#hashOfEntry(id)));
    while (link !== 0 && link !== id + 1) link = this.entries.word(link - 1, fieldNext);
    return link !== 0;
  }

  space(id: number): number {
    return this.entries.word(id, shapeField) & spaceMax;
  }

  keyLength(id: number): number {
    return this.entries.word(id, shapeField) >>> spaceBits;
  }

  /** A copy of the key. */
  key(id: number, allocate?: (length: number) => Uint8Array): Uint8Array {
    const key = allocate?.(this.keyLength(id)) ?? new Uint8Array(this.keyLength(id));
    this.copyKey(id, key, 0);
    return key;
  }

  /** Like {@link ByteTable.key}, but does not copy a long key. The caller must not change the result. */
  viewKey(id: number, allocate?: (length: number) => Uint8Array): Uint8Array {
    return this.keyLength(id) > shortKeyBytesMax ? (this.#longKeys.get(id) as Uint8Array) : this.key(id, allocate);
  }

  /** Copies the key from byte `from` on into `target` from `at`. */
  copyKey(id: number, target: Uint8Array, at: number, from: number = 0): void {
    const length = this.keyLength(id);
    const words = (length + 3) >>> 2;
    if (words > longestArenaWords) return target.set((this.#longKeys.get(id) as Uint8Array).subarray(from), at);
    if (words > this.#inlineWords)
      return this.#arena.copy(this.entries.word(id, this.inlineField + 1), length, target, at, from);
    const chunk = this.entries.chunk(id);
    const offset = this.entries.offset(id) + this.inlineField;
    for (let index = from; index < length; index++) {
      target[at + index - from] = (chunk[offset + (index >>> 2)] as number) >>> ((index & 3) * 8);
    }
  }

  writeKey(id: number, out: ByteWriter): void {
    const length = this.keyLength(id);
    if (length > 4 * this.#inlineWords) {
      const at = out.extend(length);
      return this.copyKey(id, out.buffer, at);
    }
    const chunk = this.entries.chunk(id);
    const first = this.entries.offset(id) + this.inlineField;
    for (let at = 0; at < length >>> 2; at++) out.u32(chunk[first + at] as number);
    for (let at = length & ~3; at < length; at++) out.u8((chunk[first + (at >>> 2)] as number) >>> ((at & 3) * 8));
  }

  /** Adds the key to a content hash, unless it is in the entry. */
  hashOutlyingKey(id: number, hash: ContentHash): void {
    const words = (this.keyLength(id) + 3) >>> 2;
    if (words > longestArenaWords) hash.digest(this.#longDigests.get(id) as Digest);
    else if (words > this.#inlineWords) this.#arena.hash(this.entries.word(id, this.inlineField + 1), words, hash);
  }

  /** Stores the key that was just hashed: in the entry, in the arena, or separately if it is very long. */
  #storeKey(id: number, bytes: Uint8Array, start: number, end: number): void {
    const words = (end - start + 3) >>> 2;
    if (words > longestArenaWords) {
      this.#longKeys.set(id, bytes.slice(start, end));
      this.#longDigests.set(id, computeDigest(bytes.subarray(start, end)));
    } else if (words > this.#inlineWords) {
      this.entries.setWord(id, this.inlineField + 1, this.#arena.store(this.#hasher.words, words));
    } else {
      for (let index = 0; index < words; index++) {
        this.entries.setWord(id, this.inlineField + index, this.#hasher.words[index] as number);
      }
    }
  }

  /** A hash of key and name space, the same in every process. */
  keyTie(id: number): number {
    const chunk = this.entries.chunk(id);
    const offset = this.entries.offset(id);
    const hash = this.#tieHash;
    hash.start(0);
    // The order of SCAN comes from this hash, so it must not depend on the layout of an entry. A key has the
    // same hash in its companion databases, so that one cursor serves them all.
    const shape = chunk[offset + shapeField] as number;
    const words = keyWordsOf(shape);
    hash.word(((shape >>> spaceBits) << 16) | (shape & 15));
    if (words > this.#inlineWords) this.hashOutlyingKey(id, hash);
    else hash.words(chunk, offset + this.inlineField, offset + this.inlineField + words);
    hash.finish();
    return hash.low;
  }

  /** Compares name spaces, then the bytes of the keys. */
  compareKeys(left: number, right: number): number {
    return this.space(left) - this.space(right) || compareBytes(this.key(left), this.key(right));
  }

  /** True if the key of `id`, which is not in its entry, is the one that was just hashed. Their lengths are equal. */
  #outlyingKeyEquals(id: number, bytes: Uint8Array, start: number, end: number): boolean {
    const words = (end - start + 3) >>> 2;
    if (words <= longestArenaWords) {
      return this.#arena.equals(this.entries.word(id, this.inlineField + 1), this.#hasher.words, words);
    }
    const key = this.#longKeys.get(id) as Uint8Array;
    for (let index = 0; index < key.length; index++) if (key[index] !== bytes[start + index]) return false;
    return true;
  }

  /** A key in the entry leaves no room for its hash, so that is computed again. */
  #hashOfEntry(id: number): number {
    return this.#hashAt(this.entries.chunk(id), this.entries.offset(id));
  }

  #hashAt(chunk: Int32Array, offset: number): number {
    const shape = chunk[offset + shapeField] as number;
    const first = offset + this.inlineField;
    if (shape >>> spaceBits > 4 * this.#inlineWords) return chunk[first] as number;
    return this.#hasher.hashWords(shape & spaceMax, shape >>> spaceBits, chunk, first);
  }

  /** Buckets before the split point use one more bit of the hash than the others. */
  #bucketOf(hash: number): number {
    const bucket = hash & (this.#bucketBase * 2 - 1);
    return bucket < this.#bucketCount ? bucket : bucket - this.#bucketBase;
  }

  #link(id: number, bucket: number): void {
    this.entries.setWord(id, fieldNext, this.#buckets.get(bucket));
    this.#buckets.set(bucket, id + 1);
  }

  /** Splits a few buckets. It first reads their chains side by side, so that the waits for memory overlap. */
  #splitBuckets(): void {
    const links = scratch;
    const from = this.#bucketCount - this.#bucketBase;
    for (let at = 0; at < splitsAtOnce; at++) links[at] = this.#buckets.get(from + at);
    for (let depth = 0; depth < 3; depth++) {
      for (let at = 0; at < splitsAtOnce; at++) {
        const id = (links[at] as number) - 1;
        if (id < 0) continue;
        links[at] = this.entries.word(id, fieldNext);
        links[touchedMax + at] = this.entries.word(id, this.#lastField);
      }
    }
    for (let at = 0; at < splitsAtOnce; at++) this.#splitOneBucket();
  }

  #splitOneBucket(): void {
    const from = this.#bucketCount - this.#bucketBase;
    this.#buckets.ensure(this.#bucketCount);
    this.#bucketCount++;
    if (this.#bucketCount === this.#bucketBase * 2) this.#bucketBase *= 2;
    this.#linkAgain(from);
  }

  #joinLastBucket(): void {
    if (this.#bucketCount === this.#bucketBase) this.#bucketBase /= 2;
    this.#linkAgain(--this.#bucketCount);
  }

  /** Puts the entries of a bucket where they belong, after the number of buckets has changed. */
  #linkAgain(from: number): void {
    let link = this.#buckets.get(from);
    this.#buckets.set(from, 0);
    while (link !== 0) {
      const id = link - 1;
      link = this.entries.word(id, fieldNext);
      this.#link(id, this.#bucketOf(this.#hashOfEntry(id)));
    }
  }
}

function sameWords(left: Int32Array, offset: number, right: Int32Array, count: number): boolean {
  for (let index = 0; index < count; index++) if (left[offset + index] !== right[index]) return false;
  return true;
}
