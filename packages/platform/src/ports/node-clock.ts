/** The Clock port on Node's timers and event loop. */
import { randomInt } from "node:crypto";
import { uptime } from "node:os";
import { performance } from "node:perf_hooks";
import { clearTimeout, setImmediate, setTimeout } from "node:timers";
import { type Clock, type Stage, Turn } from "@quipu/core";

/** setTimeout accepts a signed 32-bit number of milliseconds (25 days); larger delays would fire at once. */
export const timerDelayMsMax: number = 2 ** 31 - 1;

/** Periodic timers fire at multiples of the first of these that divides their delay, or else of the shortest. */
const beatsMs = [500, 250, 100] as const;
const beatMsMin = 50;
/**
 * While a node rests, beats of at least this length follow the wall clock, so all nodes send their heartbeats at the same
 * moment. Each then wakes once for its timer and for those of all its peers.
 */
const commonBeatMsMin = 250;

interface Beat {
  readonly timers: Set<{ readonly callback: () => void }>;
  readonly cancel: () => void;
}

/** Imported by name: fake timers replace the globals, and must not stop a node inside an application's test. */
const realTimers = { setTimeout, clearTimeout };

type Timeouts = Pick<typeof globalThis, "setTimeout" | "clearTimeout">;

export class NodeClock implements Clock {
  readonly #timeouts: Timeouts;
  readonly #isResting: () => boolean;
  /** The periodic timers by their time. Waking a process costs more than most of them do. */
  readonly #beats = new Map<number, Beat>();
  /** Nodes that were started together must not tick together, or their elections would split the votes. */
  readonly #ownPhaseMs = randomInt(beatsMs[0]);
  #commonPhaseMs: number | undefined;
  /** An immediate runs in the check phase, after all readable sockets were read. */
  readonly #turn = new Turn((run) => void setImmediate(run));

  constructor(timeouts: Timeouts = realTimers, isResting: () => boolean = () => false) {
    this.#isResting = isResting;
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
    if (kind === "periodic" && delayMs >= beatMsMin) return this.#joinBeat(delayMs, callback);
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

  #joinBeat(delayMs: number, callback: () => void): () => void {
    const stepMs = beatsMs.find((each) => delayMs % each === 0) ?? beatMsMin;
    const nowMs = this.monotonicMs();
    this.#commonPhaseMs ??= Math.round(this.wallMs() - nowMs) % beatsMs[0];
    const phaseMs = stepMs >= commonBeatMsMin && this.#isResting() ? this.#commonPhaseMs : this.#ownPhaseMs;
    const atMs = Math.round((nowMs + phaseMs + delayMs) / stepMs) * stepMs - phaseMs;
    const beat: Beat = this.#beats.get(atMs) ?? {
      timers: new Set(),
      cancel: this.setTimer(atMs - nowMs, () => {
        this.#beats.delete(atMs);
        for (const each of beat.timers) each.callback();
        // Whoever keeps the canceler of one timer must not keep the callbacks of the others in memory.
        beat.timers.clear();
      }),
    };
    const timer = { callback };
    beat.timers.add(timer);
    this.#beats.set(atMs, beat);
    return () => {
      if (!beat.timers.delete(timer) || beat.timers.size > 0) return;
      beat.cancel();
      this.#beats.delete(atMs);
    };
  }

  endOfTurn(callback: () => void, stage?: Stage): void {
    this.#turn.request(callback, stage);
  }
}
