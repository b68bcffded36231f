/** A real clock on which a test can let the timers of one length run out at once. */
import { NodeClock } from "../src/ports/node-clock.ts";

export class TimerClock extends NodeClock {
  readonly #timers = new Set<{ readonly delayMs: number; readonly fire: () => void }>();

  override setTimer(delayMs: number, callback: () => void): () => void {
    const stop = super.setTimer(delayMs, () => timer.fire());
    const cancel = (): void => {
      stop();
      this.#timers.delete(timer);
    };
    const fire = (): void => {
      cancel();
      callback();
    };
    const timer = { delayMs, fire };
    this.#timers.add(timer);
    return cancel;
  }

  /** Fires the running timers that were set for `delayMs`. Returns their number. */
  runOut(delayMs: number): number {
    const due = [...this.#timers].filter((timer) => timer.delayMs === delayMs);
    for (const { fire } of due) fire();
    return due.length;
  }
}
