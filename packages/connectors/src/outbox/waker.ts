/**
 * Tells the process when to look for rows: soon after it has found some, and then more rarely.
 *
 * Applications do not notify it, because PostgreSQL cannot prepare a transaction that has used NOTIFY (decision 0074).
 */
import type { Clock } from "@quipu/core";

/** A look finds an index of open rows, which is empty: some 0.1 ms of the database. */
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

  /** Ends the rest at once. */
  wake(): void {
    this.#isDue = true;
    this.#wake();
  }

  /** Resolves when it is time to look again. */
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

  /** There were rows, so there may soon be more. */
  found(): void {
    this.#delayMs = firstMs;
  }
}
