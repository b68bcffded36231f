/**
 * A snapshot that is being received. Chunks may arrive in any order and more than once. They are stored in order, so
 * only those of one window are in memory.
 */
import { crc32 } from "node:zlib";
import type { SnapshotChunk } from "@quipu/protocol";
import type { SnapshotIdentity } from "../checkpoint/snapshot-format.ts";
import type { ChunkSink } from "./received-chunks.ts";

export interface AssemblyOptions {
  readonly sink: ChunkSink;
  readonly windowChunks: number;
  /**
   * For tests only: count every chunk as one that was missing, whatever snapshot it belongs to. If one comes twice,
   * another one is missing at the end.
   */
  readonly isUnchecked: boolean;
  /** Called after chunks were stored, so that there is room for more. */
  readonly onStored: () => void;
  readonly onFailed: (error: unknown) => void;
}

export class Assembly {
  readonly snapshot: SnapshotIdentity;
  readonly logStart: Uint8Array;
  readonly chunks: number;
  readonly #options: AssemblyOptions;
  /** Size of every chunk except the last; the first chunk determines it. */
  readonly #chunkBytes: number;
  /** Chunks that arrived, and are not being stored yet. */
  readonly #waiting: Map<number, Uint8Array> = new Map();
  /** All chunks before this one are stored, or are being stored. */
  #next = 0;
  #stored = 0;
  #isStoring = false;
  #checksum = 0;
  /** For tests only: chunks that were counted although they were not missing. */
  #miscounted = 0;

  /** `first` is the chunk at offset 0. The constructor does not add it. */
  constructor(first: SnapshotChunk, options: AssemblyOptions) {
    const { position, totalBytes, checksum, logStart, data } = first;
    this.snapshot = { position: position as SnapshotIdentity["position"], totalBytes, checksum };
    this.logStart = logStart;
    this.chunks = Math.ceil(totalBytes / data.length);
    this.#chunkBytes = data.length;
    this.#options = options;
  }

  /** True if all chunks are stored. */
  get isComplete(): boolean {
    return this.#stored + this.#miscounted >= this.chunks;
  }

  get isSound(): boolean {
    return this.#options.isUnchecked || this.#checksum === this.snapshot.checksum;
  }

  /** Adds a chunk. Returns true if it was missing and has the right size. */
  add(offset: number, data: Uint8Array): boolean {
    const { isUnchecked } = this.#options;
    const number = offset / this.#chunkBytes;
    const length = Math.min(this.#chunkBytes, this.snapshot.totalBytes - offset);
    if (!this.#isMissing(number) || (data.length !== length && !isUnchecked)) {
      if (isUnchecked) this.#miscounted += 1;
      return isUnchecked;
    }
    this.#waiting.set(number, data);
    if (!this.#isStoring) void this.#store();
    return true;
  }

  /**
   * Returns the offsets of at most `count` missing chunks, in order, without those that are already requested
   * (`isAsked`).
   */
  missing(count: number, isAsked: (offset: number) => boolean): number[] {
    const offsets: number[] = [];
    for (let number = this.#next; number < this.#windowEnd && offsets.length < count; number++) {
      const offset = number * this.#chunkBytes;
      if (this.#isMissing(number) && !isAsked(offset)) offsets.push(offset);
    }
    return offsets;
  }

  get #windowEnd(): number {
    return Math.min(this.#stored + this.#options.windowChunks, this.chunks);
  }

  #isMissing(number: number): boolean {
    return (
      Number.isSafeInteger(number) && number >= this.#next && number < this.#windowEnd && !this.#waiting.has(number)
    );
  }

  /** Stores the chunks that are next in order. Never rejects. */
  async #store(): Promise<void> {
    this.#isStoring = true;
    try {
      for (let ready = this.#take(); ready.length > 0; ready = this.#take()) {
        await this.#options.sink.write(this.#stored, ready);
        this.#stored = this.#next;
        this.#options.onStored();
      }
    } catch (error) {
      this.#options.onFailed(error);
    } finally {
      this.#isStoring = false;
    }
  }

  /** Removes and returns the waiting chunks that directly follow the stored ones. */
  #take(): Uint8Array[] {
    const ready: Uint8Array[] = [];
    for (let data = this.#waiting.get(this.#next); data !== undefined; data = this.#waiting.get(this.#next)) {
      this.#waiting.delete(this.#next);
      this.#checksum = crc32(data, this.#checksum);
      this.#next += 1;
      ready.push(data);
    }
    return ready;
  }
}
