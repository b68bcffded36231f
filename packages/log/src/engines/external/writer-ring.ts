/**
 * Lets several nodes take turns in appending to one log, where only one append can come next. Every batch names its
 * writer. Recent writers form a ring, and after each batch the next writer in the ring has its turn. This only affects
 * speed: a node may append out of turn, because the previous writer has nothing to append or has not seen the newest
 * batch; at worst it loses a race.
 */
import type { Clock } from "@quipu/core";

/** A writer that missed this many turns is not waited for. */
const turnsMissedMax = 6;

export class WriterRing {
  readonly #self: number;
  readonly #clock: Pick<Clock, "monotonicMs">;
  /** The time at which the last batch of each other writer was seen. */
  readonly #others: Map<number, number> = new Map();
  #last: number;
  #lastMs = 0;

  /** `self` is the first word of the ids of this node's batches. */
  constructor(self: number, clock: Pick<Clock, "monotonicMs">) {
    this.#self = self;
    this.#last = self;
    this.#clock = clock;
  }

  /** Records that the newest known batch is from this writer. */
  appended(writer: number): void {
    this.#last = writer;
    this.#lastMs = this.#clock.monotonicMs();
    if (writer !== this.#self) this.#others.set(writer, this.#lastMs);
  }

  /**
   * Returns the milliseconds to wait if a turn takes `turnMs`: 0 if it is this node's turn, or no other node is
   * appending.
   */
  waitMs(turnMs: number): number {
    if (this.#others.size === 0) return 0;
    const nowMs = this.#clock.monotonicMs();
    for (const [writer, seenMs] of this.#others) {
      if (nowMs - seenMs > turnMs * turnsMissedMax * (this.#others.size + 1)) this.#others.delete(writer);
    }
    const ring = [...new Set([...this.#others.keys(), this.#self, this.#last])].sort((left, right) => left - right);
    const turns = (ring.indexOf(this.#self) - ring.indexOf(this.#last) - 1 + ring.length) % ring.length;
    return Math.max(0, turns * turnMs - (nowMs - this.#lastMs));
  }
}
