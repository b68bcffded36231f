/** Retries work that fails with DISK_FULL until there is space. */
import { type Clock, type KeyValueStore, QuipuError, sleep } from "@quipu/core";

export interface RoomOptions {
  readonly clock: Pick<Clock, "setTimer">;
  readonly store: Pick<KeyValueStore, "reopen">;
}

const retryMs = 500;

export class Room {
  readonly #options: RoomOptions;
  readonly #isStopped: () => boolean;

  constructor(options: RoomOptions, isStopped: () => boolean) {
    this.#options = options;
    this.#isStopped = isStopped;
  }

  /** Runs `action`, and repeats it after DISK_FULL until it succeeds or the owner has stopped. */
  async forWork<Result>(action: () => Promise<Result>): Promise<Result> {
    for (;;) {
      try {
        return await action();
      } catch (error) {
        if (this.#isStopped() || !(error instanceof QuipuError) || error.code !== "DISK_FULL") throw error;
        await this.make();
      }
    }
  }

  /** Tries to reopen the store so that it accepts batches again, and then pauses. */
  async make(): Promise<void> {
    await this.#options.store.reopen?.().catch(() => undefined);
    await this.pause();
  }

  pause(): Promise<void> {
    return sleep(this.#options.clock, retryMs);
  }
}
