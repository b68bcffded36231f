/**
 * The runs of the open batch into which more additions can be folded, by key: open addressing over typed arrays.
 *
 * To end all runs, it increments a generation number. Buckets of older generations count as empty.
 */
import type { Int64 } from "@quipu/core";
import { KeyHasher, shortKeyBytesMax } from "@quipu/tables/common/hash";

/**
 * The initial number of buckets. The table grows quickly for busy batches, but starts small because a node may have
 * thousands of shards with almost empty ones.
 */
const firstBuckets = 64;
/** The number of additions after which a batch decides if folding is worth its time. */
const sampleAdds = 256;
/**
 * The fewest additions of the sample that must have been folded for folding to continue. With random keys, the lookup
 * takes a tenth of the time of an addition.
 */
const sampleFoldedMin = 16;

/** After this many generations all places are cleared, and the numbers start again. Empty buckets hold 0. */
const generationMax = 0x7fff_ffff;

// The eight words of a bucket: half a cache line.
const fieldGeneration = 0;
const fieldHash = 1;
/** Length of the key << 16 | database. */
const fieldShape = 2;
/** The offset of the key's words in the pool. */
const fieldKey = 3;
const fieldCount = 4;
/** The offset of the run in the record. */
const fieldOffset = 5;
const fieldCommand = 6;
/** The number of the sending user within the record. */
const fieldUser = 7;
const fieldBits = 3;

export class OpenRuns {
  readonly #hasher: KeyHasher;
  #generation: number;
  /** The number of buckets of this generation in use; at most half of all places. */
  #used = 0;
  #bucketMask = firstBuckets - 1;
  #buckets = new Int32Array(firstBuckets << fieldBits);
  #deltas: Int64[] = new Array<Int64>(firstBuckets).fill(0);
  #pool = new Int32Array(firstBuckets * 4);
  #poolLength = 0;
  /** The bucket of the last run, or -1. A hot key often comes again at once, and then needs no hash. */
  #lastBucket = -1;
  /** The bucket where find looked last. */
  #bucket = 0;
  #hash = 0;
  #shape = 0;
  /** Number of additions of this batch that were looked up, and how many found an open run. */
  #sought = 0;
  #folded = 0;

  /** `firstGeneration` is for tests only. */
  constructor(seed: number, firstGeneration: number = 1) {
    this.#generation = firstGeneration;
    this.#hasher = new KeyHasher(seed);
  }

  /** Begins a new batch, which tries folding again. */
  reset(): void {
    this.end();
    this.#sought = 0;
    this.#folded = 0;
  }

  /** Ends every run. */
  end(): void {
    if (this.#used === 0) return;
    if (this.#generation === generationMax) {
      this.#buckets.fill(0);
      this.#generation = 0;
    }
    this.#generation++;
    this.#used = 0;
    this.#poolLength = 0;
    this.#lastBucket = -1;
  }

  /** The bucket of the open run of this key, or -1. After -1, {@link OpenRuns.open} may open one. */
  find(database: number, bytes: Uint8Array, start: number, end: number): number {
    if (this.#sought >= sampleAdds && !this.#foldingPays()) {
      this.#bucket = -1;
      return -1;
    }
    this.#sought++;
    const length = end - start;
    if (this.#lastBucket >= 0 && this.#isLast((length << 16) | database, bytes, start, length)) {
      this.#bucket = this.#lastBucket;
      return this.#lastBucket;
    }
    const hash = this.#hasher.hash(database, bytes, start, end);
    const shape = (length << 16) | database;
    this.#hash = hash;
    this.#shape = shape;
    if (length > shortKeyBytesMax) {
      this.#bucket = -1; // Such long keys are too rare to be worth folding.
      return -1;
    }
    const buckets = this.#buckets;
    let bucket = hash & this.#bucketMask;
    for (;;) {
      const at = bucket << fieldBits;
      if (buckets[at + fieldGeneration] !== this.#generation) break;
      if (buckets[at + fieldHash] === hash && buckets[at + fieldShape] === shape && this.#keyEquals(at, length)) {
        this.#bucket = bucket;
        this.#lastBucket = bucket;
        return bucket;
      }
      bucket = (bucket + 1) & this.#bucketMask;
    }
    this.#bucket = bucket;
    return -1;
  }

  /**
   * True if folding is still worthwhile. If not, ends all runs, because otherwise a later addition could be applied
   * before an earlier one.
   */
  #foldingPays(): boolean {
    if (this.#folded >= sampleFoldedMin) return true;
    this.end();
    return false;
  }

  delta(bucket: number): Int64 {
    return this.#deltas[bucket] as Int64;
  }

  offset(bucket: number): number {
    return this.#buckets[(bucket << fieldBits) + fieldOffset] as number;
  }

  command(bucket: number): number {
    return this.#buckets[(bucket << fieldBits) + fieldCommand] as number;
  }

  user(bucket: number): number {
    return this.#buckets[(bucket << fieldBits) + fieldUser] as number;
  }

  /** Adds one more addition to the run. Returns the new count. */
  raise(bucket: number): number {
    this.#folded++;
    const at = (bucket << fieldBits) + fieldCount;
    const count = (this.#buckets[at] as number) + 1;
    this.#buckets[at] = count;
    return count;
  }

  /** Opens a run of one for the key that find has just looked for. Replaces an older run of this key. */
  open(delta: Int64, offset: number, command: number, user: number): void {
    if (this.#bucket < 0) return;
    const at = this.#bucket << fieldBits;
    const buckets = this.#buckets;
    this.#lastBucket = this.#bucket;
    this.#deltas[this.#bucket] = delta;
    buckets[at + fieldCount] = 1;
    buckets[at + fieldOffset] = offset;
    buckets[at + fieldCommand] = command;
    buckets[at + fieldUser] = user;
    if (buckets[at + fieldGeneration] === this.#generation) return;
    buckets[at + fieldGeneration] = this.#generation;
    buckets[at + fieldHash] = this.#hash;
    buckets[at + fieldShape] = this.#shape;
    buckets[at + fieldKey] = this.#poolLength;
    this.#storeKey(((this.#shape >>> 16) + 3) >>> 2);
    this.#used++;
    if (this.#used * 2 > this.#bucketMask) this.#grow();
  }

  /** True if the key is that of the last run. Compares from the end, where keys usually differ. */
  #isLast(shape: number, bytes: Uint8Array, start: number, length: number): boolean {
    const at = this.#lastBucket << fieldBits;
    if (this.#buckets[at + fieldShape] !== shape || length > shortKeyBytesMax) return false;
    const key = this.#buckets[at + fieldKey] as number;
    for (let index = length - 1; index >= 0; index--) {
      const word = this.#pool[key + (index >>> 2)] as number;
      if (((word >>> ((index & 3) * 8)) & 0xff) !== bytes[start + index]) return false;
    }
    return true;
  }

  #keyEquals(at: number, length: number): boolean {
    const words = this.#hasher.words;
    const key = this.#buckets[at + fieldKey] as number;
    const count = (length + 3) >>> 2;
    for (let index = 0; index < count; index++) {
      if (this.#pool[key + index] !== words[index]) return false;
    }
    return true;
  }

  #storeKey(count: number): void {
    if (this.#poolLength + count > this.#pool.length) {
      const pool = new Int32Array(Math.max(this.#pool.length * 2, this.#poolLength + count));
      pool.set(this.#pool);
      this.#pool = pool;
    }
    for (let index = 0; index < count; index++) this.#pool[this.#poolLength++] = this.#hasher.words[index] as number;
  }

  #grow(): void {
    this.#lastBucket = -1;
    const old = this.#buckets;
    const oldDeltas = this.#deltas;
    const bucketCount = (this.#bucketMask + 1) * 2;
    this.#bucketMask = bucketCount - 1;
    this.#buckets = new Int32Array(bucketCount << fieldBits);
    this.#deltas = new Array<Int64>(bucketCount).fill(0);
    for (let from = 0; from < old.length; from += 1 << fieldBits) {
      if (old[from + fieldGeneration] !== this.#generation) continue;
      let bucket = (old[from + fieldHash] as number) & this.#bucketMask;
      while (this.#buckets[(bucket << fieldBits) + fieldGeneration] === this.#generation) {
        bucket = (bucket + 1) & this.#bucketMask;
      }
      this.#buckets.set(old.subarray(from, from + (1 << fieldBits)), bucket << fieldBits);
      this.#deltas[bucket] = oldDeltas[from >>> fieldBits] as Int64;
    }
  }
}
