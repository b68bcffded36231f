/** Retries work that fails with DISK_FULL until there is space. */
import { type Clock, QuipuError, sleep } from "@quipu/core";

const retryMs = 500;

export class Room {
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #isStopped: () => boolean;

  constructor(clock: Pick<Clock, "setTimer">, isStopped: () => boolean) {
    this.#clock = clock;
    this.#isStopped = isStopped;
  }

  /** Runs `action`, and repeats it after DISK_FULL until it succeeds or the owner has stopped. */
  async forWork<Result>(action: () => Promise<Result>): Promise<Result> {
    for (;;) {
      try {
        return await action();
      } catch (error) {
        if (this.#isStopped() || !(error instanceof QuipuError) || error.code !== "DISK_FULL") throw error;
        await this.pause();
      }
    }
  }

  pause(): Promise<void> {
    return sleep(this.#clock, retryMs);
  }
}
