/** The pause before another attempt: doubles each time, with jitter so that clients do not retry in step. */
import type { Random } from "@quipu/core";

interface BackoffOptions {
  readonly initialBackoffMs: number;
  readonly maxBackoffMs: number;
  readonly ports: { readonly random: Pick<Random, "below"> };
}

export class Backoff {
  readonly #options: BackoffOptions;
  #ms: number;

  constructor(options: BackoffOptions) {
    this.#options = options;
    this.#ms = options.initialBackoffMs;
  }

  /** Returns a random time between half and all of the current pause, and doubles the pause up to its maximum. */
  nextMs(): number {
    const pause = this.#ms;
    this.#ms = Math.min(this.#options.maxBackoffMs, pause * 2);
    const half = Math.floor(pause / 2);
    return half + this.#options.ports.random.below(pause - half + 1);
  }

  /** Returns to the first pause. Call it after a success. */
  reset(): void {
    this.#ms = this.#options.initialBackoffMs;
  }
}
