/** Lets the sender of a stream wait, with a timeout, until there is something to send. */
import type { Clock } from "@quipu/core";

export class Wake {
  readonly #clock: Pick<Clock, "setTimer">;
  #resolve: (() => void) | undefined;
  isClosed = false;

  constructor(clock: Pick<Clock, "setTimer">) {
    this.#clock = clock;
  }

  wake(): void {
    this.#resolve?.();
  }

  /** Resolves to true when woken, and to false after the timeout. */
  next(withinMs: number): Promise<boolean> {
    return new Promise((resolve) => {
      const cancel = this.#clock.setTimer(withinMs, () => resolve(false));
      this.#resolve = () => {
        cancel();
        resolve(true);
      };
    });
  }

  close(): void {
    this.isClosed = true;
    this.wake();
  }
}
