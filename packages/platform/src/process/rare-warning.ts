/**
 * Rate-limits a warning that clients can cause thousands of times a second: logs the first at once, then one line for
 * many.
 */
import type { Clock } from "@quipu/core";
import type { Log } from "./log.ts";

/** The minimum time between two lines, as in Redis. */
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

  /**
   * Logs the warning, unless one was logged recently. The field `repeats` counts the warnings left out since the last
   * line.
   */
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
