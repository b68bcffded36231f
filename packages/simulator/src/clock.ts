/** The simulated clocks: the wall clock of the machine, which jumps, and the monotonic one of each process. */
import type { Clock, Random } from "@quipu/core";
import type { ProcessIncarnation, Scheduler } from "./scheduler.ts";

/** 2025-06-01: any date after 2020 will do. */
export const wallOriginMs = 1_748_736_000_000;
/** A look at the clock costs this much, so that loops which watch the time end. */
const lookUs = 1;
/** Log time approaches a wall clock that was set by one part in this many. */
const slewDivisor = 10;
/** Timers are late by up to this much; they are never early. */
const timerLatenessUsMax = 400;

/** Longest time for which a clock strays: shorter than what makes a clock believed. */
export const strayUsMax: number = 20_000_000;
/** How far: beyond every retention and lifetime. */
export const strayMs: number = 2 * 86_400_000;

/** What the operating system shows. Survives the process. */
export class WallClock {
  readonly #scheduler: Scheduler;
  /** How fast this machine's crystal runs, of real time. */
  readonly #rate: number;
  #offsetMs = wallOriginMs;
  /** What it shows beside the truth for a moment, and whether it ever did. */
  #strayMs = 0;
  #hasStrayed = false;
  /** The highest time that log time may have reached: it follows jumps forward and never goes back. */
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

  /** Shows another time for so long, as before a time server has answered. Log time may not follow. */
  stray(byMs: number, forUs: number): void {
    this.#hasStrayed = true;
    this.#strayMs += byMs;
    this.#scheduler.schedule(forUs, undefined, () => {
      this.#strayMs -= byMs;
    });
  }

  /** No record may bear a later stamp than this, nor any that a process `fastest` times as fast has made of it since. */
  latestStampMs(fastest: number = this.#rate): number {
    // A clock that strays draws log time after it, but slowly.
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

  endOfTurn(callback: () => void): void {
    this.#scheduler.schedule(0, this.#incarnation, callback);
  }
}
