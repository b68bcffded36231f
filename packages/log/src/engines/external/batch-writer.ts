/**
 * Turns the appends of one handle into batches for the {@link AppendQueue}, and finds out what became of each. While a
 * batch's outcome is unknown and its callers wait, the log has no other batch, so appends take effect in call order.
 *
 * A batch is written on the condition that the head is still the one this node saw. So it is written at most once,
 * however often it is sent. Once the head has moved, the outcome is certain: either the follower finds the batch's id
 * in the log, or the batch can never be written.
 */
import { type Clock, invariant, lsn, QuipuError, type Random } from "@quipu/core";
import type { Appended, BatchExchange } from "../../loglet.ts";
import type { AppendQueue, QueuedLog } from "./append-queue.ts";
import { type Batch, batchBytesMax, drawBatchId, encodeBatch, isSameId } from "./batch.ts";
import type { ExternalFailpoint } from "./failpoint.ts";
import type { Follower } from "./follower.ts";
import { LogRewound } from "./known-batch.ts";
import { isUnreachable } from "./pauses.ts";
import type { ExternalLog, LogAppend, LogHead } from "./service.ts";
import type { ExternalEngineSettings } from "./settings.ts";
import { smallBytesMax, type Throttle } from "./throttle.ts";
import { WriterRing } from "./writer-ring.ts";

/** Called before a node appends behind a batch of another one. The append waits for it, and fails if it rejects. */
export type BeforeTurn = () => Promise<void> | undefined;

export interface BatchWriterOptions {
  readonly log: ExternalLog;
  readonly name: string;
  readonly queue: AppendQueue;
  readonly follower: Follower;
  readonly describe: string;
  readonly checksumSeed: number;
  readonly valueBytesMax: number;
  readonly clock: Clock;
  readonly random: Random;
  readonly settings: ExternalEngineSettings;
  readonly throttle: Throttle | undefined;
  readonly exchange: BatchExchange;
  readonly beforeTurn: BeforeTurn | undefined;
  readonly onRefusal: (error: QuipuError) => void;
  readonly failpoint: ExternalFailpoint | undefined;
}

/** The maximum size of the appends that wait for a batch, as in a consensus group. */
const pendingBytesMax = 64 * 1024 * 1024;
/** The maximum length of one node's turn if several append. */
const turnMsMax = 100;

interface Pending {
  readonly records: readonly Uint8Array[];
  readonly bytes: number;
  readonly sinceMs: number;
  readonly resolve: (appended: Appended) => void;
  readonly reject: (error: QuipuError) => void;
}

/** A batch whose outcome is not known yet. */
interface Sent {
  readonly batch: Batch;
  readonly bytes: Uint8Array;
  readonly appends: readonly Pending[];
  /** The write is conditional on this head. */
  readonly at: LogHead;
  attempts: number;
  /** True if an attempt got no answer: the batch may be in the log, or may still be written. */
  maybeIn: boolean;
  /** True once the callers have their outcome, or the appends are pending again. */
  isDecided: boolean;
}

/** What follows a step: the next batch; a short pause, because another writer came first; or a growing one. */
type Result = "done" | "moved" | "unreachable";

export class BatchWriter implements QueuedLog {
  readonly #options: BatchWriterOptions;
  /** "waiting" is for anything but the answer to a batch: a head, a permission, the throttle, a pause. */
  #state: "ready" | "sending" | "waiting" = "ready";
  #pending: Pending[] = [];
  #pendingBytes = 0;
  #sent: Sent | undefined;
  /** A head at which this node may append once, although it has not written it. */
  #clearedAt: LogHead | undefined;
  /** The head may have moved beyond the newest one known here. */
  #mustReadHead = false;
  /** A batch number that another writer has certainly taken, so a newer head exists. */
  #lostNumber: number | undefined;
  /** The token of the head after this handle's last batch. */
  #ownToken: string | undefined;
  #closed: QuipuError | undefined;
  /** The number of steps that have found the service unreachable since it last answered an append. */
  #failures = 0;
  readonly #writer: number;
  readonly #ring: WriterRing;
  /** Ends the wait for this node's turn. */
  #wake: (() => void) | undefined;

  constructor(options: BatchWriterOptions) {
    this.#options = options;
    this.#writer = options.random.uint32();
    this.#ring = new WriterRing(this.#writer, options.clock);
  }

  get appendCount(): number {
    return this.#pending.length + (this.#sent?.appends.length ?? 0);
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    invariant(records.length > 0, "an append without records");
    if (this.#closed !== undefined) return Promise.reject(this.#closed);
    const { settings, valueBytesMax, clock } = this.#options;
    const bytes = batchBytesMax(records);
    if (bytes > valueBytesMax) {
      return Promise.reject(this.#error("VALUE_TOO_LARGE", `an append of ${bytes} bytes, at most ${valueBytesMax}`));
    }
    const waiting = this.appendCount;
    if (waiting >= settings.appendsMax || this.#pendingBytes + bytes > pendingBytesMax) {
      return Promise.reject(
        this.#error("OVERLOADED", `${waiting} appends are waiting, with ${this.#pendingBytes} bytes`),
      );
    }
    return new Promise((resolve, reject) => {
      this.#pending.push({ records, bytes, sinceMs: clock.monotonicMs(), resolve, reject });
      this.#pendingBytes += bytes;
      if (this.#state === "ready") this.#options.queue.add(this);
    });
  }

  /** The follower delivered `batch`. If it is the one in flight, its callers get their result. */
  delivered(batch: Batch): void {
    this.#ring.appended(batch.id[0]);
    this.#wake?.();
    const sent = this.#sent;
    if (sent === undefined || !isSameId(sent.batch.id, batch.id) || sent.isDecided) return;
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
    this.#refuse(this.#pending.splice(0), error);
  }

  takeBatch(): LogAppend | undefined {
    invariant(this.#state === "ready", `a log that is ${this.#state} was in the queue`);
    if (this.#closed !== undefined) return undefined;
    // A repetition has the same condition, so that at most one attempt succeeds.
    const sent = (this.#sent ??= this.#cutBatch());
    if (sent === undefined) return undefined;
    const { log, name, follower } = this.#options;
    this.#state = "sending";
    sent.attempts += 1;
    follower.isAppending = true;
    return { log, name, at: sent.at, batch: sent.bytes, tail: lsn(sent.batch.first + sent.batch.records.length) };
  }

  onAnswer(head: LogHead | undefined): void {
    this.#failures = 0;
    this.#conclude((sent) => (head === undefined ? this.#overtaken(sent) : this.#written(sent, head)));
  }

  onFailure(error: unknown): void {
    this.#conclude((sent) => this.#failed(sent, error));
  }

  /** Ends an attempt. `judge` returns undefined if its outcome is unknown. */
  #conclude(judge: (sent: Sent) => Result | undefined): void {
    const { follower } = this.#options;
    const sent = this.#sent;
    invariant(this.#state === "sending" && sent !== undefined, `an answer for a log that is ${this.#state}`);
    if (this.#closed !== undefined) return;
    try {
      const result = judge(sent);
      follower.isAppending = false;
      if (result === undefined) this.#waitFor(() => this.#findOut(sent));
      else this.#goOn(result);
    } catch (error) {
      follower.fail(error);
    }
  }

  /** Keeps the log out of the queue until `step` has ended. */
  #waitFor(step: () => Promise<Result>): undefined {
    this.#state = "waiting";
    step().then(
      (result) => this.#goOn(result),
      (error: unknown) => this.#options.follower.fail(error),
    );
  }

  #goOn(result: Result): void {
    const { random, queue } = this.#options;
    if (this.#sent?.isDecided === true) this.#sent = undefined;
    if (result === "moved") return this.#waitFor(() => this.#pause(random.below(this.#turnMs + 1)));
    if (result === "unreachable") return this.#waitFor(() => this.#backOff(++this.#failures));
    this.#state = "ready";
    if (this.appendCount > 0) queue.add(this);
  }

  /** Makes a batch of the waiting appends, or begins to wait for what is in its way. */
  #cutBatch(): Sent | undefined {
    if (this.#pending.length === 0) return undefined;
    const { throttle, valueBytesMax } = this.#options;
    const at = this.#clearedAt ?? this.#ownHead;
    this.#clearedAt = undefined;
    if (at === undefined) return this.#waitFor(() => this.#clearWay());
    const whole = this.#nextBatch(valueBytesMax);
    const { count, bytes } = (throttle?.waitMs(whole.bytes) ?? 0) > 0 ? this.#nextBatch(smallBytesMax) : whole;
    const throttledMs = throttle?.waitMs(bytes) ?? 0;
    if (throttledMs > 0) return this.#waitFor(() => this.#holdBack(throttledMs));
    throttle?.count(bytes);
    return this.#take(at, count);
  }

  /** The newest head, if this node has written it and need not wait for anything. That is the usual case. */
  get #ownHead(): LogHead | undefined {
    const { follower } = this.#options;
    const head = follower.heads.newest;
    const isOwn = head.token === this.#ownToken && !head.sealed && !this.#mustReadHead && follower.isAtHead;
    return isOwn && this.#ring.waitMs(this.#turnMs) <= 0 ? head : undefined;
  }

  /** Waits for this node's turn, reads up to the head, and asks for permission to append behind another node's batch. */
  async #clearWay(): Promise<Result> {
    const { follower, beforeTurn } = this.#options;
    await this.#awaitTurn();
    try {
      if (this.#mustReadHead || !follower.isAtHead) {
        await (this.#lostNumber === undefined ? follower.refresh() : follower.refreshBeyond(this.#lostNumber));
        this.#mustReadHead = false;
        this.#lostNumber = undefined;
      }
      // Another writer appended in the meantime, or the handle was closed.
      if (!follower.isAtHead || this.#closed !== undefined) return "moved";
      const at = follower.heads.newest;
      if (at.sealed) throw this.#error("LOG_SEALED", "the log is sealed");
      // The permission is for this head. A later one may be from after an eviction.
      if (at.token !== this.#ownToken) await beforeTurn?.();
      this.#clearedAt = at;
      return "done";
    } catch (error) {
      return this.#wroteNothing(error);
    }
  }

  /** Refuses the large appends that would wait too long for the throttle, and lets the others wait. */
  async #holdBack(waitMs: number): Promise<Result> {
    const { clock, settings } = this.#options;
    const oldestMs = clock.monotonicMs() + waitMs - settings.throttledMsMax;
    const isLate = ({ sinceMs, bytes }: Pending): boolean => sinceMs < oldestMs && bytes > smallBytesMax;
    const late = this.#pending.filter(isLate);
    this.#pending = this.#pending.filter((pending) => !isLate(pending));
    const text = "the datastore is nearly full, so writes are limited until a checkpoint frees space; retry later";
    this.#refuse(late, new QuipuError("OVERLOADED", text));
    // After a refusal, the first append may be a small one that need not wait.
    return late.length === 0 ? await this.#pause(waitMs) : "done";
  }

  /** Returns how many of the waiting appends a batch of `bytesMax` holds, at least one, and its size. */
  #nextBatch(bytesMax: number): { readonly count: number; readonly bytes: number } {
    const { settings } = this.#options;
    let count = 0;
    let records = 0;
    let bytes = batchBytesMax([]);
    for (const pending of this.#pending) {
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
    const appends = this.#pending.splice(0, count);
    const records = appends.flatMap((pending) => pending.records);
    for (const pending of appends) this.#pendingBytes -= pending.bytes;
    const batch: Batch = { id: drawBatchId(random, this.#writer), number: at.nextBatch, first: at.tail, records };
    const bytes = encodeBatch(batch, checksumSeed);
    return { batch, bytes, appends, at, attempts: 0, maybeIn: false, isDecided: false };
  }

  #written(sent: Sent, head: LogHead): Result {
    const { follower, exchange } = this.#options;
    this.#requireNoRival(sent);
    this.#ownToken = head.token;
    exchange.written.notify({ batch: sent.bytes, token: head.token });
    follower.appended(sent.batch, head);
    // The follower has skipped the batch before this answer came.
    if (!sent.isDecided) this.delivered(sent.batch);
    return "done";
  }

  /** The head was not the one that the batch names. */
  #overtaken(sent: Sent): Result | undefined {
    this.#mustReadHead = true;
    // An earlier attempt may have moved it.
    if (sent.maybeIn && this.#options.failpoint !== "moved-batch-resent-without-check") return undefined;
    this.#lostNumber = sent.at.nextBatch;
    return this.#putBack(sent);
  }

  #failed(sent: Sent, error: unknown): Result | undefined {
    if (!(error instanceof QuipuError)) throw error;
    const { follower, failpoint } = this.#options;
    if (error.outcome === "unknown") sent.maybeIn = true;
    if (failpoint === "unknown-taken-for-failure" && sent.maybeIn) return this.#putBack(sent);
    if (error.code === "LOG_CORRUPT") follower.fail(error);
    if (sent.maybeIn) return this.#isGivenUp(sent, error) ? "unreachable" : undefined;
    if (isUnreachable(error)) {
      this.#putBack(sent);
      return this.#wroteNothing(error);
    }
    this.#reject(sent, error);
    this.#reportRefusal(error);
    return "done";
  }

  /** Looks for a batch that may be in the log, or may still be written. If it stays undecided, it is sent again. */
  async #findOut(sent: Sent): Promise<Result> {
    const head = await this.#headAfter(sent);
    if (sent.isDecided || head === undefined) return "done";
    if (this.#options.follower.goneBelow > sent.at.nextBatch) {
      // This node cannot read the batch with this number, so its writer is unknown.
      this.#reject(sent, this.#error("LOG_APPEND_UNKNOWN", "the batch with its number is trimmed or damaged"));
      return "moved";
    }
    // No attempt succeeded, and none can succeed any more.
    if (head.token !== sent.at.token || head.sealed) return this.#putBack(sent);
    return await this.#backOff(sent.attempts);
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
    const { follower } = this.#options;
    for (let failures = 1; this.#closed === undefined && !sent.isDecided; failures++) {
      try {
        const head = await follower.refresh();
        this.#mustReadHead = false;
        return follower.isClosed ? undefined : head;
      } catch (error) {
        if (this.#isGivenUp(sent, error)) return undefined;
        await this.#backOff(failures);
      }
    }
    return undefined;
  }

  /** Returns the appends of a batch that is certainly not in the log to the front of the pending ones. */
  #putBack(sent: Sent): "moved" {
    if (sent.isDecided) return "moved";
    sent.isDecided = true;
    this.#pending = [...sent.appends, ...this.#pending];
    for (const pending of sent.appends) this.#pendingBytes += pending.bytes;
    return "moved";
  }

  /**
   * Handles a failure that wrote nothing. It refuses all waiting appends, but for an unreachable service only once one
   * is late. The others go with it, because a replica can give a definite error only if all its records are refused.
   */
  #wroteNothing(error: unknown): Result {
    if (!(error instanceof QuipuError)) throw error;
    if (isUnreachable(error)) {
      if (!this.#pending.some((pending) => this.#isLate(pending))) return "unreachable";
      this.#refuse(this.#pending.splice(0), new QuipuError("NOQUORUM", error.message, { cause: error }));
      this.#reportRefusal(error);
      return "unreachable";
    }
    this.#refuse(this.#pending.splice(0), error);
    return "done";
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

  /** Rejects appends that the caller has already removed from the pending ones. */
  #refuse(pendings: readonly Pending[], error: QuipuError): void {
    for (const { bytes, reject } of pendings) {
      this.#pendingBytes -= bytes;
      reject(error);
    }
  }

  async #pause(ms: number): Promise<"done"> {
    await this.#options.follower.pauses.pause(ms);
    return "done";
  }

  #backOff(failures: number): Promise<"done"> {
    return this.#pause(this.#options.follower.pauses.backOffMs(failures));
  }

  /** The length of a turn in the ring: time for an append, and for the next writer to learn of it. */
  get #turnMs(): number {
    return Math.min(Math.ceil(this.#options.queue.requestMs), turnMsMax);
  }

  /** If several nodes append, waits until the writers before this one have appended or missed their turn. */
  async #awaitTurn(): Promise<void> {
    const { clock } = this.#options;
    while (this.#closed === undefined) {
      const waitMs = this.#ring.waitMs(this.#turnMs);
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
