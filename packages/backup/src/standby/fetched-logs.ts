/**
 * Buffers the records fetched from the primary cluster, and stores them with the moment up to which they are complete.
 */
import type { ArchivedPiece } from "../archive/archived-ranges.ts";
import type { ArchiveReach, ArchiveSink } from "../archive/archiver.ts";
import { lastPositionOf } from "../format/content.ts";

interface Fetched extends ArchivedPiece {
  readonly chunks: readonly Uint8Array[];
}

export class FetchedLogs {
  readonly #sink: ArchiveSink;
  /** The pieces that still receive records, by shard. */
  #pieces = new Map<number, Fetched>();
  /**
   * Pieces that get no more records, oldest first, with their shards. One stays here until it is stored, so a failed
   * write leaves no gap.
   */
  readonly #closed: (readonly [number, Fetched])[] = [];
  /** The last call of {@link store}. */
  #storing: Promise<void> = Promise.resolve();
  /** The reaches that were stored last, as JSON. */
  #storedReaches = "";
  /** The size of the records that are not stored yet. */
  bytes = 0;
  /** The size of the records that were stored since the start. */
  storedBytes = 0;

  constructor(sink: ArchiveSink) {
    this.#sink = sink;
  }

  /**
   * Adds a chunk of records. `after` is the position up to which the log was already fetched; not every position has a
   * record.
   */
  add(shard: number, after: number, chunk: Uint8Array): void {
    const present = this.#pieces.get(shard);
    this.#pieces.set(shard, {
      after: present?.after ?? after,
      end: lastPositionOf(chunk),
      chunks: [...(present?.chunks ?? []), chunk],
    });
    this.bytes += chunk.length;
  }

  /**
   * Stores the added records, and then the result of `reaches`. Calls run one at a time: otherwise an older moment
   * could replace a newer one, or a moment could be stored before its records. Rejects with the errors of the sink; the
   * next call tries again.
   */
  store(reaches: () => readonly ArchiveReach[]): Promise<void> {
    const store = (): Promise<void> => this.#store(reaches());
    this.#storing = this.#storing.then(store, store);
    return this.#storing;
  }

  async #store(reaches: readonly ArchiveReach[]): Promise<void> {
    this.#closed.push(...this.#pieces);
    this.#pieces = new Map();
    this.storedBytes += this.bytes;
    this.bytes = 0;
    for (let next = this.#closed[0]; next !== undefined; next = this.#closed[0]) {
      const [shard, { after, end, chunks }] = next;
      await this.#sink.write(shard, { after, end }, chunks);
      this.#closed.shift();
    }
    // The moment can change without a new record.
    const text = JSON.stringify(reaches);
    if (text === this.#storedReaches) return;
    await this.#sink.reaches(reaches);
    this.#storedReaches = text;
  }
}
