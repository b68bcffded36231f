/**
 * Schedules connections fairly. A connection that sends commands faster than they are executed gets a share of each
 * round, which is smaller if there are more such connections. So a client with a single command waits a few
 * milliseconds, and not for the whole pipelines of others.
 */
import type { Clock } from "@quipu/core";
import { Fifo } from "./fifo.ts";

/**
 * The number of commands that all connections together start before the sockets are read again: about ten milliseconds
 * of work.
 */
const commandsMax = 16_384;
/**
 * The number of commands of all connections that may wait for the log: about twenty milliseconds of work. A single
 * connection may have half of them.
 */
const pendingMax = 32_768;
/** A slow command counts as one more for each period of this length. */
const microsecondsPerCommand = 4;
/**
 * The number of commands that a connection may always start. With fewer, switching turns would take longer than the
 * commands.
 */
const shareMin = 64;

/** After slow commands have taken this long, all connections wait until timers and other nodes have had their turn. */
const slowMsMax = 40;

export interface TurnTaker {
  takeTurn(): void;
}

export interface LogUser {
  readonly pendingOrdered: number;
  readonly pendingReads: number;
  /** The number of this connection's commands that are counted in {@link Turns.pending}. */
  countedPending: number;
}

export class Turns {
  /** The number of commands of all connections that wait for the log. */
  pending = 0;
  /** The number of commands started since the last round. */
  taken = 0;
  readonly #clock: Pick<Clock, "endOfTurn">;
  readonly #waiting = new Fifo<TurnTaker>();
  #isScheduled = false;
  /** The time spent on slow commands since the last round. */
  #slowMs = 0;

  constructor(clock: Pick<Clock, "endOfTurn">) {
    this.#clock = clock;
  }

  /** The number of commands that a connection may start in its turn. */
  get commandsMax(): number {
    return Math.max(shareMin, Math.min(commandsMax / (this.#waiting.length + 1), commandsMax - this.taken));
  }

  /**
   * The number of commands of one connection that may wait for the log. It depends on the free room, so that all get
   * equal shares.
   */
  get pendingMax(): number {
    return Math.max(shareMin, pendingMax - this.pending);
  }

  /** Charges the time of a command outside the fast path, which shortens the turn. */
  spend(elapsedMs: number): void {
    this.taken += Math.floor((elapsedMs * 1000) / microsecondsPerCommand);
    if (elapsedMs >= 1) this.#slowMs += elapsedMs;
  }

  /** True if no connection may start a command before the next round. */
  get isOver(): boolean {
    return this.#slowMs >= slowMsMax;
  }

  countPending(user: LogUser): void {
    const pending = user.pendingOrdered + user.pendingReads;
    this.pending += pending - user.countedPending;
    user.countedPending = pending;
  }

  /** Queues a connection. It continues after those that already wait, and after new input from other sockets. */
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
    // Give each connection one turn. Those with more to do queue again.
    for (let left = this.#waiting.length; left > 0 && !this.isOver; left--) this.#waiting.shift()?.takeTurn();
    if (this.#waiting.length > 0) this.#schedule();
  }
}
