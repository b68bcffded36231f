/** The Clock port on Node's timers and event loop. */
import { uptime } from "node:os";
import { performance } from "node:perf_hooks";
import type { Clock } from "@quipu/core";

/** setTimeout accepts a signed 32-bit number of milliseconds (25 days); larger delays would fire at once. */
export const timerDelayMsMax: number = 2 ** 31 - 1;

export class NodeClock implements Clock {
  /** Callbacks for the end of the current turn. */
  #atEnd: (() => void)[] = [];

  monotonicMs(): number {
    return performance.now();
  }

  wallMs(): number {
    return Date.now();
  }

  /** The time since the machine was started includes suspended time; the monotonic clock does not. */
  asleepMs(): number {
    return uptime() * 1000 - performance.now();
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    let timer: NodeJS.Timeout;
    // Timers round down to whole milliseconds, so round up: the callback must not run too early.
    let leftMs = Math.max(0, Math.ceil(delayMs));
    const arm = (): void => {
      const stepMs = Math.min(leftMs, timerDelayMsMax);
      leftMs -= stepMs;
      timer = setTimeout(leftMs > 0 ? arm : callback, stepMs);
    };
    if (delayMs === Number.POSITIVE_INFINITY) return () => {};
    arm();
    return () => clearTimeout(timer);
  }

  /**
   * Runs the callback in the check phase, after all readable sockets of this turn were read. All callbacks share one
   * immediate: Node.js runs microtasks between two immediates, so the records of each shard would get their own packets
   * and sync.
   */
  endOfTurn(callback: () => void): void {
    this.#atEnd.push(callback);
    if (this.#atEnd.length === 1) setImmediate(this.#endTurn);
  }

  readonly #endTurn = (): void => {
    const callbacks = this.#atEnd;
    this.#atEnd = [];
    let done = 0;
    try {
      while (done < callbacks.length) callbacks[done++]?.();
    } finally {
      // If a callback throws, run the remaining ones in the next turn.
      for (const callback of callbacks.slice(done)) this.endOfTurn(callback);
    }
  };
}
