/**
 * A batch: operations that are sent together under one number, with their callers. It is settled exactly once as a
 * whole, with the replies or with an error. Each time it is sent is an attempt.
 */
import { Buffer } from "node:buffer";
import { type ErrorCode, invariant, namedResult, type Outcome, QuipuError } from "@quipu/core";
import { ReplyError, type ReplyValue, RespWriter } from "@quipu/protocol/resp";
import type { Expectation } from "./connection.ts";
import { type Limit, patiently } from "./deadline.ts";
import type { Link } from "./link.ts";
import {
  get,
  isTransaction,
  itemsOf,
  type Operation,
  readResult,
  transaction,
  type TransactionWords,
} from "./operations.ts";
import { batchBodyBytesMax, batchWordsMax, operationsPerBatchMax, pipelinedPerBatchMax } from "./limits.ts";
import { isTemporary, replyErrorCode, replyQuipuError } from "./reply-errors.ts";
import type { Session } from "./session.ts";
import { repliesOfEach } from "./sharing.ts";
import type { Reject, Resolve, Sending } from "./transport.ts";

/** The sender of a batch. */
export interface Lane {
  /** The writer for the words of the operation that it has accepted last. */
  readonly words: RespWriter;
  /** Sends what can be sent, at the end of the turn. */
  wake(): void;
}

/** The life of a batch. It goes from "queued" to "sent" and back until it is divided or settled. */
type Phase =
  /** It waits to be sent, for the first time or again. */
  | { readonly type: "queued" }
  | { readonly type: "sent" }
  /** Its calls are sent alone. `parts` are those that are not settled. */
  | { readonly type: "divided"; readonly parts: Set<Batch> }
  | { readonly type: "settled" };

export interface KeyTimes {
  /** The time that is sent with an idempotency key. */
  readonly atMs: number;
  /** The cluster's time at the first attempt. It is later than `atMs` only while it may still replace it. */
  readonly clusterAtMs: number;
}

/** The form in which a batch is sent. Retries keep it, so that their bytes are the same. */
export type Form =
  /** One complete command, as it is and without a session: see `commands.ts`. */
  | { readonly type: "command" }
  /** One command under an idempotency key, with the time of its first attempt by the clock of `session`. */
  | ({ readonly type: "once"; readonly session: Session; readonly key: string } & KeyTimes)
  /** Plain GETs, without a session. */
  | { readonly type: "reads"; readonly keys: readonly string[] }
  | { readonly type: "numbered"; readonly session: Session; readonly number: number; readonly lowestOpen: number };

const departed: Reject = () => undefined;

export class Batch {
  readonly lane: Lane;
  /** Takes the function that tells the callers. Undefined if they are told at once. */
  answerLater: ((answer: () => void) => void) | undefined = undefined;
  /** The position of the batch among those of all lanes, by its first operation. Never changes. */
  readonly sequence: number;
  /** The deadline of the calls that have no timer of their own. */
  readonly deadlineMs: number;
  sending: Sending = "session";
  /** True if a call has a {@link Limit}, so that the calls may end at different times. */
  hasLimits = false;
  /** The `timeoutMs` of those calls of a pipeline that have one timer together. */
  sharedTimeoutMs: number | undefined = undefined;
  /** True if it is repeated while transactions have reserved its keys, instead of failing with ABORTED. */
  waitsForKeys = false;
  /** The operations as words in multibulk form; set when the batch accepts no more. */
  body: Uint8Array | undefined = undefined;
  /** Number of words in the body. */
  words = 0;
  /** The size for which the dispatcher counts the batch. */
  bytes = 0;
  /** The sum of {@link Operation.stepShare}. */
  stepShare = 0;
  /** The sum of {@link Operation.weight}. */
  weight = 0;
  phase: Phase = { type: "queued" };
  /** Undefined until it is chosen, and again when the batch has given up its number. */
  form: Form | undefined = undefined;
  /** The times with which its idempotency key was last refused as too old. */
  refusedTimes: KeyTimes | undefined = undefined;
  /** Its transactions, if they are of the kind that is sent as one (`sharing.ts`). */
  sharers: TransactionWords[] | undefined = undefined;
  /** For sharers, the sequence of the newest other call that they follow, also through other sharers. */
  followsUpTo = 0;
  /** The batch of which this one is a part. */
  whole: Batch | undefined = undefined;
  /** The latest attempt. Undefined if the batch was never sent. */
  attempt: Attempt | undefined = undefined;
  /** Number of attempts that have not ended. */
  pending = 0;
  /** True once an attempt ended without showing whether it was applied. Never becomes false again. */
  inDoubt = false;
  /** The error for which the batch was last put back in the queue. It is reported if the batch finally fails. */
  lastRefusal: QuipuError | undefined = undefined;

  readonly #asked: Operation[] = [];
  readonly #resolves: Resolve[] = [];
  /** `departed` for an operation whose caller has got an error, but which may have been applied. */
  readonly #rejects: Reject[] = [];
  /** For each operation, the offset of its words in the body, and their number. */
  readonly #starts: number[] = [];
  readonly #wordCounts: number[] = [];
  readonly #limits: (Limit | undefined)[] = [];
  /** The calls that have a timer of their own, by their `reject`, with the function that stops it. */
  #timers: Map<Reject, () => void> | undefined = undefined;
  #stopSharedTimer: (() => void) | undefined = undefined;
  #departures = 0;
  /** The keys, as long as the batch contains only reads. */
  #readKeys: string[] | undefined = [];
  /** The older batches for which this one is held. Undefined if there are none. */
  #awaited: Set<Batch> | undefined = undefined;
  /** The older batches with a call on one of its slots. Once it is abandoned, those of them that were still open. */
  #earlier: Set<Batch> | undefined = undefined;
  #isAbandoned = false;
  /** The lanes that hold a batch for this one. */
  #waitingLanes: Set<Lane> | undefined = undefined;

  constructor(lane: Lane, sequence: number, deadlineMs: number) {
    this.lane = lane;
    this.sequence = sequence;
    this.deadlineMs = deadlineMs;
  }

  /** True if the batch is never sent again, and no answer to it counts. */
  get isOver(): boolean {
    return this.isSettled || this.phase.type === "divided";
  }

  get isSettled(): boolean {
    return this.phase.type === "settled";
  }

  /** The batches that have its callers: the unsettled parts if it is divided, otherwise itself. */
  get parts(): Iterable<Batch> {
    return this.phase.type === "divided" ? this.phase.parts : [this];
  }

  /** True if several transactions are sent as one. */
  get isShared(): boolean {
    return this.sharers !== undefined && this.sharers.length > 1;
  }

  /** True if the batch is sent as a single transaction or command. */
  get isAlone(): boolean {
    return this.isCommand || isTransaction(this.#asked[0]);
  }

  /** True if it is one command outside the session, with or without an idempotency key. */
  get isCommand(): boolean {
    return this.sending !== "session" && this.sending !== "sharer";
  }

  /** True if it has complete commands, each of which is answered on its own ({@link Operation.isPipelined}). */
  get isPipeline(): boolean {
    return this.#asked[0]?.isPipelined === true;
  }

  takes({ stepShare = 0, isPipelined }: Operation): boolean {
    if (isPipelined === true) return this.isPipeline && this.#asked.length < pipelinedPerBatchMax;
    return !this.isAlone && this.#asked.length < operationsPerBatchMax && this.stepShare + stepShare <= 1;
  }

  get operations(): number {
    return this.#asked.length;
  }

  /** The keys to read if the batch contains only reads, otherwise undefined. */
  get readKeys(): readonly string[] | undefined {
    return this.#readKeys;
  }

  /** True if an attempt may have been applied without an answer. Those that have not ended may still be. */
  get isUnknown(): boolean {
    return this.inDoubt || this.pending > 0;
  }

  /** Keeps this batch behind `earlier`, which has a call on one of its slots. */
  follow(earlier: Batch): void {
    if (earlier === this) return;
    (this.#earlier ??= new Set()).add(earlier);
    this.followsUpTo = Math.max(this.followsUpTo, earlier.barrierFor(this.lane, true));
    if (!earlier.holdsUp(this.lane, this.sharers !== undefined)) return;
    (this.#awaited ??= new Set()).add(earlier);
    (earlier.#waitingLanes ??= new Set()).add(this.lane);
  }

  /** Ends the hold if nothing has to be awaited any more. Returns true if the batch may be sent. */
  release(): boolean {
    if (this.#awaited === undefined) return true;
    for (const earlier of this.#awaited) {
      if (earlier.holdsUp(this.lane, this.sharers !== undefined)) return false;
      this.#awaited.delete(earlier);
      if (earlier.#isAbandoned) for (const each of earlier.openBefore()) this.follow(each);
    }
    this.#awaited = undefined;
    return true;
  }

  /**
   * Notes that the batch ends without an answer. Older ones may have a later deadline, so what follows it has to follow
   * those instead.
   */
  abandon(): void {
    this.#earlier = new Set(this.openBefore());
    this.#isAbandoned = true;
  }

  /** Returns the open batches that it follows, also through abandoned ones. */
  openBefore(): readonly Batch[] {
    const all = new Set(this.#earlier);
    for (const each of all) if (each.#isAbandoned) for (const older of each.#earlier ?? []) all.add(older);
    return [...all].filter(({ isSettled }) => !isSettled);
  }

  /**
   * True if later calls on its slots must be held in `lane`. A queue keeps the order of its batches that are not held,
   * but the transactions of a shared batch may have to be sent again. Only other sharers need not wait for that.
   */
  holdsUp(lane: Lane, isSharer: boolean): boolean {
    if (this.isSettled) return false;
    return this.lane !== lane || this.#awaited !== undefined || (!isSharer && this.mayBeDivided);
  }

  /** Returns the lowest sequence of a batch in `lane` that a later call on its slots may join. */
  barrierFor(lane: Lane, isSharer: boolean): number {
    const mayBePassed = isSharer && this.sharers !== undefined && !this.holdsUp(lane, isSharer);
    return mayBePassed ? this.followsUpTo : this.sequence;
  }

  /** True if the batch is shared, or may still be. */
  get mayBeDivided(): boolean {
    return this.isShared || (this.sharers !== undefined && this.body === undefined);
  }

  #end(): void {
    this.phase = { type: "settled" };
    this.#awaited = undefined;
    this.#timers?.forEach((stop) => stop());
    this.#stopSharedTimer?.();
    if (this.#isAbandoned) this.body = undefined;
    else this.#earlier = undefined;
    this.#waitingLanes?.forEach((lane) => lane.wake());
  }

  /** Adds an operation; the caller appends its words to the body. */
  push(operation: Operation, key: string, words: number, resolve: Resolve, reject: Reject, limit?: Limit): void {
    invariant(this.body === undefined, "an operation for a sealed batch");
    this.#asked.push(operation);
    this.#resolves.push(resolve);
    this.#rejects.push(reject);
    this.#starts.push(this.lane.words.length);
    this.#wordCounts.push(words);
    this.words += words;
    this.#limits.push(limit);
    if (limit !== undefined) this.hasLimits = true;
    if (operation.waitsForKeys === true || limit?.isPatient === true) this.waitsForKeys = true;
    this.stepShare += operation.stepShare ?? 0;
    this.weight += operation.weight ?? 1;
    if (operation === get) this.#readKeys?.push(key);
    else this.#readKeys = undefined;
  }

  /** The calls that share the deadline of the batch and still wait. */
  get untimed(): readonly { readonly reject: Reject; readonly limit: Limit | undefined }[] {
    return this.callsTimedBy(undefined);
  }

  /** The waiting calls that have this `timeoutMs`, but no timer of their own. */
  callsTimedBy(timeoutMs: number | undefined): Batch["untimed"] {
    return this.#rejects.flatMap((reject, at) => {
      const limit = this.#limits[at];
      const isOther = reject === departed || limit?.timeoutMs !== timeoutMs || this.#timers?.has(reject) === true;
      return isOther ? [] : [{ reject, limit }];
    });
  }

  /** Notes the timer of all calls with this `timeoutMs`. `stop` is called when the batch ends. */
  setSharedTimer(timeoutMs: number, stop: () => void): void {
    this.sharedTimeoutMs = timeoutMs;
    this.#stopSharedTimer = stop;
  }

  /** Notes that a call has a timer of its own. `stop` is called when its batch ends. */
  setTimer(reject: Reject, stop: () => void): void {
    (this.#timers ??= new Map()).set(reject, stop);
  }

  /** Returns the batch that has the call with this timer: this one, or one of its parts. */
  partOf(reject: Reject): Batch | undefined {
    return [...this.parts].find((part) => part.#timers?.has(reject) === true);
  }

  /** Makes a call patient. */
  persist(reject: Reject): void {
    this.#limits[this.#rejects.indexOf(reject)] = patiently;
    this.waitsForKeys = true;
  }

  /** The number of calls that wait for an answer. */
  get callers(): number {
    return this.#rejects.length - this.#departures;
  }

  /** Returns the outcome of a call that ends without an answer. For reads it is definite, because they change nothing. */
  outcomeOf(reject: Reject): Outcome {
    return this.#outcomeAt(this.#rejects.indexOf(reject));
  }

  #outcomeAt(index: number): Outcome {
    const operation = this.#asked[index];
    return this.isUnknown && operation !== get && operation?.isRead !== true ? "unknown" : "definite";
  }

  /** Forgets a caller whose operation has to stay, because retries must have the same bytes. */
  depart(reject: Reject): void {
    const index = this.#rejects.indexOf(reject);
    invariant(index >= 0, "a call leaves a batch that does not have it");
    this.#rejects[index] = departed;
    this.#departures++;
  }

  /** Takes a call out of a sealed batch that was never applied. */
  remove(reject: Reject): void {
    const { body } = this;
    const index = this.#rejects.indexOf(reject);
    invariant(
      body !== undefined && !this.isUnknown && index >= 0,
      "a call is removed from a batch that must not change",
    );
    const start = this.#starts[index] as number;
    const size = (this.#starts[index + 1] ?? body.length) - start;
    this.body = body.copyWithin(start, start + size).subarray(0, body.length - size);
    this.words -= this.#wordCounts[index] as number;
    for (const list of [this.#asked, this.#resolves, this.#rejects, this.#limits, this.#starts, this.#wordCounts])
      list.splice(index, 1);
    this.#readKeys?.splice(index, 1);
    this.sharers?.splice(index, 1);
    for (let at = index; at < this.#starts.length; at++) this.#starts[at] = (this.#starts[at] as number) - size;
  }

  /** Gives each waiting call a batch of its own. They take the place of this one, which ends with the last of them. */
  divide(): void {
    const { lane, sequence, deadlineMs, body, operations } = this;
    invariant(body !== undefined, "a batch is divided before it is sealed");
    // Shared transactions have one name for all.
    const head = this.sharers === undefined ? [] : [transaction.word];
    const rejects = this.#rejects.splice(0);
    const parts = this.#resolves.splice(0).flatMap((resolve, at) => {
      const reject = rejects[at] as Reject;
      if (reject === departed) return [];
      const part = new Batch(lane, sequence + at / operations, deadlineMs);
      const words = head.length + (this.#wordCounts[at] as number);
      part.push(this.#asked[at] as Operation, "", words, resolve, reject, this.#limits[at]);
      part.body = Buffer.concat([...head, body.subarray(this.#starts[at], this.#starts[at + 1])]);
      part.#starts[0] = 0;
      part.#readKeys = undefined;
      const stop = this.#timers?.get(reject);
      if (stop !== undefined) part.setTimer(reject, stop);
      if (this.isPipeline) {
        part.sending = this.sending;
        part.inDoubt = this.isUnknown;
      }
      part.whole = this;
      part.lastRefusal = this.lastRefusal;
      return [part];
    });
    this.phase = { type: "divided", parts: new Set(parts) };
  }

  /** Resolves or rejects each operation with its reply. `replies` has one per operation, or one if it {@link isShared}. */
  settle(replies: readonly ReplyValue[]): void {
    if (this.isSettled) return;
    this.#end();
    if (this.answerLater === undefined) this.#answer(replies);
    else {
      this.inDoubt = this.isUnknown;
      this.answerLater(() => this.#answer(replies));
    }
  }

  isWaiting(index: number): boolean {
    return !this.isOver && this.#rejects[index] !== departed;
  }

  /** Answers one waiting call of a pipeline, so that it does not depend on slower ones. Its attempt has not ended. */
  answerOne(index: number, reply: ReplyValue): void {
    const reject = this.#rejects[index] as Reject;
    this.#rejects[index] = departed;
    this.#departures++;
    if (this.#timers !== undefined) this.#timers.get(reject)?.();
    const isRepeated = this.inDoubt || this.pending > 1;
    const result = readResult(this.#asked[index] as Operation, reply, isRepeated);
    if (!(result instanceof QuipuError)) return this.#resolves[index]?.(result);
    const { code, message, refusal } = result;
    reject(isRepeated ? new QuipuError(code, message, { outcome: "unknown", refusal }) : result);
  }

  #answer(replies: readonly ReplyValue[]): void {
    const own = this.sharers === undefined ? replies : repliesOfEach(this.sharers, replies[0]);
    for (let index = 0; index < this.#resolves.length; index++) {
      if (this.#rejects[index] === departed) continue;
      const result = readResult(this.#asked[index] as Operation, own[index], this.isUnknown);
      if (result instanceof QuipuError) this.#rejects[index]?.(this.#withOutcome(result));
      else this.#resolves[index]?.(result);
    }
    // Dead objects of V8's old generation can still refer to the batch. Until the next full collection they would keep
    // the callers' promises and closures alive, and every scavenge would copy those.
    this.#resolves.length = 0;
    this.#rejects.length = 0;
    this.#limits.length = 0;
  }

  /** True if `reply` says that its transaction was not applied, and never will be. */
  isRefusedBy(reply: ReplyValue | undefined): boolean {
    return reply instanceof ReplyError && this.#withOutcome(replyQuipuError(reply)).outcome === "definite";
  }

  /**
   * Makes the outcome of NOT_PERMITTED unknown if another attempt may have been applied. The server does not store such
   * refusals, and the user may still have had the rights at that attempt.
   */
  #withOutcome(error: QuipuError): QuipuError {
    const isUnknown = error.code === "NOT_PERMITTED" && this.#readKeys === undefined && this.isUnknown;
    return isUnknown ? new QuipuError(error.code, error.message, { outcome: "unknown" }) : error;
  }

  /** Fails every operation. The outcome of a change is definite only if that of every attempt was. */
  fail(
    code: ErrorCode,
    message: string,
    more: { readonly cause?: unknown; readonly refusal?: QuipuError["refusal"] },
  ): void {
    if (this.isSettled) return;
    this.#end();
    this.answerLater?.(() => undefined);
    for (const [index, reject] of this.#rejects.entries())
      if (reject !== departed) reject(new QuipuError(code, message, { outcome: this.#outcomeAt(index), ...more }));
  }
}

/** Receives the end of each attempt, exactly once. */
export interface AttemptOwner {
  /** Called with one reply per operation. */
  answered(attempt: Attempt, replies: readonly ReplyValue[]): void;
  /** Called if the server refused the whole batch. */
  refused(attempt: Attempt, error: ReplyError): void;
  /** Called if it is unknown whether the batch was applied. */
  lost(attempt: Attempt, cause: QuipuError | undefined): void;
}

/** One attempt to send a batch on one connection, and its result. A batch may have several at a time (hedging). */
export class Attempt implements Expectation {
  readonly batch: Batch;
  readonly link: Link;
  /** The time from which the client has been waiting for the reply. */
  sentAtMs: number;
  readonly #owner: AttemptOwner;
  /** Replies to plain GETs so far; undefined for a numbered batch, which gets a single reply. */
  readonly #reads: ReplyValue[] | undefined;
  /** The number of replies to a pipeline so far, and the reason why some of its commands have to be repeated. */
  #received = 0;
  #refusal: ReplyError | undefined = undefined;

  constructor(batch: Batch, link: Link, sentAtMs: number, owner: AttemptOwner) {
    this.batch = batch;
    this.link = link;
    this.sentAtMs = sentAtMs;
    this.#owner = owner;
    this.#reads = batch.form?.type === "reads" ? [] : undefined;
  }

  receive(reply: ReplyValue): boolean {
    if (this.batch.isPipeline) return this.#receivePipelined(reply);
    if (this.batch.isCommand) {
      // Even "sold out" counts as a refusal of this attempt only: the server forgets it after a minute, and a late copy
      // of the request may then still be applied. So it is definite only if there are no other attempts.
      if (reply instanceof ReplyError) this.#owner.refused(this, reply);
      else this.#owner.answered(this, [reply]);
      return true;
    }
    if (this.#reads !== undefined) return this.#receiveRead(this.#reads, reply);
    const { replies } = namedResult("batch", itemsOf(reply));
    if (Array.isArray(replies) && replies.length === (this.batch.isAlone ? 1 : this.batch.operations)) {
      this.#owner.answered(this, replies as readonly ReplyValue[]);
    } else if (reply instanceof ReplyError) this.#owner.refused(this, reply);
    else {
      // The batch may have been applied. If the server recovers, a retry under the same number returns the result.
      this.link.giveUp("a reply that does not match the batch");
      this.#owner.lost(this, undefined);
    }
    return true;
  }

  lost(cause: QuipuError): void {
    this.#owner.lost(this, cause);
  }

  #receivePipelined(reply: ReplyValue): boolean {
    const { batch } = this;
    const index = this.#received++;
    if (batch.isWaiting(index)) {
      const code = reply instanceof ReplyError ? replyErrorCode(reply) : undefined;
      if (code === undefined || !(isTemporary(code) || code === "ABORTED")) batch.answerOne(index, reply);
      else if (this.#refusal === undefined || code === "INDOUBT") this.#refusal = reply as ReplyError;
    }
    if (this.#received < batch.operations) return false;
    if (this.#refusal === undefined) this.#owner.answered(this, []);
    else this.#owner.refused(this, this.#refusal);
    return true;
  }

  #receiveRead(reads: ReplyValue[], reply: ReplyValue): boolean {
    reads.push(reply);
    if (reads.length < this.batch.operations) return false;
    const refusal = reads.find((each) => each instanceof ReplyError && isTemporary(replyErrorCode(each)));
    if (refusal instanceof ReplyError) this.#owner.refused(this, refusal);
    else this.#owner.answered(this, reads);
    return true;
  }
}

const utf8BytesPerUnitMax = 3;

/** The most held batches that others overtake. It limits the work of a turn, however long the queue is. */
const passedMax = 256;

/** A queue is first searched for batches that have ended at this length, and then whenever it has doubled. */
const sweptLengthMin = 1024;

/** The list for a batch that accepts more operations, and for its words. */
class OpenBatch {
  batch: Batch | undefined = undefined;
  readonly words = new RespWriter(3, (bytes) => Buffer.allocUnsafe(bytes));

  seal(): void {
    if (this.batch === undefined) return;
    this.batch.body = this.words.take();
    this.batch = undefined;
  }
}

/**
 * Batches that wait to be sent: new ones in the order of the calls, and those to be repeated. Some accept more
 * operations until they are full or sent: one for the calls that are held, one for the others, and the same for each
 * group of transactions that share their steps.
 */
export class BatchQueue {
  /** The queued batches, in ascending order of sequence. */
  #waiting: Batch[] = [];
  #sweepAtLength = sweptLengthMin;
  readonly #free = new OpenBatch();
  readonly #held = new OpenBatch();
  /** The lists of sharers, by twice their group, plus 1 if they are held. Each has a batch, or is about to. */
  readonly #sharing = new Map<number, OpenBatch>();
  /** The one that {@link select} has chosen. */
  #open = this.#free;
  /** The number of held batches at the head of #waiting that {@link next} has passed. */
  #passed = 0;

  get length(): number {
    return this.#waiting.length;
  }

  /** The weight of the open batch of the calls that are not held. */
  get openWeight(): number {
    return this.#free.batch?.weight ?? 0;
  }

  /** The writer for the words of the open batch. */
  get words(): RespWriter {
    return this.#open.words;
  }

  /**
   * Returns the batch to add an operation to, given the operation's size in `words` and `characters`. Calls `begin` if
   * a new batch is needed. `isAlone` is true if the operation needs its own batch.
   */
  openFor(operation: Operation, words: number, characters: number, isAlone: boolean, begin: () => Batch): Batch {
    const open = this.#open.batch;
    if (!isAlone && open !== undefined && !open.isSettled && open.takes(operation)) {
      const bytes = this.words.length + characters * utf8BytesPerUnitMax;
      if (bytes < batchBodyBytesMax && open.words + words <= batchWordsMax) return open;
    }
    return this.#begin(begin);
  }

  /** Like {@link openFor}, for a transaction that shares a batch of at most `sharersMax`. */
  openForSharer(sharersMax: number, begin: () => Batch): Batch {
    const open = this.#open.batch;
    if (open !== undefined && !open.isSettled && open.operations < sharersMax) return open;
    const batch = this.#begin(begin);
    batch.sharers = [];
    batch.words = 1;
    this.words.raw(transaction.word);
    return batch;
  }

  #begin(begin: () => Batch): Batch {
    this.#open.seal();
    // Without a connection nothing is sent, and so nothing else removes the batches that have timed out.
    if (this.#waiting.length >= this.#sweepAtLength) {
      this.#waiting = this.#waiting.filter(({ isOver }) => !isOver);
      this.#sweepAtLength = Math.max(sweptLengthMin, 2 * this.#waiting.length);
    }
    const batch = begin();
    this.#open.batch = batch;
    this.#waiting.push(batch);
    return batch;
  }

  /** Closes the open batches for further operations if their deadline is before `timeMs`, or may be much shorter. */
  sealDueBefore(timeMs: number): void {
    this.#sealAll(({ deadlineMs, isPipeline }) => deadlineMs < timeMs || isPipeline);
  }

  /** Closes `batch` for further operations. */
  seal(batch: Batch): void {
    if (batch.body === undefined) this.#sealAll((open) => open === batch);
  }

  #sealAll(isDue: (batch: Batch) => boolean): void {
    for (const open of [this.#free, this.#held]) if (open.batch !== undefined && isDue(open.batch)) open.seal();
    for (const [name, open] of this.#sharing) {
      if (open.batch === undefined || !isDue(open.batch)) continue;
      open.seal();
      this.#sharing.delete(name);
    }
  }

  /** Chooses the open batch for an operation of `lane` that stays behind `earlier`. Only a sharer has a `group`. */
  select(lane: Lane, earlier: readonly Batch[], group: number | undefined): void {
    const isSharer = group !== undefined;
    let isHeld = false;
    for (const each of earlier) isHeld ||= each.holdsUp(lane, isSharer);
    if (group === undefined) this.#open = isHeld ? this.#held : this.#free;
    else {
      const name = 2 * group + Number(isHeld);
      this.#open = this.#sharing.get(name) ?? new OpenBatch();
      this.#sharing.set(name, this.#open);
    }
    for (const each of earlier)
      if ((this.#open.batch?.sequence ?? Infinity) < each.barrierFor(lane, isSharer)) this.#open.seal();
  }

  /**
   * The first batch that is not held, with its body complete; undefined if there is none. It stays in the queue until
   * {@link shift}.
   */
  first(): Batch | undefined {
    this.#passed = 0;
    return this.next();
  }

  /** Like {@link first}, but does not look again at the batches that were held then. */
  next(): Batch | undefined {
    while (this.#passed < Math.min(passedMax, this.#waiting.length)) {
      const batch = this.#waiting[this.#passed] as Batch;
      this.seal(batch);
      if (batch.isOver) this.shift();
      else if (batch.release()) return batch;
      else this.#passed++;
    }
    return undefined;
  }

  shift(): void {
    const batch = this.#passed === 0 ? this.#waiting.shift() : this.#waiting.splice(this.#passed, 1)[0];
    if (batch?.phase.type === "queued") batch.phase = { type: "sent" };
  }

  /** Puts a batch back in its place, to be sent again. */
  putBack(batch: Batch): void {
    invariant(!batch.isOver, "a batch is queued after its end");
    let index = 0;
    while (index < this.#waiting.length && (this.#waiting[index] as Batch).sequence < batch.sequence) index++;
    this.#waiting.splice(index, 0, batch);
    batch.phase = { type: "queued" };
  }
}
