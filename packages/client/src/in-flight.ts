/**
 * The batches whose latest attempt is unanswered, in the order of sending. Knows how many of them are alone in their
 * batch.
 */
import type { Batch } from "./batch.ts";

export class InFlight implements Iterable<Batch> {
  readonly #batches = new Set<Batch>();
  #alone = 0;

  get size(): number {
    return this.#batches.size;
  }

  /** Number of single transactions and commands. */
  get alone(): number {
    return this.#alone;
  }

  has(batch: Batch): boolean {
    return this.#batches.has(batch);
  }

  add(batch: Batch): void {
    if (this.#batches.has(batch)) return;
    this.#batches.add(batch);
    if (batch.isAlone) this.#alone++;
  }

  delete(batch: Batch): void {
    if (this.#batches.delete(batch) && batch.isAlone) this.#alone--;
  }

  clear(): void {
    this.#batches.clear();
    this.#alone = 0;
  }

  [Symbol.iterator](): Iterator<Batch> {
    return this.#batches.values();
  }
}
