/**
 * Copies the entries that a requested split will move while the replica serves (docs/design/sharding.md#splits), so
 * that the split is a short pause.
 */
import type { Clock } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import type { CounterMachine } from "@quipu/state";
import { entriesPerTurn } from "./returned-requests.ts";

/** The pause between two slices of the copy, in which clients are served. */
const pauseMs = 2;

export class SplitPreparer {
  readonly #machine: CounterMachine;
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #isStopped: () => boolean;
  /** The copy in progress, for the split that follows `epoch`. */
  #copy: { readonly leaving: SlotSet; readonly epoch: number; isWorking: boolean; isReady: boolean } | undefined;

  constructor(machine: CounterMachine, clock: Pick<Clock, "setTimer">, isStopped: () => boolean) {
    this.#machine = machine;
    this.#clock = clock;
    this.#isStopped = isStopped;
  }

  /**
   * Starts to copy the slots of the shard's next split, or copies what has changed since. Call it repeatedly until the
   * split, and with undefined while there is none. Returns true if little is left to copy.
   */
  prepare(leaving: SlotSet | undefined): boolean {
    const { epoch } = this.#machine;
    if (this.#copy !== undefined && (this.#copy.epoch !== epoch || leaving?.equals(this.#copy.leaving) !== true)) {
      if (this.#machine.isSplitting) return false;
      this.#machine.abandonSplit();
      this.#copy = undefined;
    }
    if (leaving === undefined) return false;
    const copy = (this.#copy ??= { leaving, epoch, isWorking: false, isReady: false });
    const work = (): void => {
      const isOver =
        this.#copy !== copy || this.#isStopped() || this.#machine.isSplitting || this.#machine.epoch !== epoch;
      copy.isWorking = !isOver && this.#machine.prepareSplit(leaving, entriesPerTurn);
      if (copy.isWorking) this.#clock.setTimer(pauseMs, work);
      else copy.isReady = !isOver;
    };
    if (!copy.isWorking) work();
    return copy.isReady;
  }
}
