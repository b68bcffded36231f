/**
 * Writes the appends of one handle to an external log. At most one batch is in flight; appends that arrive meanwhile go
 * into the next batch. While a batch's outcome is unknown and its callers wait, nothing else is sent, so appends take
 * effect in call order.
 *
 * A batch is written on the condition that the head is still the one this node saw. So it is written at most once,
 * however often it is sent. Once the head has moved, the outcome is certain: either the follower finds the batch's id
 * in the log, or the batch can never be written.
 */
import { type Clock, invariant, lsn, QuipuError, type Random } from "@quipu/core";
import type { Appended, BatchExchange } from "../../loglet.ts";
import { type Batch, batchBytesMax, drawId, drawWord, encodeBatch } from "./batch.ts";
import type { ExternalFailpoint } from "./failpoint.ts";
import { type Follower, isUnreachable } from "./follower.ts";
import { LogRewound } from "./known-batch.ts";
import { backOffMs } from "./pauses.ts";
import type { ExternalLog, LogHead } from "./service.ts";
import type { ExternalEngineSettings } from "./settings.ts";
import { smallBytesMax, type Throttle } from "./throttle.ts";

export interface AppendsOptions {
  readonly log: ExternalLog;
  readonly follower: Follower;
  readonly describe: string;
  readonly checksumSeed: number;
  readonly valueBytesMax: number;
  readonly clock: Clock;
  readonly random: Random;
  readonly settings: ExternalEngineSettings;
  readonly throttle: Throttle | undefined;
  readonly exchange: BatchExchange;
  readonly onRefusal: (error: QuipuError) => void;
  readonly failpoint: ExternalFailpoint | undefined;
}

interface Pending {
  readonly records: readonly Uint8Array[];
  readonly bytes: number;
  readonly sinceMs: number;
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: QuipuError) => void;
}

/** The batch in flight. */
interface Sent {
  readonly batch: Batch;
  readonly bytes: Uint8Array;
  readonly appends: readonly Pending[];
  /** The write is conditional on this head. */
  readonly at: LogHead;
  /** True if an attempt got no answer: the batch may be in the log, or may still be written. */
  maybeIn: boolean;
  /** True once the callers have their outcome, or the appends are back in the queue. */
  isDecided: boolean;
}

/**
 * The result of a step: the batch is in the log; another writer's batch came first; the service is unreachable; the log
 * or the throttle refuses writes.
 */
type Result = "appended" | "moved" | "unreachable" | "refused";

export class Appends {
  readonly #options: AppendsOptions;
  #queue: Pending[] = [];
  #queuedBytes = 0;
  #sent: Sent | undefined;
  #isRunning = false;
  /** The head may have moved beyond the newest one known here. */
  #mustReadHead = false;
  /** A batch number that another writer has certainly taken, so a newer head exists. */
  #lostNumber: number | undefined;
  /** The token of the head after this handle's last batch. */
  #ownToken: string | undefined;
  #closed: QuipuError | undefined;
  /** Smoothed duration of an append; the length of a turn is derived from it. */
  #appendMs = 5;

  readonly #writer: string;
  readonly #turns: Turns;
  /** Ends the wait for this node's turn. */
  #wake: (() => void) | undefined;

  constructor(options: AppendsOptions) {
    this.#options = options;
    this.#writer = drawWord(options.random);
    this.#turns = new Turns(this.#writer, options.clock);
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    invariant(records.length > 0, "an append without records");
    if (this.#closed !== undefined) return Promise.reject(this.#closed);
    const { settings, valueBytesMax, clock } = this.#options;
    const bytes = batchBytesMax(records);
    if (bytes > valueBytesMax) {
      return Promise.reject(this.#error("VALUE_TOO_LARGE", `an append of ${bytes} bytes, at most ${valueBytesMax}`));
    }
    const waiting = this.#queue.length + (this.#sent?.appends.length ?? 0);
    if (waiting >= settings.appendsMax || this.#queuedBytes + bytes > settings.appendsBytesMax) {
      return Promise.reject(
        this.#error("OVERLOADED", `${waiting} appends are waiting, with ${this.#queuedBytes} bytes`),
      );
    }
    return new Promise((resolve, reject) => {
      this.#queue.push({ records, bytes, sinceMs: clock.monotonicMs(), resolve, reject });
      this.#queuedBytes += bytes;
      if (!this.#isRunning) void this.#run();
    });
  }

  /** The follower delivered `batch`. If it is the one in flight, its callers get their result. */
  delivered(batch: Batch): void {
    this.#turns.appended(batch.id);
    this.#wake?.();
    const sent = this.#sent;
    if (sent === undefined || sent.batch.id !== batch.id || sent.isDecided) return;
    sent.isDecided = true;
    let first = batch.first;
    for (const { records, resolve } of sent.appends) {
      resolve({ first: lsn(first), last: lsn(first + records.length - 1) });
      first += records.length;
    }
  }

  /** Rejects all waiting appends with `error`; the outcome is unknown for those that may be in the log. */
  close(error: QuipuError): void {
    if (this.#closed !== undefined) return;
    this.#closed = error;
    this.#wake?.();
    const sent = this.#sent;
    if (sent !== undefined) {
      this.#reject(sent, new QuipuError(error.code, error.message, { outcome: "unknown", cause: error.cause }));
    }
    this.#refuse(this.#queue.splice(0), error);
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    try {
      // Lets appends of the same event-loop turn share a batch.
      await Promise.resolve();
      let failures = 0;
      while (this.#closed === undefined && this.#queue.length > 0) {
        await this.#awaitTurn();
        const result = await this.#step();
        failures = result === "unreachable" ? failures + 1 : 0;
        await this.#pauseAfter(result, failures);
      }
    } catch (error) {
      this.#options.follower.fail(error);
    } finally {
      this.#isRunning = false;
    }
  }

  /** Refuses the large appends that would wait too long for the throttle, and lets the others wait. */
  async #holdBack(waitMs: number): Promise<"refused"> {
    const { clock, settings, follower } = this.#options;
    const oldestMs = clock.monotonicMs() + waitMs - settings.throttledMsMax;
    const isLate = ({ sinceMs, bytes }: Pending): boolean => sinceMs < oldestMs && bytes > smallBytesMax;
    const late = this.#queue.filter(isLate);
    this.#queue = this.#queue.filter((pending) => !isLate(pending));
    const text = "the datastore is nearly full, so writes are limited until a checkpoint frees space; retry later";
    this.#refuse(late, new QuipuError("OVERLOADED", text));
    // After a refusal, the first append may be a small one that need not wait.
    if (late.length === 0) await follower.pauses.pause(waitMs);
    return "refused";
  }

  /** Sends one batch and waits for its outcome. */
  async #step(): Promise<Result> {
    const { follower, throttle, valueBytesMax } = this.#options;
    if (this.#mustReadHead || !follower.isAtHead) {
      try {
        await (this.#lostNumber === undefined ? follower.refresh() : follower.refreshBeyond(this.#lostNumber));
        this.#mustReadHead = false;
        this.#lostNumber = undefined;
      } catch (error) {
        return this.#unreachable(error);
      }
      // Another writer appended in the meantime, or the handle was closed.
      if (!follower.isAtHead || this.#closed !== undefined) return "moved";
    }
    const at = follower.heads.newest;
    if (at.sealed) {
      this.#refuse(this.#queue.splice(0), this.#error("LOG_SEALED", "the log is sealed"));
      return "refused";
    }
    const permission = at.token === this.#ownToken ? undefined : this.#options.exchange.beforeTurn();
    if (permission !== undefined) {
      try {
        await permission;
      } catch (error) {
        return this.#unreachable(error);
      }
      if (this.#queue.length === 0) return "refused";
    }
    // No await may come between these steps, because all logs of the node share the throttle.
    const whole = this.#nextBatch(valueBytesMax);
    const { count, bytes } = (throttle?.waitMs(whole.bytes) ?? 0) > 0 ? this.#nextBatch(smallBytesMax) : whole;
    const throttledMs = throttle?.waitMs(bytes) ?? 0;
    if (throttledMs > 0) return await this.#holdBack(throttledMs);
    const sent = this.#take(at, count);
    throttle?.count(bytes);
    this.#sent = sent;
    try {
      return await this.#seeThrough(sent);
    } finally {
      this.#sent = undefined;
    }
  }

  /** Returns how many of the waiting appends a batch of `bytesMax` holds, at least one, and its size. */
  #nextBatch(bytesMax: number): { readonly count: number; readonly bytes: number } {
    const { settings } = this.#options;
    let count = 0;
    let records = 0;
    let bytes = batchBytesMax([]);
    for (const pending of this.#queue) {
      const more = pending.bytes - batchBytesMax([]);
      records += pending.records.length;
      if (count > 0 && (bytes + more > bytesMax || records > settings.batchRecordsMax)) break;
      count += 1;
      bytes += more;
    }
    return { count, bytes };
  }

  /** Makes a batch of the first `count` waiting appends. */
  #take(at: LogHead, count: number): Sent {
    const { random, checksumSeed } = this.#options;
    const appends = this.#queue.splice(0, count);
    const records = appends.flatMap((pending) => pending.records);
    for (const pending of appends) this.#queuedBytes -= pending.bytes;
    const batch: Batch = { id: drawId(random, this.#writer), number: at.nextBatch, first: at.tail, records };
    const encoded = encodeBatch(batch, checksumSeed);
    return { batch, bytes: encoded, appends, at, maybeIn: false, isDecided: false };
  }

  async #seeThrough(sent: Sent): Promise<Result> {
    const { random, settings, follower } = this.#options;
    for (let attempts = 1; this.#closed === undefined; attempts++) {
      const result = await this.#attempt(sent);
      if (result !== undefined) return result;
      // No answer: the batch may be in the log, or may still be written.
      const head = await this.#headAfter(sent);
      if (sent.isDecided || head === undefined) break;
      if (follower.goneBelow > sent.at.nextBatch) {
        // This node cannot read the batch with this number, so its writer is unknown.
        this.#reject(sent, this.#error("LOG_APPEND_UNKNOWN", "the batch with its number is trimmed or damaged"));
        return "moved";
      }
      // No attempt succeeded, and none can succeed any more.
      if (head.token !== sent.at.token || head.sealed) return this.#putBack(sent, "moved");
      // Retry on the same condition, so that at most one attempt succeeds.
      await follower.pauses.pause(backOffMs(attempts, settings.retryMs, settings.retryMsMax, random));
    }
    return sent.isDecided ? "appended" : "unreachable";
  }

  /** Sends the batch once. Returns undefined if the outcome is unknown. */
  async #attempt(sent: Sent): Promise<Result | undefined> {
    const { log, follower, failpoint } = this.#options;
    const tail = lsn(sent.batch.first + sent.batch.records.length);
    follower.isAppending = true;
    try {
      const head = await this.#timed(() => log.append(sent.at, sent.bytes, tail));
      if (this.#closed !== undefined) return "refused";
      if (head !== undefined) {
        this.#requireNoRival(sent);
        this.#ownToken = head.token;
        this.#options.exchange.onWritten(sent.bytes, head.token);
        follower.appended(sent.batch, head);
        // The follower has skipped the batch before this answer came.
        if (!sent.isDecided) this.delivered(sent.batch);
        return "appended";
      }
      this.#mustReadHead = true;
      // An earlier attempt may have moved the head.
      if (sent.maybeIn && failpoint !== "moved-batch-resent-without-check") return undefined;
      this.#lostNumber = sent.at.nextBatch;
      return this.#putBack(sent, "moved");
    } catch (error) {
      if (this.#closed !== undefined) return "refused";
      if (!(error instanceof QuipuError)) throw error;
      if (error.outcome === "unknown") sent.maybeIn = true;
      if (failpoint === "unknown-taken-for-failure" && sent.maybeIn) return this.#putBack(sent, "moved");
      if (error.code === "LOG_CORRUPT") follower.fail(error);
      if (sent.maybeIn) return this.#isGivenUp(sent, error) ? "unreachable" : undefined;
      if (isUnreachable(error)) {
        this.#putBack(sent, undefined);
        return this.#unreachable(error);
      }
      this.#reject(sent, error);
      this.#reportRefusal(error);
      return "refused";
    } finally {
      follower.isAppending = false;
    }
  }

  /** Throws if another batch was delivered with the number that the service has just given to `sent`. */
  #requireNoRival({ batch: { number }, isDecided }: Sent): void {
    const { follower, describe } = this.#options;
    if (isDecided || number >= follower.nextBatch || number < follower.goneBelow) return;
    throw new LogRewound(`${describe}: the service lost batch ${number} and accepted another one in its place`);
  }

  /**
   * Returns a head read after the last attempt, with every batch below it delivered. Returns undefined if the batch was
   * decided or given up first, or the handle is closed.
   */
  async #headAfter(sent: Sent): Promise<LogHead | undefined> {
    const { follower, random, settings } = this.#options;
    for (let failures = 1; this.#closed === undefined && !sent.isDecided; failures++) {
      try {
        const head = await follower.refresh();
        this.#mustReadHead = false;
        return follower.isClosed ? undefined : head;
      } catch (error) {
        if (this.#isGivenUp(sent, error)) return undefined;
        await follower.pauses.pause(backOffMs(failures, settings.retryMs, settings.retryMsMax, random));
      }
    }
    return undefined;
  }

  /** Returns the appends of a batch that is certainly not in the log to the front of the queue. */
  #putBack<Then>(sent: Sent, result: Then): Then {
    if (sent.isDecided || this.#closed !== undefined) return result;
    sent.isDecided = true;
    this.#queue = [...sent.appends, ...this.#queue];
    for (const pending of sent.appends) this.#queuedBytes += pending.bytes;
    return result;
  }

  /**
   * Handles a failure that wrote nothing. If the service is unreachable, refuses the appends that waited too long, with
   * a definite error. Any other error refuses all waiting appends.
   */
  #unreachable(error: unknown): "unreachable" | "refused" {
    if (!(error instanceof QuipuError)) throw error;
    if (isUnreachable(error)) {
      const late = this.#queue.filter((pending) => this.#isLate(pending));
      this.#queue = this.#queue.slice(late.length);
      this.#refuse(late, new QuipuError("NOQUORUM", error.message, { cause: error }));
      if (late.length > 0) this.#reportRefusal(error);
      return "unreachable";
    }
    this.#refuse(this.#queue.splice(0), error);
    return "refused";
  }

  /** Returns true once the callers have waited too long; they are told that the batch may be in the log. */
  #isGivenUp(sent: Sent, error: unknown): boolean {
    if (!sent.appends.some((pending) => this.#isLate(pending))) return false;
    const why = error instanceof Error ? error.message : String(error);
    this.#reject(sent, this.#error("LOG_APPEND_UNKNOWN", `the append may still appear in the log: ${why}`, error));
    if (error instanceof QuipuError) this.#reportRefusal(error);
    // Nothing more is sent until the service has returned a head again.
    this.#mustReadHead = true;
    return true;
  }

  /** If reads fail too, the follower reports an outage instead. */
  #reportRefusal(error: QuipuError): void {
    const { follower, onRefusal } = this.#options;
    if (!follower.isClosed && follower.problem === undefined) onRefusal(error);
  }

  #isLate({ sinceMs }: Pending): boolean {
    return this.#options.clock.monotonicMs() - sinceMs >= this.#options.settings.deadlineMs;
  }

  #reject(sent: Sent, error: QuipuError): void {
    if (sent.isDecided) return;
    sent.isDecided = true;
    for (const { reject } of sent.appends) reject(error);
  }

  /** Rejects appends that the caller has already removed from the queue. */
  #refuse(pendings: readonly Pending[], error: QuipuError): void {
    for (const { bytes, reject } of pendings) {
      this.#queuedBytes -= bytes;
      reject(error);
    }
  }

  async #timed<Result>(action: () => Promise<Result>): Promise<Result> {
    const { clock } = this.#options;
    const sinceMs = clock.monotonicMs();
    const result = await action();
    this.#appendMs += (clock.monotonicMs() - sinceMs - this.#appendMs) / 8;
    return result;
  }

  async #pauseAfter(result: Result, failures: number): Promise<void> {
    const { follower, random, settings } = this.#options;
    if (result === "unreachable") {
      await follower.pauses.pause(backOffMs(failures, settings.retryMs, settings.retryMsMax, random));
    } else if (result === "moved") {
      await follower.pauses.pause(random.below(this.#turnMs + 1));
    }
  }

  /** The length of a turn: time for an append, and for the next writer to learn of it. */
  get #turnMs(): number {
    const { settings } = this.#options;
    return Math.min(Math.ceil(this.#appendMs * settings.turnFactor), settings.turnMsMax);
  }

  /** If several nodes append, waits until the writers before this one have appended or missed their turn. */
  async #awaitTurn(): Promise<void> {
    const { clock } = this.#options;
    while (this.#closed === undefined) {
      const waitMs = this.#turns.waitMs(this.#turnMs);
      if (waitMs <= 0) return;
      await new Promise<void>((resolve) => {
        const cancel = clock.setTimer(waitMs, resolve);
        this.#wake = (): void => {
          cancel();
          resolve();
        };
      });
      this.#wake = undefined;
    }
  }

  #error(
    code: "VALUE_TOO_LARGE" | "OVERLOADED" | "LOG_SEALED" | "LOG_APPEND_UNKNOWN",
    what: string,
    cause?: unknown,
  ): QuipuError {
    return new QuipuError(code, `${this.#options.describe}: ${what}`, { cause });
  }
}

/** The length of the prefix of a batch id that identifies its writer. */
const writerCharacters = 8;
/** A writer that missed this many turns is no longer waited for. */
const turnsMissedMax = 6;

/**
 * Lets several nodes take turns in appending to one log, where only one append can come next. Every batch names its
 * writer. Recent writers form a ring, and after each batch the next writer in the ring has its turn. This only affects
 * speed: a node may append out of turn, because the previous writer has nothing to append or has not seen the newest
 * batch; at worst it loses a race.
 */
export class Turns {
  readonly #self: string;
  readonly #clock: Pick<Clock, "monotonicMs">;
  /** The time at which the last batch of each other writer was seen. */
  readonly #others: Map<string, number> = new Map();
  #last: string | undefined;
  #lastMs: number;

  /** `self`: eight hexadecimal digits that begin the ids of this node's batches. */
  constructor(self: string, clock: Pick<Clock, "monotonicMs">) {
    this.#self = self;
    this.#clock = clock;
    this.#lastMs = clock.monotonicMs();
  }

  /** Records that the batch with this id is the newest known in the log. */
  appended(id: string): void {
    this.#last = id.slice(0, writerCharacters);
    this.#lastMs = this.#clock.monotonicMs();
    if (this.#last !== this.#self) this.#others.set(this.#last, this.#lastMs);
  }

  /**
   * Returns the milliseconds to wait if a turn takes `turnMs`: 0 if it is this node's turn, or no other node is
   * appending.
   */
  waitMs(turnMs: number): number {
    const nowMs = this.#clock.monotonicMs();
    for (const [writer, seenMs] of this.#others) {
      if (nowMs - seenMs > turnMs * turnsMissedMax * (this.#others.size + 1)) this.#others.delete(writer);
    }
    if (this.#others.size === 0 || this.#last === undefined) return 0;
    const ring = [...new Set([...this.#others.keys(), this.#self, this.#last])].sort();
    const turns = (ring.indexOf(this.#self) - ring.indexOf(this.#last) - 1 + ring.length) % ring.length;
    return Math.max(0, turns * turnMs - (nowMs - this.#lastMs));
  }
}
