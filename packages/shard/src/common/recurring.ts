/** Runs a periodic task: one run at a time, with jitter so that nodes do not all run it at the same moment. */
import type { Clock, Random } from "@quipu/core";

export interface RecurringOptions {
  readonly clock: Pick<Clock, "setTimer">;
  readonly random: Random;
  /**
   * The maximum time from the end of one run to the start of the next. The actual time is random, and at least half of
   * this.
   */
  readonly everyMs: number;
  /** The task. It must not reject. */
  readonly run: () => Promise<void>;
}

export class Recurring {
  readonly #options: RecurringOptions;
  #isClosed = false;
  #cancelTimer: (() => void) | undefined;
  #running: Promise<void> = Promise.resolve();

  constructor(options: RecurringOptions) {
    this.#options = options;
    this.#later();
  }

  /** True after {@link Recurring.close}. A long run can check this to end early. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** Starts no more runs. Resolves when the run in progress has ended. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelTimer?.();
    await this.#running;
  }

  #later(): void {
    if (this.#isClosed) return;
    const { clock, random, everyMs, run } = this.#options;
    const half = Math.ceil(everyMs / 2);
    this.#cancelTimer = clock.setTimer(half + random.below(half), () => {
      this.#running = run().then(() => this.#later());
    });
  }
}
