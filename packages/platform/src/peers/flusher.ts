/**
 * Decides when batches of frames are written: one write for each node and turn of the event loop, and another one for
 * what a completed sync triggers.
 *
 * Frames sent while incoming frames are processed wait for the end of the turn, when all readable sockets have been
 * read. All other frames leave right after the callback that sent them, before any work that this callback started.
 * This matters because the write-ahead log syncs on the event loop, in a microtask after the callback that appended:
 * frames sent there must leave before the sync, or every follower would wait for the leader's disk.
 *
 * After a callback, Node.js runs ticks before microtasks; after a microtask, it runs the next microtasks in order. So a
 * flush is scheduled as both, and the first one writes. Waiting for the end of the turn does not delay frames either,
 * because the log of a cluster also waits for it before it syncs (`gather` in node-wal.ts).
 */
import type { Clock } from "@quipu/core";

export class Flusher {
  readonly #clock: Pick<Clock, "endOfTurn">;
  readonly #waiting: { flush(): void }[] = [];
  #isScheduled = false;
  #isReading = false;
  readonly #flush = (): void => {
    this.#isScheduled = false;
    for (let next = this.#waiting.pop(); next !== undefined; next = this.#waiting.pop()) next.flush();
  };

  constructor(clock: Pick<Clock, "endOfTurn">) {
    this.#clock = clock;
  }

  /** Frames have arrived; more may be readable on other sockets. */
  reading(): void {
    if (this.#isReading) return;
    this.#isReading = true;
    this.#clock.endOfTurn(() => {
      this.#isReading = false;
      // Flush after all other callbacks at the end of the turn have sent their frames.
      this.#schedule();
    });
  }

  soon(batch: { flush(): void }): void {
    this.#waiting.push(batch);
    if (!this.#isReading) this.#schedule();
  }

  #schedule(): void {
    if (this.#isScheduled || this.#waiting.length === 0) return;
    this.#isScheduled = true;
    process.nextTick(this.#flush);
    queueMicrotask(this.#flush);
  }
}
