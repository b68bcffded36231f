/**
 * Runs a node's periodic background work, and keeps track of its failures. A pass that fails is repeated by the next
 * one, so nobody waits for its error. The monitor keeps that error, for `quipu status`, the metrics and the log.
 */
import { type Clock, QuipuError, type Random } from "@quipu/core";
import { Activity, type Stimulus } from "./activity.ts";

/** A controller that has been failing for this long needs an operator. Elections and restarts take less. */
const failingMsMax = 60_000;
/** A series of failures ends after this long without another one. Some work is retried only every few passes. */
const quietMs = 15_000;

/** The `restMs` of a controller that finds no work on a resting node. Its passes then only guard against a missed event. */
export const longRestMs = 10_000;

/** The part of a node that its controllers use. */
export interface ControllerContext {
  readonly clock: Pick<Clock, "setTimer">;
  /** Shortens each interval by up to half, so that nodes do not act at the same moment. */
  readonly random?: Random;
  /** Called with an error that is not a `QuipuError`. Without it, such an error ends the process. */
  readonly onFatal?: (error: unknown) => void;
  /** Absent where nobody asks for a status, as in tests. */
  readonly monitor?: ControllerMonitor | undefined;
}

export interface ControllerOptions {
  /** A few words for operators, also the label of its metrics. Controllers of the same kind share it. */
  readonly name: string;
  /** The time between the end of one pass and the start of the next, or a function that returns it each time. */
  readonly intervalMs: number | (() => number);
  /**
   * The interval while the node rests. Give it only if all work follows from events that alert the node's {@link Activity},
   * or from `wokenBy`: after such an event, the next pass comes at once. A watch over something outside the
   * process has none, unless it may be that late.
   */
  readonly restMs?: number | undefined;
  /** The work for clients during which the controller does not rest, or a function that returns it each time. */
  readonly wokenBy?: Stimulus | (() => Stimulus | undefined) | undefined;
  /** Runs one pass. It throws or rejects if it could not do its work. */
  readonly reconcile: () => Promise<void> | void;
}

/** Calls `reconcile` again and again, one pass at a time, until it is closed. */
export class Controller {
  readonly #context: ControllerContext;
  readonly #options: ControllerOptions;
  readonly #health: ControllerHealth | undefined;
  #isClosed = false;
  /** Undefined during a pass. */
  #cancelTimer: (() => void) | undefined;
  #running: Promise<void> = Promise.resolve();

  constructor(context: ControllerContext, options: ControllerOptions) {
    this.#context = context;
    this.#options = options;
    this.#health = context.monitor?.healthOf(options.name);
    this.#schedule();
  }

  /** True after {@link close}. A long pass checks it between its steps. */
  get isClosed(): boolean {
    return this.#isClosed;
  }

  /**
   * Runs a part of the work whose failure must not end the pass, such as the work for one shard. Resolves to its
   * result, or to undefined if it failed.
   */
  async attempt<T>(work: () => Promise<T> | T, shard?: number): Promise<T | undefined> {
    this.#health?.begin();
    try {
      return await work();
    } catch (error) {
      const { onFatal } = this.#context;
      if (error instanceof QuipuError) this.failed(error, shard);
      else if (onFatal === undefined) throw error;
      else onFatal(error);
      return undefined;
    } finally {
      this.#health?.end();
    }
  }

  /**
   * Counts an error of any kind that the caller has caught itself. `pauseMs` is the time until the caller tries again, if
   * that is longer than the interval.
   */
  failed(error: unknown, shard?: number, pauseMs: number = 0): void {
    // Closing a node makes the work in progress fail.
    if (this.#isClosed) return;
    const text = error instanceof Error ? error.message : String(error);
    this.#health?.failed(shard === undefined ? text : `shard ${shard}: ${text}`, pauseMs);
  }

  /** Reports a condition that clients feel already, so that it needs attention at once, and until `isCured`. */
  alarm(text: string, isCured?: () => boolean): void {
    this.#health?.failed(text, 0, true, isCured);
  }

  /** Starts the next pass without waiting for its time. Does nothing while a pass is in progress. */
  hasten(): void {
    if (this.#isClosed || this.#cancelTimer === undefined) return;
    this.#cancelTimer();
    this.#cancelTimer = this.#context.clock.setTimer(0, () => this.#run());
  }

  /** Starts no further pass. Resolves when the one in progress has ended. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelTimer?.();
    await this.#running;
  }

  #schedule(): void {
    if (this.#isClosed) return;
    const { clock, random, monitor } = this.#context;
    const { intervalMs: interval, restMs, wokenBy } = this.#options;
    const stimulus = typeof wokenBy === "function" ? wokenBy() : wokenBy;
    if (restMs !== undefined && monitor?.activity.restsFrom(stimulus) === true)
      return this.#rest(monitor.activity, restMs, stimulus);
    const intervalMs = typeof interval === "number" ? interval : interval();
    const half = Math.ceil(intervalMs / 2);
    const delayMs = random === undefined ? intervalMs : half + random.below(half);
    this.#cancelTimer = clock.setTimer(delayMs, () => this.#run(), "periodic");
  }

  #rest(activity: Activity, restMs: number, stimulus: Stimulus | undefined): void {
    const cancelTimer = this.#context.clock.setTimer(restMs, () => this.#run(), "periodic");
    const cancelWait = activity.untilWoken(() => this.hasten(), stimulus);
    this.#cancelTimer = (): void => {
      cancelTimer();
      cancelWait();
    };
  }

  #run(): void {
    this.#cancelTimer?.();
    this.#cancelTimer = undefined;
    this.#running = this.attempt(this.#options.reconcile).then(() => this.#schedule());
  }
}

export interface ControllerStatus {
  readonly name: string;
  /** The number of failures since the process started. */
  readonly failures: number;
  /** The message of the last failure, even if the controller works again. Null if it has never failed. */
  readonly lastError: string | null;
  /** The time from the first to the last failure of the current series. 0 if the controller works. */
  readonly failingMs: number;
  /** True if the series has lasted for a minute or more, or has a failure that does not pass by itself. */
  readonly needsAttention: boolean;
}

/** Called whenever `needsAttention` changes. */
export type ControllerListener = (status: ControllerStatus) => void;

/** What all controllers of one node share: their failures, and the knowledge whether the node rests. */
export class ControllerMonitor {
  readonly activity: Activity;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #listener: ControllerListener;
  readonly #byName = new Map<string, ControllerHealth>();

  constructor(clock: Pick<Clock, "monotonicMs">, listener: ControllerListener, activity: Activity = new Activity()) {
    this.activity = activity;
    this.#clock = clock;
    this.#listener = listener;
  }

  /** Every controller that has run on this node, in the order of their starts. */
  get status(): readonly ControllerStatus[] {
    return [...this.#byName.values()].map((health) => health.status());
  }

  healthOf(name: string): ControllerHealth {
    const health = this.#byName.get(name) ?? new ControllerHealth(name, this.#clock, this.#listener, this.activity);
    this.#byName.set(name, health);
    return health;
  }
}

/** The failures of the controllers with one name. */
export class ControllerHealth {
  readonly #name: string;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #listener: ControllerListener;
  readonly #activity: Activity;
  #failures = 0;
  #lastError: string | null = null;
  /** The monotonic times of the first and the last failure of the current series, and its end if no more follow. */
  #series: { readonly firstMs: number; readonly lastMs: number; readonly endMs: number } | undefined;
  #isCured: (() => boolean) | undefined;
  #inProgress = 0;
  #needsAttention = false;

  constructor(name: string, clock: Pick<Clock, "monotonicMs">, listener: ControllerListener, activity: Activity) {
    this.#name = name;
    this.#activity = activity;
    this.#clock = clock;
    this.#listener = listener;
  }

  begin(): void {
    this.#endSeriesIfQuiet();
    this.#inProgress += 1;
  }

  end(): void {
    this.#inProgress -= 1;
  }

  /** If `isUrgent`, the series needs attention at once. It ends early when `isCured` returns true. */
  failed(text: string, pauseMs: number, isUrgent: boolean = false, isCured?: () => boolean): void {
    this.#activity.alert();
    this.#endSeriesIfQuiet();
    this.#isCured = isCured;
    const nowMs = this.#clock.monotonicMs();
    this.#failures += 1;
    this.#lastError = text;
    const endMs = Math.max(this.#series?.endMs ?? 0, nowMs + pauseMs + quietMs);
    this.#series = { firstMs: this.#series?.firstMs ?? nowMs, lastMs: nowMs, endMs };
    if (this.#needsAttention || (!isUrgent && this.#failingMs < failingMsMax)) return;
    this.#needsAttention = true;
    this.#listener(this.status());
  }

  status(): ControllerStatus {
    this.#endSeriesIfQuiet();
    const failingMs = this.#failingMs;
    const needsAttention = this.#needsAttention;
    return { name: this.#name, failures: this.#failures, lastError: this.#lastError, failingMs, needsAttention };
  }

  get #failingMs(): number {
    return this.#series === undefined ? 0 : this.#series.lastMs - this.#series.firstMs;
  }

  /** Work in progress keeps the series open, because it may be waiting for a timeout that is longer than `quietMs`. */
  #endSeriesIfQuiet(): void {
    if (this.#series === undefined || this.#inProgress > 0) return;
    if (this.#clock.monotonicMs() < this.#series.endMs && this.#isCured?.() !== true) return;
    const wasReported = this.#needsAttention;
    this.#needsAttention = false;
    this.#series = undefined;
    if (wasReported) this.#listener(this.status());
  }
}
