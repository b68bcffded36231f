/** A clock that advances only when the test says so, and ends turns on request. */
import { type Clock, type Stage, Turn } from "@quipu/core";

export class ManualClock implements Clock {
  nowMs = 1_000;
  wallOffsetMs = 1_700_000_000_000;
  /** Sorted by time, and by the order in which they were set. */
  readonly #timers: { atMs: number; callback: () => void }[] = [];
  readonly #turn = new Turn((run) => this.atEndOfInput(run));
  #runTurn: (() => void) | undefined;

  monotonicMs(): number {
    return this.nowMs;
  }

  wallMs(): number {
    return this.nowMs + this.wallOffsetMs;
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    const timer = { atMs: this.nowMs + delayMs, callback };
    this.#timers.splice(this.#countUpTo(timer.atMs), 0, timer);
    return () => {
      const at = this.#timers.lastIndexOf(timer, this.#countUpTo(timer.atMs) - 1);
      if (at >= 0) this.#timers.splice(at, 1);
    };
  }

  /** Counts the timers that are due by this time. A cluster of a hundred nodes has thousands. */
  #countUpTo(atMs: number): number {
    let low = 0;
    for (let high = this.#timers.length; low < high;) {
      const middle = (low + high) >>> 1;
      if ((this.#timers[middle]?.atMs ?? Infinity) <= atMs) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  endOfTurn(callback: () => void, stage?: Stage): void {
    this.#turn.request(callback, stage);
  }

  protected atEndOfInput(run: () => void): void {
    this.#runTurn = run;
  }

  /** Advances the time and runs the timers that are due, in order. */
  advance(ms: number): void {
    this.nowMs += ms;
    while ((this.#timers[0]?.atMs ?? Infinity) <= this.nowMs) this.#timers.shift()?.callback();
  }

  /** Advances the time to the next timer, and runs only that one. Returns false if there is none. */
  step(): boolean {
    const timer = this.#timers.shift();
    if (timer === undefined) return false;
    this.nowMs = Math.max(this.nowMs, timer.atMs);
    timer.callback();
    return true;
  }

  /** Ends turns and runs promises until no work is left (except timers). */
  async settle(): Promise<void> {
    for (let quiet = 0; quiet < 5;) {
      const runTurn = this.#runTurn;
      this.#runTurn = undefined;
      runTurn?.();
      quiet = runTurn === undefined ? quiet + 1 : 0;
      for (let step = 0; step < 20; step++) await Promise.resolve();
    }
  }
}
