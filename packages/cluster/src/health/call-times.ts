/** Times the calls to a disk or a datastore, including those that have not ended yet. */
import type { Clock } from "@quipu/core";
import { laggingMs, patienceMs, type Reading, slowMs } from "./gauge.ts";

/** The time for which a finished call says something about the next one. */
const recentMs = 2_000;

export class CallTimes {
  /** The number of calls in the current series of slow ones. */
  slowCalls = 0;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #call: string;
  /** The start times of the calls in progress, oldest first. */
  readonly #running: number[] = [];
  #lastMs = 0;
  #endedMs = -Infinity;
  /** The start of the current series of slow calls. Undefined if the last one was fast. */
  #slowSinceMs: number | undefined;

  /** `call` names one for an operator, such as "a sync". */
  constructor(clock: Pick<Clock, "monotonicMs">, call: string) {
    this.#clock = clock;
    this.#call = call;
  }

  /**
   * Times a call that has just begun, and returns it. One that has blocked counts as fast: its time is a pause of the
   * process, and a disk is not called that way again after a slow sync.
   */
  readonly time = <Call extends Promise<unknown> | number>(call: Call): Call => {
    const sinceMs = this.#clock.monotonicMs();
    // `instanceof` fails in an application that has replaced the global Promise.
    if (typeof call === "object") {
      this.#running.push(sinceMs);
      const ended = (): void => {
        this.#running.splice(this.#running.indexOf(sinceMs), 1);
        this.#ended(sinceMs, this.#clock.monotonicMs());
      };
      call.then(ended, ended);
    } else this.#ended(sinceMs, sinceMs);
    return call;
  };

  /** Undefined if there has been no call lately. */
  get reading(): Reading | undefined {
    const nowMs = this.#clock.monotonicMs();
    const isRecent = nowMs - this.#endedMs < recentMs;
    if (!isRecent && this.#running.length === 0) return undefined;
    const runningMs = nowMs - (this.#running[0] ?? nowMs);
    const delayMs = Math.round(Math.max(isRecent ? this.#lastMs : 0, runningMs));
    if (runningMs >= laggingMs) {
      const lag = `has not finished ${this.#call} in ${Math.floor(runningMs / 1000)} s`;
      return { delayMs, lag, isHung: runningMs >= patienceMs };
    }
    const slowForMs = this.#endedMs - (this.#slowSinceMs ?? this.#endedMs);
    // A single call may have waited for a frozen process.
    const isSlow = isRecent && slowForMs >= patienceMs && slowForMs > this.#lastMs;
    return { delayMs, lag: isSlow ? `takes ${delayMs} ms for ${this.#call}` : undefined };
  }

  #ended(sinceMs: number, nowMs: number): void {
    const beganMs = sinceMs - this.#endedMs < recentMs ? this.#slowSinceMs : undefined;
    this.#lastMs = nowMs - sinceMs;
    this.#endedMs = nowMs;
    this.#slowSinceMs = this.#lastMs < slowMs ? undefined : (beganMs ?? sinceMs);
    this.slowCalls = this.#slowSinceMs === undefined ? 0 : beganMs === undefined ? 1 : this.slowCalls + 1;
  }
}
