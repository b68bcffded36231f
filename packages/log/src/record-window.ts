/** The newest durable records of one log, in memory, so that a reader that has almost caught up needs no I/O. */
import { invariant } from "@quipu/core";

interface Batch {
  readonly first: number;
  readonly records: readonly Uint8Array[];
  readonly bytes: number;
}

/**
 * Far more than is appended during one read of the log, so a reader always catches up. A small batch takes many times its
 * size in memory, and the garbage collector copies it twice: with thousands of them, it pauses for 10 ms.
 */
const batchesMax = 128;

export class RecordWindow {
  readonly #bytesMax: number;
  readonly #batches: Batch[] = [];
  #bytes = 0;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  /** Index of the first record in the window; undefined while it is empty. */
  get first(): number | undefined {
    return this.#batches[0]?.first;
  }

  push(first: number, records: readonly Uint8Array[]): void {
    const last = this.#batches.at(-1);
    invariant(last === undefined || last.first + last.records.length === first, `a gap before record ${first}`);
    let bytes = 0;
    for (const record of records) bytes += record.length;
    this.#batches.push({ first, records, bytes });
    this.#bytes += bytes;
    // Keep the newest batch regardless of its size, for readers that wait for it.
    while (this.#bytes > this.#bytesMax && this.#batches.length > 1) this.#dropOldest();
    if (this.#batches.length > batchesMax) this.#dropOldest();
  }

  /** Drops whole batches up to index `upTo`. */
  trim(upTo: number): void {
    for (;;) {
      const oldest = this.#batches[0];
      if (oldest === undefined || oldest.first + oldest.records.length - 1 > upTo) return;
      this.#dropOldest();
    }
  }

  /** Records from `from` to the end of its batch; undefined if `from` is not in the window. */
  batchFrom(from: number): readonly Uint8Array[] | undefined {
    const batch = this.#batches.findLast(({ first }) => first <= from);
    if (batch === undefined || from >= batch.first + batch.records.length) return undefined;
    return from === batch.first ? batch.records : batch.records.slice(from - batch.first);
  }

  #dropOldest(): void {
    this.#bytes -= this.#batches.shift()?.bytes ?? 0;
  }
}
