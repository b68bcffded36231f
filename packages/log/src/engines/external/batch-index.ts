/**
 * An index of the first positions of batches: a contiguous range of the newest batches, and single older ones that
 * readers reached.
 */
import { invariant } from "@quipu/core";

/** Up to this many readers can catch up at once without a search. */
const marksMax = 64;

export class BatchIndex {
  readonly #sizeMax: number;
  /** Number of the batch that begins at `#firsts[0]`. */
  #oldest: number;
  #firsts: number[] = [];
  /** Maps the first position of a batch to its number; oldest mark first. */
  readonly #marks: Map<number, number> = new Map();

  constructor(sizeMax: number, nextBatch: number) {
    this.#sizeMax = sizeMax;
    this.#oldest = nextBatch;
  }

  /** The oldest batch of the contiguous range; undefined while the range is empty. */
  get oldest(): { readonly number: number; readonly first: number } | undefined {
    const first = this.#firsts[0];
    return first === undefined ? undefined : { number: this.#oldest, first };
  }

  add(number: number, first: number): void {
    invariant(number === this.#oldest + this.#firsts.length, `batch ${number} after ${this.#firsts.length} others`);
    this.#firsts.push(first);
    if (this.#firsts.length <= this.#sizeMax) return;
    const dropped = Math.ceil(this.#sizeMax / 2);
    this.#firsts = this.#firsts.slice(dropped);
    this.#oldest += dropped;
  }

  /** Empties the range because the follower skipped everything before batch `nextBatch`. */
  restart(nextBatch: number): void {
    this.#firsts = [];
    this.#oldest = nextBatch;
  }

  /** Remembers that batch `number` begins at position `first`. */
  mark(number: number, first: number): void {
    this.#marks.delete(first);
    this.#marks.set(first, number);
    if (this.#marks.size <= marksMax) return;
    for (const [oldest] of this.#marks) {
      this.#marks.delete(oldest);
      return;
    }
  }

  /**
   * Returns the number of the batch that holds `position`, or undefined if it is not indexed. `position` must lie below
   * the end of the newest batch added.
   */
  find(position: number): number | undefined {
    const marked = this.#marks.get(position);
    if (marked !== undefined) return marked;
    if (position < (this.#firsts[0] ?? Number.POSITIVE_INFINITY)) return undefined;
    let low = 0;
    let high = this.#firsts.length - 1;
    while (low < high) {
      const middle = Math.ceil((low + high) / 2);
      if ((this.#firsts[middle] ?? Number.POSITIVE_INFINITY) <= position) low = middle;
      else high = middle - 1;
    }
    return this.#oldest + low;
  }
}
