/** The Clock port on Node's timers and event loop. */
import { randomInt } from "node:crypto";
import { uptime } from "node:os";
import { performance } from "node:perf_hooks";
import { clearTimeout, setImmediate, setTimeout } from "node:timers";
import { Beats, type Clock, type Stage, Turn } from "@quipu/core";

/** setTimeout accepts a signed 32-bit number of milliseconds (25 days); larger delays would fire at once. */
export const timerDelayMsMax: number = 2 ** 31 - 1;

/** Imported by name: fake timers replace the globals, and must not stop a node inside an application's test. */
const realTimers = { setTimeout, clearTimeout };

type Timeouts = Pick<typeof globalThis, "setTimeout" | "clearTimeout">;

export class NodeClock implements Clock {
  readonly #timeouts: Timeouts;
  readonly #beats: Beats;
  /** An immediate runs in the check phase, after all readable sockets were read. */
  readonly #turn = new Turn((run) => void setImmediate(run));

  constructor(timeouts: Timeouts = realTimers, isResting: () => boolean = () => false) {
    this.#beats = new Beats(this, randomInt, isResting);
    this.#timeouts = timeouts;
  }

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

  setTimer(delayMs: number, callback: () => void, kind?: "periodic"): () => void {
    if (kind === "periodic") return this.#beats.setTimer(delayMs, callback);
    let timer: NodeJS.Timeout;
    // Timers round down to whole milliseconds, so round up: the callback must not run too early.
    let leftMs = Math.max(0, Math.ceil(delayMs));
    const arm = (): void => {
      const stepMs = Math.min(leftMs, timerDelayMsMax);
      leftMs -= stepMs;
      timer = this.#timeouts.setTimeout(leftMs > 0 ? arm : callback, stepMs);
    };
    if (delayMs === Number.POSITIVE_INFINITY) return () => {};
    arm();
    return () => this.#timeouts.clearTimeout(timer);
  }

  endOfTurn(callback: () => void, stage?: Stage): void {
    this.#turn.request(callback, stage);
  }
}
