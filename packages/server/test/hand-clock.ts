/** A clock that advances when the test says so. */
import type { Clock } from "@quipu/core";

export class HandClock implements Pick<Clock, "endOfTurn" | "monotonicMs" | "wallMs" | "setTimer"> {
  ms = 1_000;
  #timers: { readonly atMs: number; readonly callback: () => void }[] = [];

  monotonicMs(): number {
    return this.ms;
  }

  wallMs(): number {
    return this.ms;
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    const timer = { atMs: this.ms + delayMs, callback };
    this.#timers.push(timer);
    return () => void (this.#timers = this.#timers.filter((each) => each !== timer));
  }

  endOfTurn(callback: () => void): void {
    this.setTimer(0, callback);
  }

  advance(ms: number): void {
    const endMs = this.ms + ms;
    for (;;) {
      const [next] = this.#timers.toSorted((left, right) => left.atMs - right.atMs);
      if (next === undefined || next.atMs > endMs) break;
      this.#timers = this.#timers.filter((each) => each !== next);
      this.ms = next.atMs;
      next.callback();
    }
    this.ms = endMs;
  }
}
