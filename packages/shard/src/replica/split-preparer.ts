/**
 * Copies the entries that an announced split will move while the replica serves (docs/design/sharding.md#splits), so
 * that the split is a short pause.
 */
import type { Clock } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";
import type { ShardSplit } from "@quipu/routing";
import { entriesPerTurn } from "./taken-back.ts";

/** The pause between two slices of the copy, in which clients are served. */
const pauseMs = 2;

export class SplitPreparer {
  readonly #machine: CounterMachine;
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #isStopped: () => boolean;
  #isWorking = false;
  /** The epoch of the last split whose copy has caught up with the clients. */
  #readyFor = 0;

  constructor(machine: CounterMachine, clock: Pick<Clock, "setTimer">, isStopped: () => boolean) {
    this.#machine = machine;
    this.#clock = clock;
    this.#isStopped = isStopped;
  }

  /**
   * Starts the copy, or copies what has changed since. Call it repeatedly until the split. Returns true if little is
   * left to copy.
   */
  prepare(split: ShardSplit): boolean {
    if (!this.#isWorking) this.#work(split);
    return this.#readyFor === split.epoch;
  }

  #work(split: ShardSplit): void {
    const machine = this.#machine;
    this.#isWorking = false;
    if (this.#isStopped() || machine.isSplitting || machine.epoch + 1 !== split.epoch) return;
    this.#isWorking = machine.prepareSplit(split.leaving, entriesPerTurn);
    if (this.#isWorking) this.#clock.setTimer(pauseMs, () => this.#work(split));
    else this.#readyFor = split.epoch;
  }
}
