/**
 * Group commit over the shards of a node: while enough records are in progress, those submitted next wait for one another for a
 * few turns of the event loop, and leave in the same packets and the same syncs. Every node is woken less often for as many
 * records. What PostgreSQL calls commit_siblings and commit_delay, the latter in turns: those of an idle process take microseconds.
 */
import type { Clock } from "@quipu/core";

/** Records in progress on this node. With fewer there is next to nobody to wait for. */
const siblingsMin = 4;
/** With three it is worth half as much, with twelve no more (docs/benchmarks.md, "Shards"). */
const delayTurns = 6;

export class GroupCommit {
  readonly #clock: Pick<Clock, "endOfTurn">;
  #inProgress = 0;
  #waiting: (() => void)[] = [];

  constructor(clock: Pick<Clock, "endOfTurn">) {
    this.#clock = clock;
  }

  /** So many more records are in progress; negative: fewer. */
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
      // Each by the clock, for which one that throws keeps no other from being called.
      for (const submit of waiting) this.#clock.endOfTurn(submit);
    });
  }
}
