/**
 * Limits the idempotency keys and holds of one connection that wait for the log (docs/design/storage.md#reading-ahead).
 * Each may cost every replica a read of its disk, and other clients wait behind them. The window doubles while replies
 * are fast, and shrinks when they are slow. A request beyond it waits in the socket; none is refused.
 */
import type { Clock } from "@quipu/core";

/** With fewer, a connection would get little done on a slow log. */
const sizeMin = 512;
/** Enough to keep a log busy. A client that turns from new keys to old ones gets this many into it, once. */
const sizeMax = 4_096;
/** The time that a full window should take. */
const windowMs = 200;

export class LookupWindow {
  /** The lookups of the last command that had any. Each pending command is taken to have as many. */
  perCommand = 0;
  readonly #clock: Pick<Clock, "monotonicMs">;
  #size = 2 * sizeMin;
  /** The window that is being timed. It has passed when `settled` commands have their replies. */
  #timed: { readonly settled: number; readonly sinceMs: number } | undefined;

  constructor(clock: Pick<Clock, "monotonicMs">) {
    this.#clock = clock;
  }

  /** True if the next command has to wait. `pending` commands have no reply yet, and `settled` ones have had theirs. */
  isFull(pending: number, settled: number): boolean {
    if (this.#timed !== undefined && settled >= this.#timed.settled) {
      const fitting = (this.#size * windowMs) / Math.max(1, this.#clock.monotonicMs() - this.#timed.sinceMs);
      this.#size = Math.max(sizeMin, Math.min(fitting, 2 * this.#size, sizeMax));
      this.#timed = undefined;
    }
    if (pending === 0) this.perCommand = 0;
    if (pending * this.perCommand < this.#size) return false;
    this.#timed ??= { settled: settled + pending, sinceMs: this.#clock.monotonicMs() };
    return true;
  }
}
