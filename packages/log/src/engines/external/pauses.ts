/** Pauses on the injected clock, which all end when the log is closed, and the retries between them. */
import { type Clock, QuipuError, type Random } from "@quipu/core";

/** The first pause while the service is unreachable. */
const retryMs = 50;
/** The driver notices within this time that the service is back. */
const retryMsMax = 2_000;

/** True for transient errors: the service may be reachable again later. */
export function isUnreachable(error: unknown): boolean {
  return error instanceof QuipuError && (error.code === "NOQUORUM" || error.code === "LOG_APPEND_UNKNOWN");
}

export class Pauses {
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #waiting: Set<() => void> = new Set();
  #ended = false;

  constructor(clock: Clock, random: Random) {
    this.#clock = clock;
    this.#random = random;
  }

  /** Resolves after `ms`, or when the pauses end; the caller checks which. */
  pause(ms: number): Promise<void> {
    if (this.#ended) return Promise.resolve();
    return new Promise((resolve) => {
      const cancel = this.#clock.setTimer(ms, () => {
        this.#waiting.delete(end);
        resolve();
      });
      const end = (): void => {
        cancel();
        resolve();
      };
      this.#waiting.add(end);
    });
  }

  /** The wait before attempt number `failures + 1`: doubled with each failure, with the upper half random. */
  backOffMs(failures: number): number {
    const ms = Math.min(retryMs * 2 ** Math.min(failures - 1, 16), retryMsMax);
    return ms / 2 + this.#random.below(Math.ceil(ms / 2) + 1);
  }

  /** Repeats an idempotent action while the service is unreachable. Rejects with its error after `deadlineMs`. */
  async untilReached<Result>(deadlineMs: number, action: () => Promise<Result>): Promise<Result> {
    const sinceMs = this.#clock.monotonicMs();
    for (let failures = 1; ; failures++) {
      try {
        return await action();
      } catch (error) {
        if (!isUnreachable(error) || this.#clock.monotonicMs() - sinceMs >= deadlineMs) throw error;
        await this.pause(this.backOffMs(failures));
      }
    }
  }

  end(): void {
    this.#ended = true;
    for (const end of this.#waiting) end();
    this.#waiting.clear();
  }
}
