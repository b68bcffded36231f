/**
 * Ticks: if something falls due and nothing is appended, an empty record carries the time. What one record
 * could not take of a storm is due still, so that the next tick follows it at once.
 */
import type { Clock } from "@quipu/core";
import type { CounterMachine } from "@quipu/state";

/** Nodes that share a log take turns: the first one's tick is nearly always there before the next would write. */
const turnMs = 40;
const turns = 5;

/** A node that has just started leaves ticks to others for so long: until one of them has told it what time it is. */
const hearMs = 500;

/** Wait where other records are in progress, or ticks are left to others; what is delivered meanwhile may make it needless. */
const notNowMs = 50;

/** A full disk is not asked again at once. */
export const refusedTickDelayMs = 1_000;

/** Long waits are cut: a clock may be believed meanwhile, and much be due at once. */
const waitMsMax = 5_000;

export interface TickerOptions {
  readonly clock: Clock;
  readonly machine: CounterMachine;
  /** Of a node that shares the log with others. */
  readonly shared?: {
    /** Its number, by which they take turns. */
    readonly turn: number;
    /** The time of the cluster has been seen. */
    readonly knowsTime: () => boolean;
  };
  /** Log time as a record would be stamped now. */
  readonly nowMs: () => number;
  /**
   * Appends an empty record; false where other records are in progress, which carry the time as well. `claims`: log time goes on with it; else
   * it only tells what this node's clock shows.
   */
  readonly tick: (claims: boolean) => boolean;
}

export class Ticker {
  readonly #options: Omit<TickerOptions, "shared">;
  #shared: TickerOptions["shared"];
  #timeoutMs = 0;
  #cancel: (() => void) | undefined;
  #dueMs = Number.POSITIVE_INFINITY;
  #isRunning = false;
  #startedMs = 0;

  constructor(options: TickerOptions) {
    this.#options = options;
    if (options.shared !== undefined) this.share(options.shared);
  }

  /** From now on, other nodes write to the log too. */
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
   * Another node has started, whose clock may be wrong: somebody says what time it is before it stamps anything. Where all have just
   * started nobody knows, and each says what its clock shows.
   */
  tellNewcomer(): void {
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

  /** After every change: what is due next may be earlier. Where it is later, the timer finds that out, and not every record pays. */
  schedule(delayMinMs: number = 1): void {
    const { clock, machine, nowMs } = this.#options;
    const dueMs = machine.nextDueMs;
    if (dueMs >= this.#dueMs || !this.#isRunning) return;
    this.#cancel?.();
    this.#dueMs = dueMs;
    const delayMs = Math.min(Math.max(dueMs - nowMs(), delayMinMs), waitMsMax) + this.#timeoutMs;
    this.#cancel = clock.setTimer(delayMs, () => this.#fire());
  }

  #fire(): void {
    this.#cancel = undefined;
    this.#dueMs = Number.POSITIVE_INFINITY;
    const { machine, nowMs, tick } = this.#options;
    // Under load the next record comes long before our turn.
    if (machine.nextDueMs + this.#timeoutMs > nowMs()) this.schedule();
    else if (this.#leavesToOthers || !tick(true)) this.schedule(notNowMs);
  }
}
