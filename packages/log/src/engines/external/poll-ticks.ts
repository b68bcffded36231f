/**
 * One timer for the polls of all logs of an engine. They poll in the same turn of the event loop, so a service can
 * answer them with one request.
 */
import type { Clock } from "@quipu/core";

export class PollTicks {
  readonly #clock: Clock;
  readonly #intervalMs: number;
  readonly #waiting: Set<() => void> = new Set();
  #cancelTimer: (() => void) | undefined;

  constructor(clock: Clock, intervalMs: number) {
    this.#clock = clock;
    this.#intervalMs = intervalMs;
  }

  /** Calls `onTick` once, at the next tick, which is on the node's beat. Returns a function that cancels the call. */
  next(onTick: () => void): () => void {
    this.#waiting.add(onTick);
    this.#cancelTimer ??= this.#clock.setTimer(this.#intervalMs, () => this.#tick(), "periodic");
    return () => {
      if (!this.#waiting.delete(onTick) || this.#waiting.size > 0) return;
      this.#cancelTimer?.();
      this.#cancelTimer = undefined;
    };
  }

  #tick(): void {
    this.#cancelTimer = undefined;
    const due = [...this.#waiting];
    this.#waiting.clear();
    for (const each of due) each();
  }
}
