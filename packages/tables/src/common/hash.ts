/**
 * Two hash functions with separate purposes.
 *
 * {@link KeyHasher} places keys in hash tables: HalfSipHash-1-3 (Aumasson and Bernstein, 2012; the 32-bit variant that
 * Linux uses for its hash tables) under a seed that clients do not know, so that nobody can choose keys that collide.
 * The seed differs from process to process and influences no result. {@link ContentHash} never changes: it gives state
 * hashes and idempotency fingerprints, which are equal on every replica.
 */

const rotate = (value: number, by: number): number => (value << by) | (value >>> (32 - by));

/** Keys up to this length are copied into words while they are hashed, to compare them word by word. */
export const shortKeyBytesMax = 512;

export class KeyHasher {
  readonly #seedLow: number;
  readonly #seedHigh: number;
  /** The last hashed key as little-endian words, padded with zeros, if it is not longer than shortKeyBytesMax. */
  readonly words: Int32Array = new Int32Array(shortKeyBytesMax / 4);

  constructor(seed: number) {
    this.#seedLow = seed | 0;
    this.#seedHigh = Math.floor(seed / 0x1_0000_0000) | 0;
  }

  /** Fills {@link KeyHasher.words} with a key whose hash is known. */
  lay(bytes: Uint8Array, start: number, end: number): void {
    if (end - start > shortKeyBytesMax) return;
    const words = this.words;
    let index = 0;
    let at = start;
    for (; at + 3 < end; at += 4) {
      words[index++] =
        (bytes[at] as number) |
        ((bytes[at + 1] as number) << 8) |
        ((bytes[at + 2] as number) << 16) |
        ((bytes[at + 3] as number) << 24);
    }
    if (at >= end) return;
    let word = bytes[at] as number;
    if (at + 1 < end) word |= (bytes[at + 1] as number) << 8;
    if (at + 2 < end) word |= (bytes[at + 2] as number) << 16;
    words[index] = word;
  }

  /** A signed 32-bit hash of the name space and `bytes[start, end)`. Fills {@link KeyHasher.words}. */
  hash(space: number, bytes: Uint8Array, start: number, end: number): number {
    if (end - start > shortKeyBytesMax) return this.#hashLong(space, bytes, start, end);
    this.lay(bytes, start, end);
    return this.hashWords(space, end - start, this.words, 0);
  }

  #hashLong(space: number, bytes: Uint8Array, start: number, end: number): number {
    const length = end - start;
    if (longKey.length < length + 4) longKey = new Uint8Array(4 * Math.ceil(length / 2));
    longKey.fill(0, length, length + 4).set(bytes.subarray(start, end));
    return this.hashWords(space, length, new Int32Array(longKey.buffer), 0);
  }

  /** Like {@link KeyHasher.hash}, for a key of `length` bytes that is in `words` from index `from` on. */
  hashWords(space: number, length: number, words: Int32Array, from: number): number {
    let v0 = this.#seedLow | 0;
    let v1 = this.#seedHigh | 0;
    let v2 = 0x6c796765 ^ v0;
    // Name space and length are part of the start values, so they need no round of their own.
    let v3 = 0x74656462 ^ v1 ^ (length << 16) ^ space;
    const end = from + ((length + 3) >>> 2);
    for (let at = from; at < end; at++) {
      const word = words[at] as number;
      v3 ^= word;
      v0 = (v0 + v1) | 0;
      v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
      v0 = (v0 << 16) | (v0 >>> 16);
      v2 = (v2 + v3) | 0;
      v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
      v0 = (v0 + v3) | 0;
      v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
      v2 = (v2 + v1) | 0;
      v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
      v2 = (v2 << 16) | (v2 >>> 16);
      v0 ^= word;
    }
    v2 ^= 0xff;
    // The same round again: a function could not return four numbers, and one loop for both is a third slower.
    for (let round = 0; round < 3; round++) {
      v0 = (v0 + v1) | 0;
      v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
      v0 = (v0 << 16) | (v0 >>> 16);
      v2 = (v2 + v3) | 0;
      v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
      v0 = (v0 + v3) | 0;
      v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
      v2 = (v2 + v1) | 0;
      v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
      v2 = (v2 << 16) | (v2 >>> 16);
    }
    return v1 ^ v3;
  }
}

/** A copy of the last long key, which is read as words. */
let longKey = new Uint8Array(0);

const doubleView = new Float64Array(1);
const doubleWords = new Uint32Array(doubleView.buffer);

/** A 64-bit hash in two 32-bit lanes with different multipliers; feed words, then read the lanes after finish. */
export class ContentHash {
  low = 0;
  high = 0;

  /** Starts a new hash. `kind` separates entries of different kinds. */
  start(kind: number): void {
    this.low = 0x243f6a88 ^ kind;
    this.high = 0x13198a2e ^ kind;
  }

  /** One rotation and one multiplication for each lane. The finish mixes the rest. */
  word(word: number): void {
    this.low = Math.imul(rotate(this.low, 5) ^ word, 0x9e3779b1);
    this.high = Math.imul((rotate(this.high, 13) + word) | 0, 0x85ebca77);
  }

  /** Equivalent to calling `word` for each of `words[from, to)`, but faster. */
  words(words: Int32Array, from: number, to: number): void {
    let low = this.low | 0;
    let high = this.high | 0;
    for (let index = from; index < to; index++) {
      const word = words[index] as number;
      low = Math.imul(rotate(low, 5) ^ word, 0x9e3779b1);
      high = Math.imul((rotate(high, 13) + word) | 0, 0x85ebca77);
    }
    this.low = low;
    this.high = high;
  }

  /** Adds the bits of a double to the hash. */
  double(value: number): void {
    doubleView[0] = value;
    this.word(doubleWords[0] as number);
    this.word(doubleWords[1] as number);
  }

  /** Adds a 64-bit integer to the hash. */
  bigint(value: bigint): void {
    this.word(Number(BigInt.asIntN(32, value)));
    this.word(Number(BigInt.asIntN(32, value >> 32n)));
  }

  bytes(bytes: Uint8Array, start: number = 0, end: number = bytes.length): void {
    this.word(end - start);
    let low = this.low | 0;
    let high = this.high | 0;
    let at = start;
    for (; at + 4 <= end; at += 4) {
      const word =
        (bytes[at] as number) |
        ((bytes[at + 1] as number) << 8) |
        ((bytes[at + 2] as number) << 16) |
        ((bytes[at + 3] as number) << 24);
      low = Math.imul(rotate(low, 5) ^ word, 0x9e3779b1);
      high = Math.imul((rotate(high, 13) + word) | 0, 0x85ebca77);
    }
    this.low = low;
    this.high = high;
    let tail = 0;
    for (let shift = 0; at < end; at++, shift += 8) tail |= (bytes[at] as number) << shift;
    this.word(tail);
  }

  /** Adds bytes that never change. A long string is added by its digest. */
  constant(bytes: Uint8Array): void {
    if (bytes.length < digestedBytesMin) this.bytes(bytes);
    else this.digest(digestOf(bytes));
  }

  digest({ low, high }: Digest): void {
    this.word(low);
    this.word(high);
  }

  finish(): void {
    let low = this.low ^ rotate(this.high, 16);
    let high = this.high;
    low = Math.imul(low ^ (low >>> 16), 0x21f0aaad);
    low = Math.imul(low ^ (low >>> 15), 0x735a2d97);
    high = Math.imul(high ^ (high >>> 15), 0x2c1b3c6d);
    high = Math.imul(high ^ (high >>> 12), 0x297a2d39);
    this.low = low ^ (low >>> 15);
    this.high = high ^ (high >>> 15);
  }
}

/** The length from which a string is worth a cached digest: hashing it takes about 5 µs. */
export const digestedBytesMin = 4_096;

/** The finished hash of a byte string. */
export type Digest = Readonly<Pick<ContentHash, "low" | "high">>;

export function computeDigest(bytes: Uint8Array): Digest {
  const hash = new ContentHash();
  hash.start(0);
  hash.bytes(bytes);
  hash.finish();
  return hash;
}

const digests = new WeakMap<Uint8Array, Digest>();

/**
 * Returns the hash of bytes that never change, and computes it only once. An entry is hashed before and after each
 * change, so a DEL or EXPIRE would otherwise take time in proportion to the value.
 */
export function digestOf(bytes: Uint8Array): Digest {
  let digest = digests.get(bytes);
  if (digest === undefined) digests.set(bytes, (digest = computeDigest(bytes)));
  return digest;
}

/** True if {@link digestOf} has seen these bytes, so that they never change. */
export function hasDigest(bytes: Uint8Array): boolean {
  return digests.has(bytes);
}

/** A sum of entry hashes. The order does not matter, and hashes can be subtracted. Each lane wraps at 2^32. */
export class HashSum {
  low = 0;
  high = 0;

  add(hash: ContentHash): void {
    this.low = (this.low + hash.low) | 0;
    this.high = (this.high + hash.high) | 0;
  }

  subtract(hash: ContentHash): void {
    this.low = (this.low - hash.low) | 0;
    this.high = (this.high - hash.high) | 0;
  }

  /** Returns the sum as 16 hexadecimal digits. */
  text(): string {
    const hex = (lane: number): string => (lane >>> 0).toString(16).padStart(8, "0");
    return hex(this.high) + hex(this.low);
  }
}
