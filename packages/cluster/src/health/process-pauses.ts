/**
 * Finds out whether this process is starved: its timers are late, and not because it has so much to do. The causes are a
 * processor quota, an overbooked host, or swapping.
 */
import type { Clock } from "@quipu/core";
import { patienceMs, type Reading } from "./gauge.ts";

interface Pause {
  readonly sinceMs: number;
  readonly lateMs: number;
  /** The processor time that the process got meanwhile. */
  readonly cpuMs: number;
}

/** The usual interval of the timer. It is no multiple of the period of a quota, so that it meets all its phases. */
const idleIntervalMs = 430;
/**
 * After a pause, the timer runs at this interval for `alertMsAfter`, and so sees all further ones. A starved process runs
 * no longer than it pauses, so a short pause needs only a short watch.
 */
const alertIntervalMs = 10;
const alertMsAfter = (lateMs: number): number => Math.min(1_000, 300 + 2 * lateMs);
/** A timer that is this late counts as a pause. */
const pauseMsMin = 15;
/** Fewer pauses are no pattern, however long they are. */
const pausesMin = 3;
/** The time for which the pauses must have gone on, without the longest. */
const windowMsMin = 2_000;
/** A starved process is paused for at least this share of the time. */
const pausedShareMin = 0.5;
/** A process that gets this share of a core during its pauses is busy. Its clients would make any other node just as busy. */
const busyShareMin = 0.15;
/** Below this share, its pauses still count as a delay. Otherwise nodes with the same small quota would step aside in turns. */
const unhinderedShareMin = 0.3;

export class ProcessPauses {
  readonly #clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly #cpuMs: () => number;
  /** The pauses of the last `patienceMs` and the one before, but at least `pausesMin`. Oldest first. */
  readonly #pauses: Pause[] = [];
  #endedMs = -Infinity;
  #alertUntilMs = -Infinity;
  #cancelTimer: (() => void) | undefined;

  /** `cpuMs` returns the processor time that the process has used. */
  constructor(clock: Pick<Clock, "monotonicMs" | "setTimer">, cpuMs: () => number) {
    this.#clock = clock;
    this.#cpuMs = cpuMs;
    this.#wait();
  }

  close(): void {
    this.#cancelTimer?.();
  }

  /** The longest recent pause, whatever its cause. */
  get longestMs(): number {
    const fromMs = this.#clock.monotonicMs() - patienceMs;
    return Math.max(0, ...this.#pauses.map(({ sinceMs, lateMs }) => (sinceMs + lateMs < fromMs ? 0 : lateMs)));
  }

  /** Its delay is the part of each second for which the process is kept from running. */
  get reading(): Reading {
    const nowMs = this.#clock.monotonicMs();
    // A single freeze, such as the migration of a virtual machine, says nothing about the next seconds.
    const [longest, ...pauses] = this.#pauses.toSorted((left, right) => right.lateMs - left.lateMs);
    const windowMs = nowMs - (this.#pauses[0]?.sinceMs ?? nowMs) - (longest?.lateMs ?? 0);
    const pausedMs = pauses.reduce((sum, { lateMs }) => sum + lateMs, 0);
    const cpuMs = pauses.reduce((sum, each) => sum + each.cpuMs, 0);
    if (cpuMs >= unhinderedShareMin * pausedMs) return { delayMs: 0 };
    const share = pausedMs / Math.max(windowMs, windowMsMin);
    const isPattern = share >= pausedShareMin && windowMs >= windowMsMin && this.#pauses.length >= pausesMin;
    const isStarved = isPattern && cpuMs < busyShareMin * pausedMs;
    const lag = isStarved ? `is stalled ${Math.round(100 * share)}% of the time` : undefined;
    return { delayMs: Math.round(1_000 * share), lag };
  }

  #wait(): void {
    const [sinceMs, cpuBeforeMs] = [this.#clock.monotonicMs(), this.#cpuMs()];
    const isAlert = sinceMs < this.#alertUntilMs;
    if (!isAlert && sinceMs - this.#endedMs >= patienceMs) this.#pauses.length = 0;
    const intervalMs = isAlert ? alertIntervalMs : idleIntervalMs;
    this.#cancelTimer = this.#clock.setTimer(intervalMs, () => {
      const elapsedMs = this.#clock.monotonicMs() - sinceMs;
      const lateMs = elapsedMs - intervalMs;
      if (lateMs >= pauseMsMin)
        this.#add({ sinceMs: sinceMs + intervalMs, lateMs, cpuMs: this.#cpuMs() - cpuBeforeMs });
      this.#wait();
    });
  }

  #add(pause: Pause): void {
    const pauses = this.#pauses;
    this.#endedMs = pause.sinceMs + pause.lateMs;
    this.#alertUntilMs = Math.max(this.#alertUntilMs, this.#endedMs + alertMsAfter(pause.lateMs));
    pauses.push(pause);
    while (pauses.length > pausesMin && this.#endedMs - (pauses[1] as Pause).sinceMs >= patienceMs) pauses.shift();
  }
}
