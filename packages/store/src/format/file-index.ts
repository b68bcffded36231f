/**
 * The index of a file of retained entries. It is all that a node keeps of them in memory: about 3.3 bytes for each.
 *
 *     u32 words of the filter | u32 blocks | u32 epoch | u32 end of the interval | filter |
 *     f64 head of each block's first key | f64 offset of each block | counts
 *
 * The filter is a split block Bloom filter (Putze, Sanders and Singler, 2007): a key has one bit in each of eight
 * adjacent words, so a lookup costs one cache miss. The counts are JSON.
 */
import type { SlotSet } from "@quipu/routing";
import type { EntryCursor } from "@quipu/tables/common/store-entry";
import {
  closedHoldPrefix,
  idempotencyPrefix,
  keyHashOffset,
  type Period,
  RetainedCounts,
} from "@quipu/tables/retained/retained-entry";
import { u32At } from "./state-file.ts";

/** Gives about one false "maybe" in 5,000 lookups of a file. */
const filterBitsPerKey = 24;
const wordsPerKey = 8;
const headBytes = 16;

/** Returns the first of the key's words in a filter of this length. */
function firstWordOf(low: number, filterWords: number): number {
  return Math.floor((low >>> 0) * 2 ** -32 * (filterWords >>> 3)) << 3;
}

/** Returns the next number of a sequence that starts from a key's hash. Its five highest bits choose a bit. */
function nextBits(bits: number): number {
  return Math.imul(bits ^ (bits >>> 15), 0x2c1b3c6d);
}

/** Returns the first six bytes of a key as a number: the table, the slot, and a part of the hash. */
export function headOf(bytes: Uint8Array, start: number): number {
  let head = 0;
  for (let at = start; at < start + 6; at++) head = head * 256 + (bytes[at] as number);
  return head;
}

type StoredCounts = readonly (readonly [group: string, periods: readonly Period[]])[];

export class IndexBuilder {
  readonly #filter: Int32Array;
  readonly #heads: number[] = [];
  readonly #offsets: number[] = [];
  readonly #counts = new RetainedCounts();
  readonly #nowMs: number;

  /** More entries than `expected` only make the filter less exact. `nowMs` is the retention time. */
  constructor(expected: number, nowMs: number) {
    this.#filter = new Int32Array(wordsPerKey * Math.ceil(((expected + 32) * filterBitsPerKey) / (32 * wordsPerKey)));
    this.#nowMs = nowMs;
  }

  beginBlock(first: EntryCursor, offset: number): void {
    this.#heads.push(headOf(first.bytes, first.keyStart));
    this.#offsets.push(offset);
  }

  add(entry: EntryCursor): void {
    const filter = this.#filter;
    const first = firstWordOf(u32At(entry.bytes, entry.keyStart + keyHashOffset), filter.length);
    let bits = u32At(entry.bytes, entry.keyStart + keyHashOffset + 4) | 0;
    for (let at = first; at < first + wordsPerKey; at++, bits = nextBits(bits)) {
      filter[at] = (filter[at] as number) | (1 << (bits >>> 27));
    }
    this.#counts.add(entry, this.#nowMs);
  }

  /** Returns the bytes of the index, in pieces. With the epoch and the interval in it, files of one name have one description. */
  finish(epoch: number, upTo: number): readonly Uint8Array[] {
    const head = Uint32Array.of(this.#filter.length, this.#heads.length, epoch, upTo);
    const numbers = [head, this.#filter, Float64Array.from(this.#heads), Float64Array.from(this.#offsets)];
    const counts: StoredCounts = [...this.#counts.groups].map(([group, periods]) => [group, [...periods.values()]]);
    return [...numbers.map(({ buffer }) => new Uint8Array(buffer)), new TextEncoder().encode(JSON.stringify(counts))];
  }
}

export class FileIndex {
  readonly heads: Float64Array;
  readonly offsets: Float64Array;
  readonly counts: RetainedCounts = new RetainedCounts();
  readonly #filter: Int32Array;

  /** Uses `buffer` without a copy. Throws if it is not an index. */
  constructor(buffer: ArrayBuffer) {
    const [words = 0, blocks = 0] = new Uint32Array(buffer, 0, 2);
    this.#filter = new Int32Array(buffer, headBytes, words);
    this.heads = new Float64Array(buffer, headBytes + 4 * words, blocks);
    this.offsets = new Float64Array(buffer, this.heads.byteOffset + 8 * blocks, blocks);
    const text = new TextDecoder().decode(new Uint8Array(buffer, this.offsets.byteOffset + 8 * blocks));
    for (const [group, periods] of JSON.parse(text) as StoredCounts) {
      for (const period of periods) this.counts.addPeriod(group, period);
    }
  }

  /** False if the file certainly has no key with this hash. */
  mayHave(low: number, high: number): boolean {
    const filter = this.#filter;
    const first = firstWordOf(low, filter.length);
    // Three words are checked without a branch between them. The processor then predicts "no", and goes on to the next
    // file while it waits for the memory of this one.
    const second = nextBits(high);
    let bits = nextBits(second);
    const firstTwo =
      ((filter[first] as number) >>> (high >>> 27)) & ((filter[first + 1] as number) >>> (second >>> 27));
    if ((firstTwo & ((filter[first + 2] as number) >>> (bits >>> 27)) & 1) === 0) return false;
    for (let at = first + 3; at < first + wordsPerKey; at++) {
      bits = nextBits(bits);
      if ((((filter[at] as number) >>> (bits >>> 27)) & 1) === 0) return false;
    }
    return true;
  }

  /** Returns the number of blocks whose first key is in one of the slots. */
  blocksIn({ ranges }: SlotSet): number {
    let blocks = 0;
    for (const prefix of [closedHoldPrefix, idempotencyPrefix]) {
      const below = (slot: number): number => this.blocksBelow(prefix * 2 ** 40 + slot * 2 ** 24);
      for (const [first, last] of ranges) blocks += below(last + 1) - below(first);
    }
    return blocks;
  }

  /** Returns the number of blocks whose first key has a lower head. */
  blocksBelow(head: number): number {
    let low = 0;
    for (let high = this.heads.length; low < high;) {
      const middle = (low + high) >>> 1;
      if ((this.heads[middle] as number) < head) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
