/**
 * Group commit over the shards of a node. While enough records are in flight, new records wait for each other for a few
 * turns of the event loop, and then share packets and syncs. So every node is woken less often for the same number of
 * records. This corresponds to commit_siblings and commit_delay of PostgreSQL, with the delay counted in turns, which
 * take microseconds in an idle process.
 */
import type { Clock } from "@quipu/core";

/**
 * The number of records in flight on this node from which new ones wait. With fewer, there is hardly anything to wait
 * for.
 */
const siblingsMin = 4;
/**
 * The delay in turns. Three turns give half of the gain, and twelve no more than six.
 */
const delayTurns = 6;

export class GroupCommit {
  readonly #clock: Pick<Clock, "endOfTurn">;
  #inProgress = 0;
  #waiting: (() => void)[] = [];

  constructor(clock: Pick<Clock, "endOfTurn">) {
    this.#clock = clock;
  }

  /** Adds `change`, which may be negative, to the number of records in flight. */
  count(change: number): void {
    this.#inProgress += change;
  }

  /** Calls `submit` at the end of this turn, or together with others at the end of a later one. */
  schedule(submit: () => void): void {
    if (this.#inProgress < siblingsMin) this.#clock.endOfTurn(submit);
    else if (this.#waiting.push(submit) === 1) this.#wait(delayTurns);
  }

  #wait(turns: number): void {
    this.#clock.endOfTurn(() => {
      if (turns > 2) return this.#wait(turns - 1);
      const waiting = this.#waiting;
      this.#waiting = [];
      // Schedule each callback separately, so that one that throws does not stop the others.
      for (const submit of waiting) this.#clock.endOfTurn(submit);
    });
  }
}
