/** The newest durable records of one log, in memory, so that a reader that has almost caught up needs no I/O. */
import { invariant } from "@quipu/core";

interface Batch {
  readonly first: number;
  readonly records: readonly Uint8Array[];
  readonly bytes: number;
}

export class RecordWindow {
  readonly #bytesMax: number;
  readonly #batchesMax: number;
  #batches: Batch[] = [];
  /** Batches before this one are dropped; the array is compacted occasionally, so that dropping is cheap. */
  #head = 0;
  #bytes = 0;

  constructor(bytesMax: number, batchesMax: number = Infinity) {
    this.#bytesMax = bytesMax;
    this.#batchesMax = batchesMax;
  }

  /** Index of the first record in the window; undefined while it is empty. */
  get first(): number | undefined {
    return this.#batches[this.#head]?.first;
  }

  push(first: number, records: readonly Uint8Array[]): void {
    const last = this.#batches.at(-1);
    invariant(last === undefined || last.first + last.records.length === first, `a gap before record ${first}`);
    let bytes = 0;
    for (const record of records) bytes += record.length;
    this.#batches.push({ first, records, bytes });
    this.#bytes += bytes;
    // Keep the newest batch regardless of its size, for readers that wait for it.
    while (this.#bytes > this.#bytesMax && this.#head < this.#batches.length - 1) this.#dropOldest();
    if (this.#batches.length - this.#head > this.#batchesMax) this.#dropOldest();
  }

  /** Drops whole batches up to index `upTo`. */
  trim(upTo: number): void {
    for (;;) {
      const oldest = this.#batches[this.#head];
      if (oldest === undefined || oldest.first + oldest.records.length - 1 > upTo) return;
      this.#dropOldest();
    }
  }

  /** Records from `from` to the end of its batch; undefined if `from` is not in the window. */
  batchFrom(from: number): readonly Uint8Array[] | undefined {
    let low = this.#head;
    let high = this.#batches.length - 1;
    if (low > high || from < (this.first ?? Infinity)) return undefined;
    while (low < high) {
      const middle = Math.ceil((low + high) / 2);
      if ((this.#batches[middle]?.first ?? Infinity) <= from) low = middle;
      else high = middle - 1;
    }
    const batch = this.#batches[low];
    if (batch === undefined || from >= batch.first + batch.records.length) return undefined;
    return from === batch.first ? batch.records : batch.records.slice(from - batch.first);
  }

  #dropOldest(): void {
    this.#bytes -= this.#batches[this.#head]?.bytes ?? 0;
    this.#head++;
    if (this.#head > 64 && this.#head * 2 > this.#batches.length) {
      // In place, because an abandoned array in the old generation would keep its batches alive.
      this.#batches.splice(0, this.#head);
      this.#head = 0;
    } else if (this.#head === this.#batches.length) {
      this.#batches = [];
      this.#head = 0;
    }
  }
}
