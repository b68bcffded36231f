/**
 * Sends the batches of one session, several in flight, and repeats each until it is answered (RIFL).
 *
 * A batch keeps its session and number in every repetition, on any endpoint, so the cluster applies it once. If an
 * attempt ends without an answer, the batch is `inDoubt`: from then on it is never moved to another session, and its
 * outcome is never reported as definite.
 *
 * Order: a link gets batch n + 1 only after batch n, or after n was answered. So whichever link first brings each batch
 * into the cluster's log, the first occurrences are in the order of the numbers; later ones are recognized as
 * repetitions.
 */
import { Buffer } from "node:buffer";
import { type ErrorCode, formatAddress, invariant, QuipuError } from "@quipu/core";
import { appendCommand, type ReplyError, type ReplyValue, RespWriter } from "@quipu/protocol/resp";
import { Backoff } from "./backoff.ts";
import { Attempt, type AttemptOwner, Batch, BatchQueue, type Form, type KeyTimes, type Lane } from "./batch.ts";
import type { Connection } from "./connection.ts";
import { type Ending, endingError, type Limit, patienceMs, patiently, watchLimit } from "./deadline.ts";
import type { Link } from "./link.ts";
import { isTransaction, type Operation } from "./operations.ts";
import {
  aloneInFlightMax,
  batchesInFlightMax,
  bytesOpenMax,
  operationOverheadBytes,
  operationsPerBatchMax,
  requestWordsMax,
} from "./limits.ts";
import type { ResolvedOptions } from "./options.ts";
import type { AttemptResult, Pool } from "./pool.ts";
import { isTemporary, replyErrorCode, replyQuipuError, shardErrorCode } from "./reply-errors.ts";
import { Route } from "./route.ts";
import { type Session, SessionSource } from "./session.ts";
import { SharingLimit } from "./sharing.ts";
import type { Reject, Sending } from "./transport.ts";

/**
 * Operations that collect in a batch while it cannot be sent share its deadline; their own deadlines differ by at most
 * this share of the timeout.
 */
const deadlineSpread = 1 / 16;

/** With this many batches in flight, the server has enough to do, and the next one waits for the end of the turn. */
const earlyInFlightMax = 4;

/** A server remembers an idempotency key for at least ten minutes. The rest allows for clocks that differ. */
const keyKnownMs = 360_000;

/** Node.js timers have a resolution of one millisecond. */
const timerStepMs = 1;

export class Dispatcher implements AttemptOwner, Lane {
  readonly route: Route;
  readonly #options: ResolvedOptions;
  readonly #pool: Pool;
  readonly #open: OpenOperations;
  readonly #onAbandon: (batch: Batch) => void;
  readonly #queue = new BatchQueue();
  readonly #sessions: SessionSource;
  readonly #backoff: Backoff;
  readonly #sharingLimit = new SharingLimit();
  readonly #out = new RespWriter(3, (bytes) => Buffer.allocUnsafe(bytes));
  /** The last refusal of a batch or a session, until a batch is answered or the connection is lost. */
  #lastRefusal: QuipuError | undefined = undefined;
  /**
   * Batches whose latest attempt is unanswered, in the order of sending; all on the link of the route. At most
   * batchesInFlightMax.
   */
  readonly #inFlight = new InFlight();
  /** Batches that are not settled, by sequence. */
  readonly #unsettled = new Set<Batch>();
  /** Those of them whose deadline has not come, by sequence. */
  readonly #timed = new Set<Batch>();
  /** Number of unsettled batches that have a number. While there are any, reads are sent in order after them. */
  #numbered = 0;
  #flushScheduled = false;
  /** Set while sending is paused because all endpoints refuse. */
  #cancelPause: (() => void) | undefined = undefined;
  /** True if the next retries follow a pause. The pause limits them, so they do not use the retry budget. */
  #rested = false;
  /**
   * True if the current link refused a batch and another link is worth trying. The batches in flight then move there
   * too.
   */
  #moveDue = false;
  #cancelDeadline: (() => void) | undefined = undefined;
  #cancelOverdue: (() => void) | undefined = undefined;
  /** False once a new idempotency key was refused because of this machine's date. */
  #trustsDate = true;
  #closed = false;

  /** `onAbandon` is called with each batch that is about to end because its callers have left. */
  constructor(options: ResolvedOptions, pool: Pool, open: OpenOperations, onAbandon: (batch: Batch) => void) {
    this.#onAbandon = onAbandon;
    this.#options = options;
    this.#pool = pool;
    this.#open = open;
    this.route = new Route(pool);
    this.#backoff = new Backoff(options);
    this.#sessions = new SessionSource(options.sessionTtlMs, options.ports.clock);
  }

  /** The writer for the words of the batch that {@link batchFor} has returned last. */
  get words(): RespWriter {
    return this.#queue.words;
  }

  /**
   * Returns the batch to which the caller must add its operation, which stays behind those in `earlier`. Calls `reject`
   * and returns undefined if the operation is refused. Only sharers of the same `group` share a batch.
   */
  batchFor(
    operation: Operation,
    words: number,
    bodyBytes: number,
    sending: Sending,
    group: number,
    earlier: readonly Batch[],
    isPatient: boolean,
    reject: Reject,
  ): Batch | undefined {
    if (this.#closed) {
      reject(new QuipuError("CONNECTION_LOST", "the client is closed", { outcome: "definite" }));
      return undefined;
    }
    if (words > requestWordsMax) {
      reject(
        new QuipuError("INVALID_ARGUMENT", `a call can have at most ${requestWordsMax} words; send fewer keys at once`),
      );
      return undefined;
    }
    const bytes = bodyBytes + operationOverheadBytes;
    const refusal = this.#open.admit(bytes, isPatient);
    if (refusal !== undefined) {
      reject(new QuipuError("OVERLOADED", refusal));
      return undefined;
    }
    if (this.#queue.openWeight >= operationsPerBatchMax && this.#inFlight.size < earlyInFlightMax) this.#flushEarly();
    if (!this.#flushScheduled) this.wake();
    const isAlone = (sending !== "session" && operation.isPipelined !== true) || isTransaction(operation);
    this.#queue.select(this, earlier, sending === "sharer" ? group : undefined);
    const batch =
      sending === "sharer"
        ? this.#queue.openForSharer(this.#sharingLimit.value, this.#newBatch)
        : this.#queue.openFor(operation, words, bodyBytes, isAlone, this.#newBatch);
    batch.sending = sending;
    for (const each of earlier) batch.follow(each);
    batch.bytes += bytes;
    return batch;
  }

  /**
   * Starts a timer for a call of `batch` if it has a time-out or a signal. Other calls share the deadline of the batch,
   * because a timer and its closures cost as much as the rest of a call. The calls of a pipeline come from one turn, so
   * those with the same time-out share a timer.
   */
  watch(batch: Batch, reject: Reject, limit: Limit): void {
    const { timeoutMs, signal, isPatient } = limit;
    if (timeoutMs === undefined && signal === undefined) return;
    if (batch.isPipeline && signal === undefined && timeoutMs !== undefined && timeoutMs < Infinity) {
      if (batch.sharedTimeoutMs === undefined) this.#startSharedTimer(batch, timeoutMs);
      if (batch.sharedTimeoutMs === timeoutMs) return;
    }
    const usualMs = Math.max(this.#options.requestTimeoutMs || Infinity, isPatient === true ? patienceMs : 0);
    this.#startTimer(batch, reject, limit, timeoutMs ?? usualMs);
  }

  #startSharedTimer(batch: Batch, timeoutMs: number): void {
    const end = (): void => {
      const ending: Ending = { type: "timeout", timeoutMs };
      const notices = [...batch.parts].flatMap((part) =>
        part.callsTimedBy(timeoutMs).map(({ reject, limit }) => this.#reachLimit(part, reject, limit, ending)),
      );
      for (const tell of notices) tell();
    };
    batch.setSharedTimer(timeoutMs, this.#options.ports.clock.setTimer(timeoutMs, end));
  }

  /** `passedMs` is the part of `timeoutMs` that is over. */
  #startTimer(batch: Batch, reject: Reject, limit: Limit, timeoutMs: number, passedMs: number = 0): void {
    const stop = watchLimit(this.#options.ports.clock, timeoutMs - passedMs, limit.signal, (ending) => {
      const part = batch.partOf(reject);
      invariant(part !== undefined, "the timer of a call has outlived its batch");
      this.#reachLimit(part, reject, limit, ending.type === "timeout" ? { ...ending, timeoutMs } : ending)();
    });
    batch.setTimer(reject, stop);
  }

  /**
   * Returns the function that tells the caller. A caller may make its next call at once, which can send or divide the
   * batch, so call it only when all calls that are due have left.
   */
  #reachLimit(batch: Batch, reject: Reject, limit: Limit | undefined, ending: Ending): () => void {
    const onDoubt = limit?.onDoubt;
    if (onDoubt === undefined || !batch.isUnknown) return this.#giveUp(batch, reject, ending);
    batch.persist(reject);
    this.#startTimer(batch, reject, patiently, Math.max(this.#options.requestTimeoutMs || Infinity, patienceMs));
    const error = endingError(ending, "unknown", this.trouble(batch));
    return () => onDoubt(error);
  }

  /** Called when a link was lost and its attempts have been notified. Another link may be available. */
  linkLost(): void {
    if (this.route.isCut) this.#lastRefusal = undefined;
    this.wake();
  }

  /** Returns what keeps `batch` from being answered at this moment. By default, that is the oldest one. */
  trouble(batch: Batch | undefined = this.#unsettled.values().next().value): QuipuError | undefined {
    if (batch === undefined) return undefined;
    const { links } = this.#pool;
    const own = batch.lastRefusal;
    const isRefused = own !== undefined && own.code !== "CONNECTION_LOST";
    if (links.every(({ connection }) => connection === undefined)) {
      const losses = links.flatMap(({ lastLoss }) => lastLoss ?? []);
      if (losses.length <= 1) return losses[0] ?? own;
      return new QuipuError("CONNECTION_LOST", losses.map(({ message }) => message).join("; "), { cause: losses[0] });
    }
    if (isRefused) return own;
    if (batch.pending === 0 && this.#lastRefusal !== undefined) return this.#lastRefusal;
    const link = batch.pending > 0 ? batch.attempt?.link : this.route.link;
    if (link?.connection === undefined) return own ?? link?.lastLoss;
    const what = batch.pending > 0 ? "has not answered" : "has not answered earlier requests";
    const before = own === undefined ? "" : `; an earlier attempt of this call failed: ${own.message}`;
    return new QuipuError("CONNECTION_LOST", `${formatAddress(link.endpoint)} is connected, but ${what}${before}`);
  }

  /** Fails all open operations and refuses new ones. */
  close(): void {
    this.#closed = true;
    this.#cancelPause?.();
    this.#cancelDeadline?.();
    this.#cancelOverdue?.();
    for (const batch of this.#unsettled)
      for (const part of batch.parts) this.#fail(part, "CONNECTION_LOST", "the client was closed");
  }

  /** Asks for the time of the cluster again, with the next batch. */
  doubtClock(): void {
    this.#sessions.renew();
  }

  /** Resolves when the first session is open; rejects if the server does not support sessions. */
  whenUsable(): Promise<void> {
    return this.#sessions.whenFirst();
  }

  answered(attempt: Attempt, replies: readonly ReplyValue[]): void {
    const { batch } = attempt;
    this.#ended(attempt, "succeeded");
    this.#inFlight.delete(batch);
    this.#backoff.reset();
    this.#lastRefusal = undefined;
    this.route.succeeded();
    if (!batch.isOver && batch.sharers !== undefined) {
      if (batch.isRefusedBy(replies[0])) this.#stopSharing(batch);
      else this.#sharingLimit.succeeded(batch.operations);
    }
    if (!batch.isOver) {
      this.#forget(batch);
      batch.settle(replies);
    }
    if (this.#queue.length > 0) this.wake();
  }

  refused(attempt: Attempt, error: ReplyError): void {
    const { batch } = attempt;
    // A recovery ends a session on one shard. The others apply their part of a batch, and no repetition completes it.
    const isHalfApplied = shardErrorCode(error) === "SESSION_EXPIRED";
    const code = isHalfApplied ? "SESSION_EXPIRED" : replyErrorCode(error);
    // This attempt changed nothing. Only another answer can show whether an earlier attempt was applied, or still will
    // be.
    const isUndecided = batch.inDoubt || batch.pending > 1;
    const isPassing = isTemporary(code) || (code === "ABORTED" && (isUndecided || batch.waitsForKeys));
    this.#ended(attempt, isPassing ? "refused" : "succeeded");
    if (this.#queue.length > 0) this.wake();
    if (batch.isOver) return;
    // The server has served the other commands, so a long pause would hold up calls that it would serve too.
    if (batch.isPipeline && batch.callers < batch.operations) this.#backoff.reset();
    batch.lastRefusal = replyQuipuError(error);
    this.#lastRefusal = isPassing ? batch.lastRefusal : undefined;
    if (code === "INDOUBT" || isHalfApplied) batch.inDoubt = true;
    if (this.#isInProgress(batch)) return;
    if (batch.sharers !== undefined && code !== "SESSION_EXPIRED") {
      // The cause may concern only some of the transactions, such as a shard without a majority.
      if (batch.inDoubt || batch.pending > 0) this.#sharingLimit.failed();
      else this.#stopSharing(batch);
    }
    // Usually only a few of its keys are reserved, and the other calls must not fail for them.
    if (code === "ABORTED" && !isUndecided && batch.sending === "session" && batch.operations > 1) {
      this.#divide(batch);
      return;
    }
    if (isPassing) {
      if (!batch.isOver) this.#queue.putBack(batch);
      if (!this.route.refused(attempt.link, this.#options.ports.clock.monotonicMs())) this.#pause();
      else {
        this.#moveDue = true;
        this.wake();
      }
      return;
    }
    // An earlier attempt may still return the actual result.
    if (batch.pending > 0 || batch.isOver) return;
    const { form } = batch;
    // A key is too old at its first attempt if this machine's date is behind, or if it was suspended.
    const isKeyTooOld = code === "IDEMPOTENCY_EXPIRED" && form?.type === "once";
    const needsTime = isKeyTooOld && (!batch.inDoubt || form.atMs < form.clusterAtMs);
    const isSessionOver = code === "SESSION_EXPIRED" && form?.type === "numbered";
    if (needsTime) {
      batch.refusedTimes = form;
      this.#sessions.renew();
    } else if (isSessionOver) this.#sessions.expired(form.session);
    // If every attempt was refused, the batch was never applied and may be sent in another session.
    if (needsTime || (isSessionOver && !batch.inDoubt)) {
      this.#closeNumber(batch);
      this.#queue.putBack(batch);
      this.wake();
      return;
    }
    if (batch.isShared && code !== "SESSION_EXPIRED") {
      // It cannot be divided, so nobody knows which of its transactions the refusal concerns.
      const message = "the transaction was batched with others; the batch got no reply, and its retry was rejected";
      this.#fail(batch, "INDOUBT", message, batch.lastRefusal);
    } else {
      this.#forget(batch);
      const { message, refusal, cause } = batch.lastRefusal;
      batch.fail(code, message, { refusal, cause });
    }
  }

  lost(attempt: Attempt, cause: QuipuError | undefined): void {
    const { batch } = attempt;
    this.#ended(attempt, "lost");
    batch.inDoubt = true;
    batch.lastRefusal = cause ?? batch.lastRefusal;
    if (!batch.isOver && !this.#isInProgress(batch)) this.#queue.putBack(batch);
  }

  /** Called when a batch of sharers was refused, and no attempt can be applied any more. Sends each of them alone. */
  #stopSharing(batch: Batch): void {
    this.#sharingLimit.failed();
    if (batch.isShared) this.#divide(batch);
  }

  #divide(batch: Batch): void {
    this.#closeNumber(batch);
    batch.divide();
    for (const part of batch.parts) this.#queue.putBack(part);
    this.wake();
  }

  #ended(attempt: Attempt, result: AttemptResult): void {
    const { batch, link, sentAtMs } = attempt;
    batch.pending--;
    if (batch.attempt === attempt) this.#inFlight.delete(batch);
    // A late answer from an endpoint that was no longer waited for must not raise the usual latency.
    this.#pool.finished(link, sentAtMs, result, !batch.isOver);
  }

  /** True if a later attempt is in flight or queued. */
  #isInProgress(batch: Batch): boolean {
    return batch.phase.type === "queued" || this.#inFlight.has(batch);
  }

  readonly #newBatch = (): Batch => {
    const { requestTimeoutMs, ports } = this.#options;
    const deadlineMs = requestTimeoutMs === 0 ? Infinity : ports.clock.monotonicMs() + requestTimeoutMs;
    const batch = this.#open.newBatch(this, deadlineMs);
    this.#unsettled.add(batch);
    this.#timed.add(batch);
    if (this.#cancelDeadline === undefined && requestTimeoutMs > 0) this.#watchDeadline(requestTimeoutMs);
    return batch;
  };

  /** Writes once at the end of the turn, with all operations that arrived until then. */
  wake(): void {
    if (this.#flushScheduled || this.#closed) return;
    this.#flushScheduled = true;
    this.#options.ports.clock.endOfTurn(() => {
      this.#flushScheduled = false;
      this.#flush();
    });
  }

  /** Lets the server work on a millisecond of calls while the callers make the next ones. */
  #flushEarly(): void {
    const { clock } = this.#options.ports;
    const before = new Set([...this.#inFlight].map(({ attempt }) => attempt));
    this.#flush();
    const sent = [...this.#inFlight].flatMap(({ attempt }) => (before.has(attempt) ? [] : (attempt ?? [])));
    if (sent.length === 0) return;
    // No reply is read before the turn ends, so the callers' own work must not count as latency.
    clock.endOfTurn(() => {
      for (const attempt of sent) attempt.sentAtMs = clock.monotonicMs();
    });
  }

  #flush(): void {
    if (this.#closed) return;
    if (this.#moveDue || this.route.isCut) this.#moveOn();
    const nowMs = this.#pool.balanced ? this.#options.ports.clock.monotonicMs() : 0;
    const link = this.#cancelPause === undefined ? this.route.choose(this.#inFlight.size > 0, nowMs) : undefined;
    const connection = link?.connection;
    if (link !== undefined && connection !== undefined) this.#send(link, connection, nowMs);
    if (this.#queue.length === 0) return;
    const { requestTimeoutMs, ports } = this.#options;
    // Later operations must not share the older deadline of the open batch.
    this.#queue.sealDueBefore(ports.clock.monotonicMs() + requestTimeoutMs * (1 - deadlineSpread));
  }

  #send(link: Link, connection: Connection, nowMs: number): void {
    if (this.#sessions.wanted()) this.#requestSession(connection);
    for (let batch = this.#queue.first(); batch !== undefined; batch = this.#queue.next()) {
      if (batch.isPipeline && batch.callers < batch.operations) {
        // A command whose caller has an answer is not repeated: it might now have an effect that nobody learns of.
        if (batch.callers > 0) this.#divide(batch);
        else this.#fail(batch, "CANCELED", "nobody waits for the batch");
        continue;
      }
      if (!this.#hasRoomFor(batch)) break;
      const form = (batch.form ??= this.#chooseForm(batch));
      if (form === undefined) break;
      if (!this.#countSending(batch, nowMs)) {
        this.#pause();
        break;
      }
      writeBatch(this.#out, batch, form);
      this.#beginAttempt(batch, link, connection, nowMs);
      this.#queue.shift();
      this.#inFlight.add(batch);
    }
    this.#rested = false;
    if (this.#out.length > 0) connection.send(this.#out.take());
    if (this.#pool.balanced && this.#cancelOverdue === undefined) this.#watchOverdue(this.#pool.hedgeDelayMs);
  }

  #hasRoomFor(batch: Batch): boolean {
    const { size, alone } = this.#inFlight;
    return batch.isAlone ? alone < aloneInFlightMax : size - alone < batchesInFlightMax;
  }

  /**
   * Returns the form of a batch, or undefined if it needs a session and there is none yet. Reads that follow no write of
   * this client need no number, because repeating them is harmless.
   */
  #chooseForm(batch: Batch): Form | undefined {
    const { readKeys, sending } = batch;
    if (sending === "command") return { type: "command" };
    if (readKeys !== undefined && this.#numbered === 0) return { type: "reads", keys: readKeys };
    const session = this.#sessions.usable();
    if (session === undefined) return undefined;
    if (typeof sending === "object")
      return { type: "once", session, key: sending.idempotencyKey, ...this.#keyTimes(batch, session) };
    this.#numbered++;
    const number = session.open();
    return { type: "numbered", session, number, lowestOpen: session.lowestOpen };
  }

  /**
   * Returns the time for an idempotency key: the cluster's, or this machine's if that is earlier. A cluster whose time
   * is ahead stops correcting all keys once it has seen one with its own time.
   */
  #keyTimes({ refusedTimes: refused, inDoubt }: Batch, { clockOffsetMs }: Session): KeyTimes {
    const { clock } = this.#options.ports;
    const clusterAtMs = Math.max(0, Math.floor(clock.monotonicMs() + clockOffsetMs));
    if (refused !== undefined) {
      // So soon, the server would still know the key of an applied attempt. Later, a new time could apply it twice.
      // Only the cluster can tell how long it has been, because this machine may have been suspended.
      const wasNew = Math.abs(clusterAtMs - refused.clusterAtMs) < keyKnownMs;
      if (inDoubt && !wasNew) return { atMs: refused.atMs, clusterAtMs: refused.atMs };
      if (wasNew && refused.atMs < refused.clusterAtMs) this.#trustsDate = false;
    }
    const ownMs = this.#trustsDate ? Math.max(0, Math.floor(clock.wallMs())) : Infinity;
    return { atMs: Math.min(clusterAtMs, ownMs), clusterAtMs };
  }

  /** Returns false for a repetition while the retry budget is used up: it must wait for a pause. */
  #countSending(batch: Batch, nowMs: number): boolean {
    if (!this.#pool.balanced) return true;
    if (batch.attempt !== undefined) return this.#rested || this.#pool.budget.withdraw(nowMs);
    this.#pool.budget.deposit();
    return true;
  }

  #beginAttempt(batch: Batch, link: Link, connection: Connection, nowMs: number): void {
    const attempt = new Attempt(batch, link, nowMs, this);
    batch.attempt = attempt;
    batch.pending++;
    this.#pool.started(link);
    connection.expect(attempt);
  }

  /** Sends the batches in flight again, in order, before newer ones; earlier attempts may still be answered. */
  #moveOn(): void {
    this.#moveDue = false;
    for (const batch of this.#inFlight) if (!batch.isOver) this.#queue.putBack(batch);
    this.#inFlight.clear();
    this.#sessions.abandonRequest();
  }

  /** Hedging: the client does not wait for an endpoint that hangs, but a slow one may still answer first. */
  #watchOverdue(delayMs: number): void {
    const { clock } = this.#options.ports;
    this.#cancelOverdue = clock.setTimer(delayMs, () => {
      // If this process was suspended, replies may be waiting to be read. Only silence after that is meaningful.
      clock.endOfTurn(() => {
        this.#cancelOverdue = undefined;
        if (!this.#closed) this.#checkOverdue(clock.monotonicMs());
      });
    });
  }

  #checkOverdue(nowMs: number): void {
    const [oldest] = this.#inFlight;
    const sinceMs = Math.min(oldest?.attempt?.sentAtMs ?? Infinity, this.#sessions.requestedAtMs ?? Infinity);
    if (sinceMs === Infinity) return;
    const delayMs = this.#pool.hedgeDelayMs;
    const dueMs = sinceMs + delayMs;
    // At least one timer step: a remainder lost to rounding would restart the timer forever.
    if (nowMs < dueMs) this.#watchOverdue(Math.max(timerStepMs, dueMs - nowMs));
    else if (this.route.overdue(this.#inFlight.size, nowMs)) {
      this.#moveOn();
      this.wake();
    } else this.#watchOverdue(delayMs);
  }

  #requestSession(connection: Connection): void {
    const { bytes, expectation } = this.#sessions.request((error) => {
      this.#lastRefusal = error;
      if (error !== undefined) this.#pause();
      else this.#pool.clockOffsetMs = this.#sessions.usable()?.clockOffsetMs ?? this.#pool.clockOffsetMs;
      this.wake();
    });
    connection.expect(expectation);
    this.#out.raw(bytes);
  }

  #pause(): void {
    if (this.#cancelPause !== undefined || this.#closed) return;
    this.#cancelPause = this.#options.ports.clock.setTimer(this.#backoff.nextMs(), () => {
      this.#cancelPause = undefined;
      this.#rested = true;
      this.wake();
    });
  }

  #watchDeadline(delayMs: number): void {
    // A caller that is told of its deadline may already have made the next call.
    this.#cancelDeadline?.();
    this.#cancelDeadline = this.#options.ports.clock.setTimer(delayMs, () => {
      this.#cancelDeadline = undefined;
      const now = this.#options.ports.clock.monotonicMs();
      for (const batch of this.#timed) {
        if (batch.deadlineMs > now) {
          this.#watchDeadline(batch.deadlineMs - now);
          return;
        }
        this.#timed.delete(batch);
        for (const part of batch.parts) this.#expire(part);
      }
    });
  }

  /** Fails the calls that share the deadline of a batch. Patient ones get a timer for the rest of their time. */
  #expire(batch: Batch): void {
    if (batch.sharers !== undefined) this.#sharingLimit.failed();
    this.#queue.seal(batch);
    const { requestTimeoutMs } = this.#options;
    const ending: Ending = { type: "timeout", timeoutMs: requestTimeoutMs };
    if (batch.hasLimits) {
      const notices: (() => void)[] = [];
      for (const { reject, limit } of batch.untimed) {
        if (limit?.isPatient === true && requestTimeoutMs < patienceMs)
          this.#startTimer(batch, reject, limit, patienceMs, requestTimeoutMs);
        else notices.push(this.#reachLimit(batch, reject, limit, ending));
      }
      for (const tell of notices) tell();
      return;
    }
    const { code, message, cause } = endingError(ending, batch.isUnknown ? "unknown" : "definite", this.trouble(batch));
    this.#onAbandon(batch);
    this.#forget(batch);
    batch.fail(code, message, { cause });
  }

  /** Fails one call of a batch. Unless it may have been applied, it is never sent. The batch ends with its last caller. */
  #giveUp(batch: Batch, reject: Reject, ending: Ending): () => void {
    const error = endingError(ending, batch.outcomeOf(reject), this.trouble(batch));
    this.#queue.seal(batch);
    if (batch.isUnknown) batch.depart(reject);
    else {
      // A number must not be used for other bytes.
      this.#closeNumber(batch);
      batch.remove(reject);
      if (batch.whole === undefined) this.#open.releaseOne();
    }
    if (batch.callers === 0) {
      this.#onAbandon(batch);
      this.#fail(batch, error.code, error.message);
    }
    return () => reject(error);
  }

  #fail(batch: Batch, code: ErrorCode, message: string, cause?: QuipuError): void {
    this.#forget(batch);
    batch.fail(code, message, { cause });
  }

  #forget(batch: Batch): void {
    this.#closeNumber(batch);
    const { whole = batch } = batch;
    if (whole.phase.type === "divided") {
      whole.phase.parts.delete(batch);
      if (whole.phase.parts.size > 0) return;
    }
    this.#unsettled.delete(whole);
    this.#timed.delete(whole);
    this.#open.release(whole);
    if (whole !== batch) whole.settle([]);
  }

  /** Drops the batch's form, and releases its number in the session, because its reply will not be requested again. */
  #closeNumber(batch: Batch): void {
    const { form } = batch;
    batch.form = undefined;
    if (form?.type !== "numbered") return;
    form.session.close(form.number);
    this.#numbered--;
  }
}

// The batches whose latest attempt is unanswered, in the order of sending. Knows how many of them are alone in their
// batch.

export class InFlight implements Iterable<Batch> {
  readonly #batches = new Set<Batch>();
  #alone = 0;

  get size(): number {
    return this.#batches.size;
  }

  /** Number of single transactions and commands. */
  get alone(): number {
    return this.#alone;
  }

  has(batch: Batch): boolean {
    return this.#batches.has(batch);
  }

  add(batch: Batch): void {
    if (this.#batches.has(batch)) return;
    this.#batches.add(batch);
    if (batch.isAlone) this.#alone++;
  }

  delete(batch: Batch): void {
    if (this.#batches.delete(batch) && batch.isAlone) this.#alone--;
  }

  clear(): void {
    this.#batches.clear();
    this.#alone = 0;
  }

  [Symbol.iterator](): Iterator<Batch> {
    return this.#batches.values();
  }
}

/** Encodes a batch; the bytes are the same each time. */
function writeBatch(out: RespWriter, { body, words, isPipeline }: Batch, form: Form): void {
  invariant(body !== undefined, "a batch is sent before it is sealed");
  switch (form.type) {
    case "reads":
      for (const key of form.keys) appendCommand(out, ["GET", key]);
      return;
    case "command":
      if (!isPipeline) out.arrayHeader(words);
      break;
    case "once":
      out.arrayHeader(4 + words);
      out.bulkText("Q.ONCE");
      out.bulkText(form.key);
      out.bulkText("AT");
      out.bulkInteger(form.atMs);
      break;
    case "numbered":
      out.arrayHeader(4 + words);
      out.bulkText("Q.BATCH");
      out.bulkText(form.session.id);
      out.bulkInteger(form.number);
      out.bulkInteger(form.lowestOpen);
      break;
  }
  out.raw(body);
}

/** Counts the unanswered operations of all sessions of a client, and enforces their limits. */
export class OpenOperations {
  /** The unsettled batches, by sequence. */
  readonly batches: Map<number, Batch> = new Map();
  #lastSequence = 0;
  readonly #operationsMax: number;
  #operations = 0;
  /** The size of the open operations: their keys, plus an allowance for each. */
  #bytes = 0;

  constructor(operationsMax: number) {
    this.#operationsMax = operationsMax;
  }

  /**
   * Adds an operation of `bytes` and returns undefined, or returns why it is refused. New calls fill the limits during an
   * outage, so those that are patient may take as much again.
   */
  admit(bytes: number, isPatient: boolean): string | undefined {
    const factor = isPatient ? 2 : 1;
    if (this.#operations >= this.#operationsMax * factor)
      return `${this.#operations} operations are already waiting for a reply`;
    if (this.#bytes + bytes > bytesOpenMax * factor)
      return `operations totaling ${this.#bytes} bytes are already waiting for a reply`;
    this.#operations++;
    this.#bytes += bytes;
    return undefined;
  }

  newBatch(lane: Lane, deadlineMs: number): Batch {
    const batch = new Batch(lane, ++this.#lastSequence, deadlineMs);
    this.batches.set(batch.sequence, batch);
    return batch;
  }

  /** Called when an operation is removed from its batch. Its bytes count until the batch ends. */
  releaseOne(): void {
    this.#operations--;
  }

  release({ sequence, operations, bytes }: Batch): void {
    this.batches.delete(sequence);
    this.#operations -= operations;
    this.#bytes -= bytes;
  }
}
