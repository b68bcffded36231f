/** The simulated clocks: the wall clock of a machine, which can jump, and the monotonic clock of each process. */
import { type Clock, type Random, type Stage, Turn } from "@quipu/core";
import type { ProcessIncarnation, Scheduler } from "./scheduler.ts";

/** The wall time at the start of a run: 2025-06-01. Any date after 2020 will do. */
export const wallOriginMs = 1_748_736_000_000;
/** The virtual time that one read of the clock costs, so that loops which poll the time end. */
const lookUs = 1;
/** After a wall clock was set, log time approaches it at a rate of one part in this many. */
const slewDivisor = 10;
/** Timers are late by up to this much; they are never early. */
const timerLatenessUsMax = 400;

/** The longest time for which a wall clock strays: shorter than the time after which a replica trusts a clock. */
export const strayUsMax: number = 20_000_000;
/** The error of a wall clock that strays: larger than every retention and lifetime. */
export const strayMs: number = 2 * 86_400_000;

/** The wall clock of a machine's operating system. It survives the process. */
export class WallClock {
  readonly #scheduler: Scheduler;
  /** The speed of this machine's clock, relative to real time. */
  readonly #rate: number;
  #offsetMs = wallOriginMs;
  /** The current temporary error of the clock, from {@link stray}. */
  #strayMs = 0;
  #hasStrayed = false;
  /** The highest offset that log time may have reached. It follows jumps forward and never goes back. */
  #highestOffsetMs = wallOriginMs;

  constructor(scheduler: Scheduler, rate: number = 1) {
    this.#scheduler = scheduler;
    this.#rate = rate;
  }

  nowMs(): number {
    return this.#offsetMs + this.#strayMs + (this.#scheduler.nowUs * this.#rate) / 1000;
  }

  jump(byMs: number): void {
    this.#offsetMs += byMs;
    this.#highestOffsetMs = Math.max(this.#highestOffsetMs, this.#offsetMs);
  }

  /**
   * Makes the clock wrong by `byMs` for `forUs`, as before a time server has answered. Log time must not jump with it.
   */
  stray(byMs: number, forUs: number): void {
    this.#hasStrayed = true;
    this.#strayMs += byMs;
    this.#scheduler.schedule(forUs, undefined, () => {
      this.#strayMs -= byMs;
    });
  }

  /**
   * Returns the latest timestamp that a record may have, if the fastest clock that advances log time has the rate
   * `fastest`.
   */
  latestStampMs(fastest: number = this.#rate): number {
    // A clock that strays pulls log time towards it, but slowly.
    const drawnMs = this.#hasStrayed ? this.#scheduler.nowUs / 1000 / slewDivisor : 0;
    return this.#highestOffsetMs + (this.#scheduler.nowUs * fastest) / 1000 + drawnMs;
  }
}

/** The clock of one process. */
export class SimulatedClock implements Clock {
  readonly #scheduler: Scheduler;
  readonly #wall: WallClock;
  readonly #incarnation: ProcessIncarnation;
  readonly #random: Random;
  readonly #originUs: number;
  readonly #rate: number;
  readonly #turn = new Turn((run) => this.#scheduler.schedule(0, this.#incarnation, run));

  constructor(
    scheduler: Scheduler,
    wall: WallClock,
    incarnation: ProcessIncarnation,
    random: Random,
    rate: number = 1,
  ) {
    this.#scheduler = scheduler;
    this.#rate = rate;
    this.#wall = wall;
    this.#incarnation = incarnation;
    this.#random = random;
    this.#originUs = scheduler.nowUs - random.below(1_000_000);
  }

  monotonicMs(): number {
    this.#scheduler.spend(lookUs);
    return ((this.#scheduler.nowUs - this.#originUs) * this.#rate) / 1000;
  }

  wallMs(): number {
    return this.#wall.nowMs();
  }

  setTimer(delayMs: number, callback: () => void): () => void {
    const delayUs = Math.ceil((delayMs * 1000) / this.#rate) + this.#random.below(timerLatenessUsMax);
    return this.#scheduler.schedule(delayUs, this.#incarnation, callback);
  }

  /** The process may end in the middle of a turn. */
  endOfTurn(callback: () => void, stage?: Stage): void {
    this.#turn.request(() => {
      if (this.#incarnation.alive) callback();
    }, stage);
  }
}
