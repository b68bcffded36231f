/** A clock that advances only when the test says so, and ends turns on request. */
import { type Clock, type Stage, Turn } from "@quipu/core";

/** The timers that are due at one time. A cluster of a hundred nodes sends thousands of messages in a millisecond. */
interface Moment {
  readonly atMs: number;
  /** In the order in which they were set. Undefined once a timer has run or was cancelled. */
  readonly callbacks: ((() => void) | undefined)[];
  /** No timer before this index is pending. */
  first: number;
  /** The number of pending timers. The clock drops a moment without any. */
  pending: number;
}

export class ManualClock implements Clock {
  nowMs = 1_000;
  wallOffsetMs = 1_700_000_000_000;
  /** Sorted by time. */
  readonly #moments: Moment[] = [];
  readonly #turn = new Turn((run) => this.atEndOfInput(run));
  #runTurn: (() => void) | undefined;

  monotonicMs(): number {
    return this.nowMs;
  }

  wallMs(): number {
    return this.nowMs + this.wallOffsetMs;
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    const moment = this.#momentAt(this.nowMs + delayMs);
    const index = moment.callbacks.push(callback) - 1;
    moment.pending++;
    return () => this.#remove(moment, index);
  }

  #momentAt(atMs: number): Moment {
    const count = this.#countUpTo(atMs);
    const known = this.#moments[count - 1];
    if (known?.atMs === atMs) return known;
    const moment = { atMs, callbacks: [], first: 0, pending: 0 };
    this.#moments.splice(count, 0, moment);
    return moment;
  }

  #remove(moment: Moment, index: number): void {
    if (moment.callbacks[index] === undefined) return;
    moment.callbacks[index] = undefined;
    if (--moment.pending === 0) this.#moments.splice(this.#countUpTo(moment.atMs) - 1, 1);
  }

  /** Counts the moments up to this time. */
  #countUpTo(atMs: number): number {
    let low = 0;
    for (let high = this.#moments.length; low < high;) {
      const middle = (low + high) >>> 1;
      if ((this.#moments[middle]?.atMs ?? Infinity) <= atMs) low = middle + 1;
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
    while ((this.#moments[0]?.atMs ?? Infinity) <= this.nowMs) this.#runFirst(this.#moments[0] as Moment);
  }

  /** Advances the time to the next timer, and runs only that one. Returns false if there is none. */
  step(): boolean {
    const [moment] = this.#moments;
    if (moment === undefined) return false;
    this.nowMs = Math.max(this.nowMs, moment.atMs);
    this.#runFirst(moment);
    return true;
  }

  #runFirst(moment: Moment): void {
    while (moment.callbacks[moment.first] === undefined) moment.first++;
    const callback = moment.callbacks[moment.first] as () => void;
    this.#remove(moment, moment.first);
    callback();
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
