/** The pause before another attempt: doubles each time, with jitter so that clients do not retry in step. */
import type { Random } from "@quipu/core";

export class Backoff {
  readonly #firstMs: number;
  readonly #maxMs: number;
  readonly #random: Random;
  #ms: number;

  constructor(firstMs: number, maxMs: number, random: Random) {
    this.#firstMs = firstMs;
    this.#maxMs = maxMs;
    this.#random = random;
    this.#ms = firstMs;
  }

  /** Returns a random time between half and all of the current pause, and doubles the pause up to its maximum. */
  nextMs(): number {
    const pause = this.#ms;
    this.#ms = Math.min(this.#maxMs, pause * 2);
    const half = Math.floor(pause / 2);
    return half + this.#random.below(pause - half + 1);
  }

  /** Returns to the first pause. Call it after a success. */
  reset(): void {
    this.#ms = this.#firstMs;
  }
}
