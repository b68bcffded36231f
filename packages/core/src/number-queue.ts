/**
 * One number per position of a log: appended at the end, dropped at the front, and read by position. It uses one ring
 * buffer, because an array that grows, is cut and grows again gets new memory each time, which costs more than
 * everything else that is done per record.
 */
import { invariant } from "./invariant.ts";

const capacityMin = 64;
/**
 * Shrinks only below this load: memory is released after a burst, but normal changes do not make the queue grow again
 * each time.
 */
const shrinksBelow = 1 / 16;

export class NumberQueue {
  #ring = new Float64Array(capacityMin);
  /** Position of the first number in the ring. */
  #head = 0;
  #length = 0;

  get length(): number {
    return this.#length;
  }

  /** Returns the number at `index`, or undefined if that is outside the queue. */
  at(index: number): number | undefined {
    if (!(index >= 0 && index < this.#length)) return undefined;
    return this.#ring[(this.#head + index) & (this.#ring.length - 1)];
  }

  set(index: number, value: number): void {
    if (!(index >= 0 && index < this.#length)) invariant(false, `index ${index} of ${this.#length}`);
    this.#ring[(this.#head + index) & (this.#ring.length - 1)] = value;
  }

  push(value: number): void {
    if (this.#length === this.#ring.length) this.#resize(this.#length * 2);
    this.#ring[(this.#head + this.#length) & (this.#ring.length - 1)] = value;
    this.#length += 1;
  }

  /** Removes the first `count` numbers, or all if there are fewer. The others move to the front. */
  dropFirst(count: number): void {
    const gone = Math.min(count, this.#length);
    this.#head = (this.#head + gone) & (this.#ring.length - 1);
    this.#length -= gone;
    const capacity = this.#ring.length;
    if (capacity > capacityMin && this.#length < capacity * shrinksBelow) this.#resize(capacity / 2);
  }

  /** Removes the numbers from `length` on. */
  cutTo(length: number): void {
    this.#length = Math.min(this.#length, length);
  }

  #resize(capacity: number): void {
    const ring = new Float64Array(capacity);
    for (let index = 0; index < this.#length; index++) ring[index] = this.at(index) as number;
    this.#ring = ring;
    this.#head = 0;
  }
}
