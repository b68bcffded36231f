/**
 * Schedules connections fairly. A connection that sends commands faster than they are executed gets a share of each
 * round, which is smaller if there are more such connections. So a client with a single command waits a few
 * milliseconds, and not for the whole pipelines of others. Requests over HTTP take the same turns. Users alternate, so
 * that many connections get no more turns than one.
 */
import type { Clock } from "@quipu/core";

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
  /** If the work goes on after the call, returns a promise. The round waits for it, so it must not depend on I/O. */
  takeTurn(): Promise<void> | undefined;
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
  /** Those that wait, by the name of their user. The first of the first user is next. */
  readonly #lanes = new Map<string | undefined, Set<TurnTaker>>();
  /** The user under which each waits. */
  readonly #waiting = new Map<TurnTaker, string | undefined>();
  #isScheduled = false;
  /** The time spent on slow commands since the last round. */
  #slowMs = 0;

  constructor(clock: Pick<Clock, "endOfTurn">) {
    this.#clock = clock;
  }

  /** The number of commands that a connection may start in its turn. */
  get commandsMax(): number {
    return Math.max(shareMin, Math.min(commandsMax / (this.#waiting.size + 1), commandsMax - this.taken));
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
    this.#slowMs += elapsedMs;
  }

  /** Charges the time of a request over HTTP. */
  spendOnRequest(elapsedMs: number): void {
    this.#slowMs += elapsedMs;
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

  /** Queues a connection. It continues after those of its user that already wait, and after new input from other sockets. */
  wait(taker: TurnTaker, user?: string): void {
    if (this.#waiting.has(taker)) return;
    this.#waiting.set(taker, user);
    this.#lanes.set(user, (this.#lanes.get(user) ?? new Set<TurnTaker>()).add(taker));
    if (!this.#isScheduled) this.#schedule();
  }

  /** Forgets a connection that waits, and with it the input that it holds. */
  leave(taker: TurnTaker): void {
    const user = this.#waiting.get(taker);
    const lane = this.#lanes.get(user);
    if (this.#waiting.delete(taker) && lane?.delete(taker) === true && lane.size === 0) this.#lanes.delete(user);
  }

  #schedule(): void {
    this.#isScheduled = true;
    this.#clock.endOfTurn(() => {
      this.taken = 0;
      this.#slowMs = 0;
      this.#round(this.#waiting.size);
    });
  }

  /** Gives `count` turns. Connections with more to do queue again. */
  #round(count: number): void {
    for (let left = count; left > 0 && !this.isOver; left--) {
      const work = this.#takeNext()?.takeTurn();
      if (work !== undefined) return void work.then(() => this.#round(left - 1));
    }
    this.#isScheduled = false;
    if (this.#waiting.size > 0) this.#schedule();
  }

  #takeNext(): TurnTaker | undefined {
    const [first] = this.#lanes;
    if (first === undefined) return undefined;
    const [user, lane] = first;
    const [taker] = lane;
    this.#lanes.delete(user);
    this.#lanes.set(user, lane);
    this.leave(taker as TurnTaker);
    return taker;
  }
}
