/**
 * The one queue in which appends wait for a datastore (docs/design/datastore.md#the-path-of-a-write). It has one request
 * in flight. In the `store` stage of a turn without one, each waiting log turns its appends into a batch, and all of
 * these leave in one request.
 *
 * All logs of a node share a queue if the service can append to several at once. Otherwise each log has its own.
 */
import { type Clock, invariant, QuipuError, TurnTask } from "@quipu/core";
import { isUnreachable } from "./pauses.ts";
import type { LogAppend, LogHead } from "./service.ts";
import type { ExternalEngineSettings } from "./settings.ts";

/** A request is full at this size, which takes a small part of its timeout. */
const requestBytesMax = 8 * 1024 * 1024;
/** The share of a request's duration for which the next one may wait. Below 4 ms that is less than a timer can wait. */
const lingerShare = 0.25;

/** A log that has appends to write. */
export interface QueuedLog {
  /** The number of its appends that are waiting or in flight. */
  readonly appendCount: number;
  /** Returns the batch to send now, and then gets one of the two answers. Without one, the log queues again when it can. */
  takeBatch(): LogAppend | undefined;
  /** `head` is undefined if the condition has failed. */
  onAnswer(head: LogHead | undefined): void;
  onFailure(error: unknown): void;
}

/** Sends one request. Resolves to the new heads, in the order of the appends. */
export type AppendAll = (appends: readonly LogAppend[]) => Promise<readonly (LogHead | undefined)[]>;

export class AppendQueue {
  /** The moving average of the duration of a request. */
  requestMs: number = 5;
  readonly #appendAll: AppendAll;
  readonly #clock: Clock;
  readonly #settings: ExternalEngineSettings;
  readonly #storing: TurnTask;
  /** In the order of their arrival, so that a full request starves no log. */
  readonly #waiting: Set<QueuedLog> = new Set();
  #state: "idle" | "lingering" | "sending" = "idle";
  /** The time until which the next request waits for the callers that the last one has answered. */
  #lingerUntilMs = -Infinity;

  constructor(appendAll: AppendAll, clock: Clock, settings: ExternalEngineSettings) {
    this.#appendAll = appendAll;
    this.#clock = clock;
    this.#settings = settings;
    this.#storing = new TurnTask(clock, "store", () => this.#store());
  }

  add(log: QueuedLog): void {
    this.#waiting.add(log);
    if (this.#state === "idle") this.#storing.request();
  }

  #store(): void {
    if (this.#state !== "idle") return;
    const nowMs = this.#clock.monotonicMs();
    if (nowMs < this.#lingerUntilMs) return this.#linger(this.#lingerUntilMs - nowMs);
    const logs: QueuedLog[] = [];
    const appends: LogAppend[] = [];
    let bytes = 0;
    for (const log of this.#waiting) {
      if (logs.length >= this.#settings.requestLogsMax || bytes >= requestBytesMax) break;
      this.#waiting.delete(log);
      const append = log.takeBatch();
      if (append === undefined) continue;
      logs.push(log);
      appends.push(append);
      bytes += append.batch.length;
    }
    if (logs.length === 0) return;
    this.#state = "sending";
    this.#appendAll(appends).then(
      (heads) => this.#answered(logs, heads, nowMs),
      (error: unknown) => this.#failed(logs, error),
    );
  }

  #linger(waitMs: number): void {
    this.#state = "lingering";
    this.#lingerUntilMs = -Infinity;
    this.#clock.setTimer(waitMs, () => this.#goOn());
  }

  #answered(logs: readonly QueuedLog[], heads: readonly (LogHead | undefined)[], sentMs: number): void {
    invariant(heads.length === logs.length, `${heads.length} answers to ${logs.length} appends`);
    const nowMs = this.#clock.monotonicMs();
    const tookMs = nowMs - sentMs;
    this.requestMs += (tookMs - this.requestMs) / 8;
    // Callers that send again at once would miss the next request, and so alternate with those that are waiting now.
    if (logs.some(({ appendCount }) => appendCount > 1)) {
      this.#lingerUntilMs =
        nowMs + Math.min(this.#settings.lingerMsMax, Math.floor(lingerShare * Math.min(tookMs, this.requestMs)));
    }
    for (const [at, log] of logs.entries()) log.onAnswer(heads[at]);
    this.#goOn();
  }

  #failed(logs: readonly QueuedLog[], error: unknown): void {
    const unsent = unsentAfter(error);
    for (const log of unsent === undefined ? [] : [...this.#waiting]) {
      this.#waiting.delete(log);
      if (log.takeBatch() !== undefined) log.onFailure(unsent);
    }
    for (const log of logs) log.onFailure(error);
    this.#goOn();
  }

  #goOn(): void {
    this.#state = "idle";
    if (this.#waiting.size > 0) this.#storing.request();
  }
}

/**
 * If `error` says that the service is unreachable, returns the error for the calls that waited behind the failed
 * request. They were not sent, and should not each wait for a timeout of their own.
 */
export function unsentAfter(error: unknown): QuipuError | undefined {
  if (!(error instanceof QuipuError) || !isUnreachable(error)) return undefined;
  return new QuipuError("NOQUORUM", error.message, { cause: error });
}
