/**
 * One reader of a log in this process. It first catches up from wherever the records are stored, then gets live
 * records. It switches within one turn, so it neither skips nor repeats records.
 */
import { invariant, lsn } from "@quipu/core";
import type { LogDelivery, LogGap, Subscription } from "../loglet.ts";

/** The source from which a reader gets records that were written before it subscribed. */
export interface ReaderSource {
  /** First unwritten position. */
  readonly end: number;
  /** First position that is not trimmed. */
  readonly first: number;
  /**
   * Returns at least one record from `from` on (not trimmed, below the tail), if that needs no I/O; otherwise
   * undefined.
   */
  recent(from: number): readonly Uint8Array[] | undefined;
  /** Like {@link recent}, but may use I/O. Returns undefined if the position was trimmed in the meantime. */
  older(from: number): Promise<readonly Uint8Array[] | LogGap | undefined>;
  /**
   * The first position at or above `from` (not trimmed, below the tail) that holds a record; `end` if there is none.
   * Absent if positions are dense.
   */
  positionFrom?(from: number): number;
  /** Called if a reader threw, or if older records cannot be read. */
  fail(error: unknown): void;
}

export class Readers {
  readonly #source: ReaderSource;
  readonly #readers: Set<Reader> = new Set();

  constructor(source: ReaderSource) {
    this.#source = source;
  }

  add(from: number, onDelivery: (delivery: LogDelivery) => void): Subscription {
    invariant(from >= 1, `read from position ${from}`);
    const reader = new Reader(this.#source, from, onDelivery, () => this.#readers.delete(reader));
    this.#readers.add(reader);
    void reader.catchUp();
    return reader;
  }

  /** Delivers records that have just become durable. The source's tail must already be above them. */
  deliver(first: number, records: readonly Uint8Array[]): void {
    for (const reader of this.#readers) reader.onDurable(first, records);
  }

  /**
   * Reports that positions up to `upTo` were trimmed or damaged before they reached this node. Live readers that wait
   * for them continue above.
   */
  skip(upTo: number, damage?: string): void {
    for (const reader of this.#readers) reader.onSkipped(upTo, damage);
  }

  closeAll(): void {
    for (const reader of this.#readers) reader.close();
  }
}

class Reader implements Subscription {
  readonly #source: ReaderSource;
  readonly #onDelivery: (delivery: LogDelivery) => void;
  readonly #onClose: () => void;
  /** The next position to deliver. Everything below it was delivered or is trimmed. */
  #next: number;
  #live = false;
  #closed = false;

  constructor(source: ReaderSource, from: number, onDelivery: (delivery: LogDelivery) => void, onClose: () => void) {
    this.#source = source;
    this.#next = from;
    this.#onDelivery = onDelivery;
    this.#onClose = onClose;
  }

  close(): void {
    this.#closed = true;
    this.#onClose();
  }

  onDurable(first: number, records: readonly Uint8Array[]): void {
    if (!this.#live || this.#closed) return;
    const skipped = this.#next - first;
    // A reader may start above the tail; it then ignores the records before its position.
    if (skipped >= records.length) return;
    this.#deliver(skipped > 0 ? records.slice(skipped) : records, first + Math.max(0, skipped));
  }

  /** Tells a live reader of a gap. A reader that is still catching up notices it by itself. */
  onSkipped(upTo: number, damage: string | undefined): void {
    if (this.#live && !this.#closed && this.#next <= upTo) this.#gap(upTo, damage);
  }

  async catchUp(): Promise<void> {
    // `read` must return to its caller before the first delivery.
    await Promise.resolve();
    try {
      while (!this.#closed && this.#next < this.#source.end) {
        if (this.#next < this.#source.first) {
          this.#gap(this.#source.first - 1);
          continue;
        }
        const position = this.#source.positionFrom?.(this.#next) ?? this.#next;
        if (position > this.#next) {
          this.#next = position;
          continue;
        }
        const records = this.#source.recent(this.#next) ?? (await this.#source.older(this.#next));
        if (this.#closed) return;
        if (records === undefined) continue;
        if ("type" in records) this.#gap(records.trimmedUpTo, records.damage);
        else this.#deliver(records, this.#next);
      }
      this.#live = true;
    } catch (error) {
      this.#source.fail(error);
    }
  }

  #gap(upTo: number, damage?: string): void {
    this.#next = upTo + 1;
    this.#onDelivery({ type: "gap", trimmedUpTo: lsn(upTo), ...(damage !== undefined && { damage }) });
  }

  #deliver(records: readonly Uint8Array[], first: number): void {
    invariant(first >= this.#next, `position ${first} after ${this.#next - 1}`);
    this.#next = first + records.length;
    this.#onDelivery({ type: "records", first: lsn(first), records });
  }
}
