/**
 * Gathers the periodic timers of a process on a few beats, so that they share one wake-up, one turn, and therefore one
 * packet for each peer (docs/design/peers.md#the-beat). Waking a process costs more than most of them do.
 */
import type { Clock } from "./ports.ts";

/** Periodic timers fire at multiples of the first of these that divides their delay, or else of the shortest. */
const stepsMs = [500, 250, 100] as const;
const stepMsMin = 50;
/**
 * While a node rests, beats of at least this length follow the wall clock, so all nodes send their heartbeats at the same
 * moment. Each then wakes once for its timer and for those of all its peers.
 */
const commonStepMsMin = 250;

interface Beat {
  readonly timers: Set<{ readonly callback: () => void }>;
  readonly cancel: () => void;
}

export class Beats {
  readonly #clock: Omit<Clock, "endOfTurn">;
  readonly #isResting: () => boolean;
  /** The periodic timers by their time. */
  readonly #beats = new Map<number, Beat>();
  /** Nodes that were started together must not tick together, or their elections would split the votes. */
  readonly #ownPhaseMs: number;
  #commonPhaseMs: number | undefined;

  /** `randomBelow` returns a random whole number below its argument. */
  constructor(clock: Omit<Clock, "endOfTurn">, randomBelow: (end: number) => number, isResting: () => boolean) {
    this.#clock = clock;
    this.#isResting = isResting;
    this.#ownPhaseMs = randomBelow(stepsMs[0]);
  }

  /** Sets a periodic timer: see {@link Clock.setTimer}. */
  setTimer(delayMs: number, callback: () => void): () => void {
    const clock = this.#clock;
    if (delayMs < stepMsMin) return clock.setTimer(delayMs, callback);
    const stepMs = stepsMs.find((each) => delayMs % each === 0) ?? stepMsMin;
    const nowMs = clock.monotonicMs();
    this.#commonPhaseMs ??= Math.round(clock.wallMs() - nowMs) % stepsMs[0];
    const phaseMs = stepMs >= commonStepMsMin && this.#isResting() ? this.#commonPhaseMs : this.#ownPhaseMs;
    const atMs = Math.round((nowMs + phaseMs + delayMs) / stepMs) * stepMs - phaseMs;
    const beat: Beat = this.#beats.get(atMs) ?? {
      timers: new Set(),
      cancel: clock.setTimer(atMs - nowMs, () => {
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
}
