/**
 * Tracks which part of the log is on disk. Persists become durable in order. When one does, the log is durable up to
 * where it ended at that time, unless it was truncated since: a completed write of replaced entries says nothing about
 * the entries that now have the same indexes (the ABA race).
 */
import { invariant } from "@quipu/core";
import { lower, moved } from "../entries.ts";
import type { LogIndex } from "../quantities.ts";

interface Issued {
  readonly token: number;
  /** When this persist is durable, so is the log up to here; lowered by truncation. Ascending along the queue. */
  end: LogIndex;
}

export class Durability {
  #inProgress: Issued[] = [];
  #persisted: LogIndex;
  #completedToken = 0;
  #issuedToken = 0;

  constructor(persisted: LogIndex) {
    this.#persisted = persisted;
  }

  /** Every entry up to this one is durable in its current version. */
  get persisted(): LogIndex {
    return this.#persisted;
  }

  /** The persist with this token, and every one before it, is durable. */
  get completedToken(): number {
    return this.#completedToken;
  }

  /** Records that a persist was issued when the log ended at `end`. */
  issued(token: number, end: LogIndex): void {
    if (token !== this.#issuedToken + 1) invariant(false, `R2: persist ${token} behind ${this.#issuedToken}`);
    this.#issuedToken = token;
    this.#inProgress.push({ token, end });
  }

  truncatedFrom(from: LogIndex): void {
    const kept = moved(from, -1);
    this.#persisted = lower(this.#persisted, kept);
    for (const issued of this.#inProgress) issued.end = lower(issued.end, kept);
  }

  /** Records that the log restarts after `index`. The state snapshot below it is durable. */
  restartedAt(index: LogIndex): void {
    this.#persisted = index;
    for (const issued of this.#inProgress) issued.end = lower(issued.end, index);
  }

  /** Records that the disk has completed a persist. `last` is the current end of the log. */
  completed(token: number, last: LogIndex): void {
    if (!(token <= this.#issuedToken))
      invariant(false, `R2: persist ${token} is durable, the last is ${this.#issuedToken}`);
    if (token <= this.#completedToken) return;
    this.#completedToken = token;
    let done = 0;
    for (const issued of this.#inProgress) {
      if (issued.token > token) break;
      done += 1;
      const end = lower(issued.end, last);
      if (end > this.#persisted) this.#persisted = end;
    }
    // Usually there is one, and splice would allocate an array.
    if (done === 1) this.#inProgress.shift();
    else this.#inProgress.splice(0, done);
  }
}
