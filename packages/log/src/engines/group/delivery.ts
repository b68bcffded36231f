/**
 * Delivers the records of a member's committed log to its readers, in order, up to the seal. No-ops and configurations
 * leave gaps in the positions. All records come from the core's log, which is in memory.
 */
import { type LogIndex, logIndex } from "@quipu/consensus";
import { type Clock, invariant } from "@quipu/core";
import { Readers, type ReaderSource } from "../reader.ts";
import type { GroupHost } from "./group-host.ts";

/** A reader that is at most this far behind catches up at once; one that is further behind yields between chunks. */
const entriesAtOnceMax = 1024;

export class Delivery implements ReaderSource {
  readonly readers: Readers = new Readers(this);
  readonly #host: GroupHost;
  readonly #clock: Pick<Clock, "endOfTurn">;
  readonly #onFailure: (error: unknown) => void;
  /** The log begins after this index. */
  #startIndex: number;
  /** The log up to here is committed, durable on this node, and was delivered to the readers. Never decreases. */
  #delivered: number;
  /** Position of the last record up to `#delivered`; if the log begins after it, the start of the log. */
  #lastRecord: number;
  #sealedAt: LogIndex | undefined;

  constructor(
    host: GroupHost,
    clock: Pick<Clock, "endOfTurn">,
    startIndex: LogIndex,
    onFailure: (error: unknown) => void,
  ) {
    this.#host = host;
    this.#clock = clock;
    this.#onFailure = onFailure;
    this.#startIndex = startIndex;
    this.#delivered = startIndex;
    this.#lastRecord = startIndex;
  }

  get delivered(): number {
    return this.#delivered;
  }

  get sealedAt(): LogIndex | undefined {
    return this.#sealedAt;
  }

  /** One past the last delivered record. A reader that has read everything is at `tail - 1`. */
  get tail(): number {
    return this.#lastRecord + 1;
  }

  /** Delivers the log up to `upTo`, which must be committed and durable on this node. */
  advance(upTo: LogIndex): void {
    let run: Uint8Array[] = [];
    let bytes = 0;
    const flush = (last: number): void => {
      if (run.length === 0) return;
      const records = run;
      run = [];
      bytes = 0;
      // Update before delivery: a reader that asks for the tail in its callback must get one above these records.
      this.#lastRecord = last;
      this.#delivered = last;
      this.readers.deliver(last - records.length + 1, records);
    };
    for (let index = this.#delivered + 1; index <= upTo; index++) {
      const entry = this.#host.entry(logIndex(index));
      invariant(entry !== undefined, `G2: entry ${index} is missing, but the log is committed up to ${upTo}`);
      if (entry.kind === "record" && this.#readable(index)) {
        run.push(entry.data);
        bytes += entry.data.length;
        if (bytes < this.#host.settings.readBytesMax && run.length < entriesAtOnceMax) continue;
        flush(index);
      } else {
        flush(index - 1);
        if (entry.kind === "seal") this.#sealedAt ??= entry.index;
      }
    }
    flush(upTo);
    this.#delivered = Math.max(this.#delivered, upTo);
  }

  /** Moves the start of the log to just after `index`; everything up to there is gone. */
  begins(index: LogIndex): void {
    this.#startIndex = Math.max(this.#startIndex, index);
    if (index <= this.#delivered) return;
    this.#delivered = index;
    this.#lastRecord = index;
    this.readers.skip(index);
  }

  // The first position not yet delivered. Readers that subscribe later can read everything below it.

  get end(): number {
    return Math.min(this.#delivered, this.#sealedAt ?? this.#delivered) + 1;
  }

  get first(): number {
    return this.#startIndex + 1;
  }

  positionFrom(from: number): number {
    const { end } = this;
    let position = from;
    while (position < end && this.#record(position) === undefined) position++;
    return position;
  }

  recent(from: number): readonly Uint8Array[] | undefined {
    return this.end - from > entriesAtOnceMax ? undefined : this.#piece(from);
  }

  older(from: number): Promise<readonly Uint8Array[] | undefined> {
    return new Promise((resolve) => {
      this.#clock.endOfTurn(() => resolve(from < this.first ? undefined : this.#piece(from)));
    });
  }

  fail(error: unknown): void {
    this.#onFailure(error);
  }

  /** Consecutive records from `from` on. */
  #piece(from: number): readonly Uint8Array[] | undefined {
    const { end } = this;
    const records: Uint8Array[] = [];
    let bytes = 0;
    for (let index = from; index < end && records.length < entriesAtOnceMax; index++) {
      const record = this.#record(index);
      if (record === undefined || bytes > this.#host.settings.readBytesMax) break;
      records.push(record);
      bytes += record.length;
    }
    return records.length === 0 ? undefined : records;
  }

  #record(index: number): Uint8Array | undefined {
    const entry = this.#host.entry(logIndex(index));
    return entry?.kind === "record" ? entry.data : undefined;
  }

  #readable(index: number): boolean {
    return this.#sealedAt === undefined || index < this.#sealedAt;
  }
}
