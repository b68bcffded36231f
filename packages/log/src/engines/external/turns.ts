/**
 * Lets several nodes take turns in appending to one log, where only one append can come next. Every batch names its
 * writer. Recent writers form a ring, and after each batch the next writer in the ring has its turn. This only affects
 * speed: a node may append out of turn, because the previous writer has nothing to append or has not seen the newest
 * batch; at worst it loses a race.
 */
import type { Clock } from "@quipu/core";

/** The length of the prefix of a batch id that identifies its writer. */
const writerCharacters = 8;
/** A writer that missed this many turns is no longer waited for. */
const turnsMissedMax = 6;

export class Turns {
  readonly #self: string;
  readonly #clock: Pick<Clock, "monotonicMs">;
  /** The time at which the last batch of each other writer was seen. */
  readonly #others: Map<string, number> = new Map();
  #last: string | undefined;
  #lastMs: number;

  /** `self`: eight hexadecimal digits that begin the ids of this node's batches. */
  constructor(self: string, clock: Pick<Clock, "monotonicMs">) {
    this.#self = self;
    this.#clock = clock;
    this.#lastMs = clock.monotonicMs();
  }

  /** Records that the batch with this id is the newest known in the log. */
  appended(id: string): void {
    this.#last = id.slice(0, writerCharacters);
    this.#lastMs = this.#clock.monotonicMs();
    if (this.#last !== this.#self) this.#others.set(this.#last, this.#lastMs);
  }

  /**
   * Returns the milliseconds to wait if a turn takes `turnMs`: 0 if it is this node's turn, or no other node is
   * appending.
   */
  waitMs(turnMs: number): number {
    const nowMs = this.#clock.monotonicMs();
    for (const [writer, seenMs] of this.#others) {
      if (nowMs - seenMs > turnMs * turnsMissedMax * (this.#others.size + 1)) this.#others.delete(writer);
    }
    if (this.#others.size === 0 || this.#last === undefined) return 0;
    const ring = [...new Set([...this.#others.keys(), this.#self, this.#last])].sort();
    const turns = (ring.indexOf(this.#self) - ring.indexOf(this.#last) - 1 + ring.length) % ring.length;
    return Math.max(0, turns * turnMs - (nowMs - this.#lastMs));
  }
}
