/**
 * The runs of the open batch into which more additions can be folded, by key: open addressing over typed arrays.
 *
 * To end all runs, it increments a generation number. Places of older generations count as empty.
 */
import type { Int64 } from "@quipu/core";
import { KeyHasher, shortKeyBytesMax } from "@quipu/tables/common/hash";

/**
 * The initial number of places. The table grows quickly for busy batches, but starts small because a node may have
 * thousands of shards with almost empty ones.
 */
const firstPlaces = 64;
/** The number of additions after which a batch decides if folding is worth its time. */
const sampleAdds = 256;
/**
 * The fewest additions of the sample that must have been folded for folding to continue. With random keys, the lookup
 * takes a tenth of the time of an addition.
 */
const sampleFoldedMin = 16;

/** After this many generations all places are cleared, and the numbers start again. Empty places hold 0. */
const generationMax = 0x7fff_ffff;

// The eight words of a place: half a cache line.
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
  /** The number of places of this generation in use; at most half of all places. */
  #used = 0;
  #placeMask = firstPlaces - 1;
  #places = new Int32Array(firstPlaces << fieldBits);
  #deltas: Int64[] = new Array<Int64>(firstPlaces).fill(0);
  #pool = new Int32Array(firstPlaces * 4);
  #poolLength = 0;
  /** The place of the last run, or -1. A hot key often comes again at once, and then needs no hash. */
  #lastPlace = -1;
  /** The place where find looked last. */
  #place = 0;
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
      this.#places.fill(0);
      this.#generation = 0;
    }
    this.#generation++;
    this.#used = 0;
    this.#poolLength = 0;
    this.#lastPlace = -1;
  }

  /** The place of the open run of this key, or -1. After -1, {@link OpenRuns.open} may open one. */
  find(database: number, bytes: Uint8Array, start: number, end: number): number {
    if (this.#sought >= sampleAdds && !this.#foldingPays()) {
      this.#place = -1;
      return -1;
    }
    this.#sought++;
    const length = end - start;
    if (this.#lastPlace >= 0 && this.#isLast((length << 16) | database, bytes, start, length)) {
      this.#place = this.#lastPlace;
      return this.#lastPlace;
    }
    const hash = this.#hasher.hash(database, bytes, start, end);
    const shape = (length << 16) | database;
    this.#hash = hash;
    this.#shape = shape;
    if (length > shortKeyBytesMax) {
      this.#place = -1; // Such long keys are too rare to be worth folding.
      return -1;
    }
    const places = this.#places;
    let place = hash & this.#placeMask;
    for (;;) {
      const at = place << fieldBits;
      if (places[at + fieldGeneration] !== this.#generation) break;
      if (places[at + fieldHash] === hash && places[at + fieldShape] === shape && this.#keyEquals(at, length)) {
        this.#place = place;
        this.#lastPlace = place;
        return place;
      }
      place = (place + 1) & this.#placeMask;
    }
    this.#place = place;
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

  delta(place: number): Int64 {
    return this.#deltas[place] as Int64;
  }

  offset(place: number): number {
    return this.#places[(place << fieldBits) + fieldOffset] as number;
  }

  command(place: number): number {
    return this.#places[(place << fieldBits) + fieldCommand] as number;
  }

  user(place: number): number {
    return this.#places[(place << fieldBits) + fieldUser] as number;
  }

  /** Adds one more addition to the run. Returns the new count. */
  raise(place: number): number {
    this.#folded++;
    const at = (place << fieldBits) + fieldCount;
    const count = (this.#places[at] as number) + 1;
    this.#places[at] = count;
    return count;
  }

  /** Opens a run of one for the key that find has just looked for. Replaces an older run of this key. */
  open(delta: Int64, offset: number, command: number, user: number): void {
    if (this.#place < 0) return;
    const at = this.#place << fieldBits;
    const places = this.#places;
    this.#lastPlace = this.#place;
    this.#deltas[this.#place] = delta;
    places[at + fieldCount] = 1;
    places[at + fieldOffset] = offset;
    places[at + fieldCommand] = command;
    places[at + fieldUser] = user;
    if (places[at + fieldGeneration] === this.#generation) return;
    places[at + fieldGeneration] = this.#generation;
    places[at + fieldHash] = this.#hash;
    places[at + fieldShape] = this.#shape;
    places[at + fieldKey] = this.#poolLength;
    this.#storeKey(((this.#shape >>> 16) + 3) >>> 2);
    this.#used++;
    if (this.#used * 2 > this.#placeMask) this.#grow();
  }

  /** True if the key is that of the last run. Compares from the end, where keys usually differ. */
  #isLast(shape: number, bytes: Uint8Array, start: number, length: number): boolean {
    const at = this.#lastPlace << fieldBits;
    if (this.#places[at + fieldShape] !== shape || length > shortKeyBytesMax) return false;
    const key = this.#places[at + fieldKey] as number;
    for (let index = length - 1; index >= 0; index--) {
      const word = this.#pool[key + (index >>> 2)] as number;
      if (((word >>> ((index & 3) * 8)) & 0xff) !== bytes[start + index]) return false;
    }
    return true;
  }

  #keyEquals(at: number, length: number): boolean {
    const words = this.#hasher.words;
    const key = this.#places[at + fieldKey] as number;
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
    this.#lastPlace = -1;
    const old = this.#places;
    const oldDeltas = this.#deltas;
    const placeCount = (this.#placeMask + 1) * 2;
    this.#placeMask = placeCount - 1;
    this.#places = new Int32Array(placeCount << fieldBits);
    this.#deltas = new Array<Int64>(placeCount).fill(0);
    for (let from = 0; from < old.length; from += 1 << fieldBits) {
      if (old[from + fieldGeneration] !== this.#generation) continue;
      let place = (old[from + fieldHash] as number) & this.#placeMask;
      while (this.#places[(place << fieldBits) + fieldGeneration] === this.#generation) {
        place = (place + 1) & this.#placeMask;
      }
      this.#places.set(old.subarray(from, from + (1 << fieldBits)), place << fieldBits);
      this.#deltas[place] = oldDeltas[from >>> fieldBits] as Int64;
    }
  }
}
