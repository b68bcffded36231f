/** Measures the longest time without a successful write, which is what users of a cluster notice. */

export class WriteGaps {
  readonly #nowMs: () => number;
  #lastMs: number;
  #longestMs = 0;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
    this.#lastMs = nowMs();
  }

  /** Reports an acknowledged write. */
  succeeded(): void {
    const nowMs = this.#nowMs();
    this.#longestMs = Math.max(this.#longestMs, nowMs - this.#lastMs);
    this.#lastMs = nowMs;
  }

  /** Returns the longest gap since the last call, including the current one. */
  take(): number {
    const longestMs = Math.max(this.#longestMs, this.#nowMs() - this.#lastMs);
    this.#longestMs = 0;
    return longestMs;
  }
}
