/** Patience with a full disk: what it refuses is tried again until there is room. */
import { type Clock, type KeyValueStore, QuipuError } from "@quipu/core";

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

  /** Repeats what a full disk refuses, until there is room or the owner has stopped. */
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

  /** Has the store take batches again, if it can, and waits. */
  async make(): Promise<void> {
    await this.#options.store.reopen?.().catch(() => undefined);
    await this.pause();
  }

  pause(): Promise<void> {
    return new Promise((resolve) => void this.#options.clock.setTimer(retryMs, resolve));
  }
}
