/**
 * Writes ticks: if something is due to expire and no record is being appended, an empty record advances log time. If
 * more is due than one record can expire, the next tick follows at once.
 */
import type { Clock } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";

/**
 * The delay between the turns of nodes that share a log. The first node's tick nearly always arrives before the next
 * node would write one.
 */
const turnMs = 40;
const turns = 5;

/** A node that has just started leaves ticks to the others for this long, or until one of them has told it the time. */
const hearMs = 500;

/**
 * The delay before the next attempt if other records are in flight, or ticks are left to other nodes. A record that
 * arrives meanwhile may make the tick unnecessary.
 */
const notNowMs = 50;

/** The delay after a refused tick, so that a full disk is not tried again at once. */
export const refusedTickDelayMs = 1_000;

/** The longest wait for a tick. The wall clock may become trusted meanwhile, and make much expire at once. */
const waitMsMax = 5_000;

export interface TickerOptions {
  readonly clock: Clock;
  readonly machine: CounterMachine;
  /** Set if the node shares the log with other nodes. */
  readonly shared?: {
    /** The node's number, which decides its turn. */
    readonly turn: number;
    /** Returns true once the cluster's time has been observed. */
    readonly knowsTime: () => boolean;
  };
  /** Returns the timestamp that a record would get now. */
  readonly nowMs: () => number;
  /** Returns the time at which the next record is needed. */
  readonly dueMs: () => number;
  /**
   * Appends an empty record. Returns false if other records are in flight, which carry the time as well. If `claims` is
   * true, the record advances log time; otherwise it only reports this node's clock.
   */
  readonly tick: (claims: boolean) => boolean;
}

export class Ticker {
  readonly #options: Omit<TickerOptions, "shared">;
  #shared: TickerOptions["shared"];
  #timeoutMs = 0;
  #cancel: (() => void) | undefined;
  #dueMs = Number.POSITIVE_INFINITY;
  /** The delay with which the present timer was set. */
  #delayMs = 0;
  #isRunning = false;
  #startedMs = 0;

  constructor(options: TickerOptions) {
    this.#options = options;
    if (options.shared !== undefined) this.share(options.shared);
  }

  /** Called when other nodes begin to write to the log too. */
  share(shared: NonNullable<TickerOptions["shared"]>): void {
    this.#shared = shared;
    this.#timeoutMs = (shared.turn % turns) * turnMs;
  }

  start(): void {
    this.#isRunning = true;
    this.#startedMs = this.#options.clock.monotonicMs();
    this.schedule();
  }

  /**
   * Called when another node has started, whose clock may be wrong. One node tells it the time with a tick, before it
   * timestamps anything. If all nodes have just started, none knows the time, and each reports its own clock.
   */
  tickForNewcomer(): void {
    const { clock, machine, tick } = this.#options;
    const claims = !this.#leavesToOthers;
    const { logTimeMs } = machine;
    clock.setTimer(this.#timeoutMs, () => {
      if (this.#isRunning && machine.logTimeMs === logTimeMs) tick(claims);
    });
  }

  get #leavesToOthers(): boolean {
    const shared = this.#shared;
    return shared !== undefined && !shared.knowsTime() && this.#options.clock.monotonicMs() - this.#startedMs < hearMs;
  }

  stop(): void {
    this.#isRunning = false;
    this.#cancel?.();
  }

  /**
   * Call this after every change, because the next due time may be earlier. If it is later, the timer finds that out
   * when it fires, so that not every record pays for a new timer.
   */
  schedule(delayMinMs: number = 1): void {
    const { clock, machine, nowMs } = this.#options;
    const dueMs = this.#options.dueMs();
    // While a backlog lasts, a timer that waits for a turn or for other records would slow it down many times.
    const hurries = machine.hasMoreToEnd && delayMinMs < this.#delayMs;
    if ((dueMs >= this.#dueMs && !hurries) || !this.#isRunning) return;
    this.#cancel?.();
    this.#dueMs = dueMs;
    this.#delayMs = Math.min(Math.max(dueMs - nowMs(), delayMinMs), waitMsMax) + this.#turnDelayMs;
    this.#cancel = clock.setTimer(this.#delayMs, () => this.#fire());
  }

  get #turnDelayMs(): number {
    return this.#options.machine.hasMoreToEnd ? 0 : this.#timeoutMs;
  }

  #fire(): void {
    this.#cancel = undefined;
    this.#dueMs = Number.POSITIVE_INFINITY;
    const { dueMs, nowMs, tick } = this.#options;
    // Under load the next record comes long before our turn.
    if (dueMs() + this.#turnDelayMs > nowMs()) this.schedule();
    else if (this.#leavesToOthers || !tick(true)) this.schedule(notNowMs);
  }
}
