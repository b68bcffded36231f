/** Logs a warning that others can cause thousands of times a second: the first at once, then one line for many. */
import type { Clock } from "@quipu/core";
import type { Log } from "./log.ts";

/** One line in this time, as in Redis. */
const pauseMs = 60_000;

export class RareWarning {
  readonly #log: Log;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #message: string;
  #lastMs = -Infinity;
  #unsaid = 0;

  constructor(log: Log, clock: Pick<Clock, "monotonicMs">, message: string) {
    this.#log = log;
    this.#clock = clock;
    this.#message = message;
  }

  /** The line gets the field `repeats` if warnings were left out before it. */
  warn(fields: Readonly<Record<string, unknown>>): void {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#lastMs < pauseMs) {
      this.#unsaid += 1;
      return;
    }
    const repeats = this.#unsaid === 0 ? {} : { repeats: this.#unsaid };
    this.#log.warn({ ...fields, ...repeats }, this.#message);
    this.#lastMs = nowMs;
    this.#unsaid = 0;
  }
}
