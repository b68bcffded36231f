/** The clocks of directed tests. Unlike in a simulated run, timers are never late, and equal ones keep their order. */
import { type Clock, Turn } from "@quipu/core";
import { ManualClock } from "@quipu/shard/testing";
import { allMicrotasks } from "../microtasks.ts";
import type { ProcessIncarnation } from "../scheduler.ts";

/** A clock on which the end of a turn is a timer too, so that `step` runs all events one by one. */
export class EventClock extends ManualClock {
  protected override atEndOfInput(run: () => void): void {
    this.setTimer(0, run);
  }
}

/** A clock that jumps to its next timer whenever no promise can continue, so that a test can simply await. */
export class RunningClock extends EventClock {
  #isRunning = false;
  #isStopped = false;

  override setTimer(delayMs: number, callback: () => void): () => void {
    if (!this.#isRunning) void this.#run();
    return super.setTimer(delayMs, callback);
  }

  /** Runs no more timers. Code that polls would otherwise keep the event loop of all later tests busy. */
  stop(): void {
    this.#isStopped = true;
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    do await allMicrotasks();
    while (!this.#isStopped && this.step());
    this.#isRunning = false;
  }
}

/** Returns a clock for one process, with turns of its own. Its timers stop firing when the process dies. */
export function clockOfProcess(clock: Clock, incarnation: ProcessIncarnation): Clock {
  const ifAlive = (callback: () => void) => (): void => {
    if (incarnation.alive) callback();
  };
  const turn = new Turn((run) => clock.endOfTurn(run));
  return {
    monotonicMs: () => clock.monotonicMs(),
    wallMs: () => clock.wallMs(),
    setTimer: (delayMs, callback) => clock.setTimer(delayMs, ifAlive(callback)),
    endOfTurn: (callback, stage) => turn.request(ifAlive(callback), stage),
  };
}
