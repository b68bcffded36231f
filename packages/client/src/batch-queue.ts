/**
 * Batches that wait to be sent: new ones in the order of the calls, and those to be repeated. The last one accepts more
 * operations until it is full or sent.
 */
import { Buffer } from "node:buffer";
import { RespWriter } from "@quipu/protocol";
import type { Batch } from "./batch.ts";
import { batchBodyBytesMax, batchWordsMax } from "./options.ts";

const utf8BytesPerUnitMax = 3;

export class BatchQueue {
  /** The queued batches, in ascending order of sequence. */
  readonly #waiting: Batch[] = [];
  /** The last batch of #waiting, while it accepts more operations; its words are in #words. */
  #open: Batch | undefined = undefined;
  readonly #words = new RespWriter(3, (bytes) => Buffer.allocUnsafe(bytes));
  #lastSequence = 0;

  get length(): number {
    return this.#waiting.length;
  }

  /** The writer for the words of the open batch. */
  get words(): RespWriter {
    return this.#words;
  }

  /**
   * Returns the batch to add an operation to, given the operation's size in `words` and `characters`. Calls `begin` if
   * a new batch is needed. `isAlone` is true if the operation needs its own batch.
   */
  openFor(words: number, characters: number, isAlone: boolean, begin: (sequence: number) => Batch): Batch {
    const open = this.#open;
    if (!isAlone && open !== undefined && !open.settled && open.takesMore) {
      const bytes = this.#words.length + characters * utf8BytesPerUnitMax;
      if (bytes < batchBodyBytesMax && open.words + words <= batchWordsMax) return open;
    }
    this.#seal();
    this.#lastSequence++;
    const batch = begin(this.#lastSequence);
    this.#open = batch;
    this.#waiting.push(batch);
    return batch;
  }

  /** Closes the open batch for further operations if its deadline is before `timeMs`. */
  sealDueBefore(timeMs: number): void {
    if (this.#open !== undefined && this.#open.deadlineMs < timeMs) this.#seal();
  }

  /**
   * The next batch to send, with its body complete; undefined if there is none. It stays in the queue until {@link
   * shift}.
   */
  first(): Batch | undefined {
    while (this.#waiting[0]?.settled === true) this.shift();
    const batch = this.#waiting[0];
    if (batch !== undefined && batch === this.#open) this.#seal();
    return batch;
  }

  shift(): void {
    if (this.#waiting[0] === this.#open) this.#seal();
    const batch = this.#waiting.shift();
    if (batch !== undefined) batch.queued = false;
  }

  /** Puts a batch back in its place, to be sent again. */
  putBack(batch: Batch): void {
    let index = 0;
    while (index < this.#waiting.length && (this.#waiting[index] as Batch).sequence < batch.sequence) index++;
    this.#waiting.splice(index, 0, batch);
    batch.queued = true;
  }

  #seal(): void {
    if (this.#open === undefined) return;
    this.#open.body = this.#words.take();
    this.#open = undefined;
  }
}
