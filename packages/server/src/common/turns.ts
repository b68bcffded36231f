/**
 * Fairness between connections. A connection that sends commands faster than they are executed gets a share of each
 * round, which is smaller if there are more such connections. So a client with a single command waits for some
 * milliseconds, not for the whole pipelines of others.
 */
import type { Clock } from "@quipu/core";
import { Fifo } from "./fifo.ts";

/** Commands that all connections together start before the sockets are read again: about ten milliseconds of work. */
const commandsMax = 16_384;
/**
 * Commands of all connections that wait for the log: about twenty milliseconds of work. A single connection may have
 * half of it.
 */
const pendingMax = 32_768;
/** A slow command counts as one more for each period of this length. */
const microsecondsPerCommand = 4;
/** A connection may always start this many. With fewer, changing turns would take longer than the commands. */
const shareMin = 64;

/** After slow commands have taken this long, all connections wait until timers and other nodes had their turn. */
const slowMsMax = 40;

export interface TurnTaker {
  takeTurn(): void;
}

export interface LogUser {
  readonly pendingOrdered: number;
  readonly pendingReads: number;
  /** How many of its commands count in {@link Turns.pending}. */
  countedPending: number;
}

export class Turns {
  /** Number of commands of all connections that wait for the log. */
  pending = 0;
  /** Number of commands since the last round. */
  taken = 0;
  readonly #clock: Pick<Clock, "endOfTurn">;
  readonly #waiting = new Fifo<TurnTaker>();
  #isScheduled = false;
  /** Time of slow commands since the last round. */
  #slowMs = 0;

  constructor(clock: Pick<Clock, "endOfTurn">) {
    this.#clock = clock;
  }

  /** Number of commands that a connection may start in its turn. */
  get commandsMax(): number {
    return Math.max(shareMin, Math.min(commandsMax / (this.#waiting.length + 1), commandsMax - this.taken));
  }

  /**
   * Number of commands of one connection that may wait for the log. Depends on the free room, so that all get equal
   * shares.
   */
  get pendingMax(): number {
    return Math.max(shareMin, pendingMax - this.pending);
  }

  /** A command outside the fast path took this time, which shortens the turn. */
  spend(elapsedMs: number): void {
    this.taken += Math.floor((elapsedMs * 1000) / microsecondsPerCommand);
    if (elapsedMs >= 1) this.#slowMs += elapsedMs;
  }

  /** No connection may start a command before the next round. */
  get isOver(): boolean {
    return this.#slowMs >= slowMsMax;
  }

  countPending(user: LogUser): void {
    const pending = user.pendingOrdered + user.pendingReads;
    this.pending += pending - user.countedPending;
    user.countedPending = pending;
  }

  /** Continues after the connections that already wait, and after new input from other sockets. */
  wait(taker: TurnTaker): void {
    this.#waiting.push(taker);
    this.#schedule();
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#clock.endOfTurn(() => this.#round());
  }

  #round(): void {
    this.#isScheduled = false;
    this.taken = 0;
    this.#slowMs = 0;
    // Once for each connection. Those with more to do wait again.
    for (let left = this.#waiting.length; left > 0 && !this.isOver; left--) this.#waiting.shift()?.takeTurn();
    if (this.#waiting.length > 0) this.#schedule();
  }
}
