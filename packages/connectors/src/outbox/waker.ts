/**
 * Times the polls for new rows: soon after rows were found, and then less often.
 *
 * Applications do not notify the process, because PostgreSQL cannot prepare a transaction that has used NOTIFY
 * (docs/design/interfaces.md#recount-and-jobs).
 */
import type { Clock } from "@quipu/core";

/**
 * The shortest and the longest pause between polls. A poll of the empty index of open rows costs the database about 0.1
 * ms.
 */
const firstMs = 1;
const lastMs = 25;

export class Waker {
  readonly #clock: Pick<Clock, "setTimer">;
  #delayMs = firstMs;
  #isDue = false;
  #wake: () => void = () => undefined;

  constructor(clock: Pick<Clock, "setTimer">) {
    this.#clock = clock;
  }

  /** Ends the current or next {@link Waker.rest} at once. */
  wake(): void {
    this.#isDue = true;
    this.#wake();
  }

  /** Resolves when it is time to poll again. */
  async rest(): Promise<void> {
    if (!this.#isDue) {
      const delayMs = this.#delayMs;
      this.#delayMs = Math.min(lastMs, delayMs * 2);
      await new Promise<void>((resolve) => {
        const cancel = this.#clock.setTimer(delayMs, resolve);
        this.#wake = () => {
          cancel();
          resolve();
        };
      });
      this.#wake = () => undefined;
    }
    this.#isDue = false;
  }

  /** Resets the pause after rows were found, because more may follow soon. */
  found(): void {
    this.#delayMs = firstMs;
  }
}
