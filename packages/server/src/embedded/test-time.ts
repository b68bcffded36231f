/**
 * The time of a node in memory (docs/design/interfaces.md#embedded-node). Log time stands still until a test moves it.
 * Pauses and timeouts run on real time, and also skip what the test skips.
 */
import { Serial, type Stage } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import type { Replica } from "@quipu/shard";
import { QuipuError } from "quipudb-client";

/** The longest wait for calls in progress, in turns of the event loop. An application may make calls without end. */
const settleTurnsMax = 100;
/** The year 3000. Later times are mistakes, such as microseconds. */
const timeMsMax = Date.UTC(3000, 0);

/** Converts a time to milliseconds since the Unix epoch. Throws INVALID_ARGUMENT if it is none, or before `earliestMs`. */
export function checkedTimeMs(time: Date | number | string, earliestMs: number): number {
  const timeMs = new Date(time).getTime();
  if (timeMs >= earliestMs && timeMs < timeMsMax) return timeMs;
  const range = `between ${new Date(earliestMs).toISOString()} and the year 3000`;
  throw new QuipuError(
    "INVALID_ARGUMENT",
    `the clock can only move forward, to a time ${range}, not to ${String(time)}`,
  );
}

export class TestTime extends NodeClock {
  #nowMs: number;
  #skippedMs = 0;
  /** Counts the requests for the end of a turn. Client and node make one whenever they have work. */
  #turnRequests = 0;
  readonly #moves = new Serial();
  readonly #timers = new Set<{ readonly atMs: number; readonly fire: () => void }>();
  isClosed = false;

  constructor(nowMs: number) {
    super();
    this.#nowMs = nowMs;
  }

  override wallMs(): number {
    return this.#nowMs;
  }

  override monotonicMs(): number {
    return super.monotonicMs() + this.#skippedMs;
  }

  override setTimer(delayMs: number, callback: () => void): () => void {
    const cancel = (): void => {
      stop();
      this.#timers.delete(timer);
    };
    const fire = (): void => {
      cancel();
      callback();
    };
    const timer = { atMs: this.monotonicMs() + delayMs, fire };
    const stop = super.setTimer(delayMs, fire);
    this.#timers.add(timer);
    return cancel;
  }

  override endOfTurn(callback: () => void, stage?: Stage): void {
    this.#turnRequests++;
    super.endOfTurn(callback, stage);
  }

  /**
   * Moves the time to `target()`, after all earlier moves and the calls that `prepare` makes. Resolves when `replica` has
   * ended all that is due.
   */
  move(replica: Replica, target: () => Date | number | string, prepare?: () => void): Promise<void> {
    return this.#moves.run(() => this.#move(replica, checkedTimeMs(target(), this.#nowMs), prepare));
  }

  async #move(replica: Replica, targetMs: number, prepare?: () => void): Promise<void> {
    const { machine } = replica;
    const skipMs = targetMs - this.#nowMs;
    await this.#settle(replica);
    prepare?.();
    await this.#settle(replica);
    // Stop wherever something ends, so that things end in the same order as on a server.
    while (machine.logTimeMs < targetMs || machine.nextDueMs <= targetMs) {
      this.#nowMs = Math.min(Math.max(machine.nextDueMs, this.#nowMs), targetMs);
      replica.moveTime();
      await this.#settle(replica);
    }
    // Each timer fires once. Repeating the periodic ones for a month would take minutes.
    this.#skippedMs += skipMs;
    await this.#fireDueTimers(replica);
    // They have scheduled the delivery of events.
    await this.#fireDueTimers(replica);
  }

  async #fireDueTimers(replica: Replica): Promise<void> {
    const due = [...this.#timers].filter(({ atMs }) => atMs <= this.monotonicMs());
    for (const timer of due.sort((left, right) => left.atMs - right.atMs)) {
      if (this.#timers.has(timer)) timer.fire();
      // Let a reply arrive before its timeout fires.
      await this.#settle(replica);
    }
  }

  /** Waits until the calls in progress are answered. */
  async #settle(replica: Replica): Promise<void> {
    for (let turn = 0, quiet = 0; quiet < 2 && turn < settleTurnsMax; turn++) {
      const before = this.#turnRequests;
      await new Promise<void>((resolve) => super.endOfTurn(resolve));
      if (this.isClosed) throw new QuipuError("CONNECTION_LOST", "the client is closed", { outcome: "definite" });
      await replica.flush();
      quiet = this.#turnRequests === before ? quiet + 1 : 0;
    }
  }
}
