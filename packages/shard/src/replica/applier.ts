/**
 * Applies a record of this node and answers its callers, item by item: the outcomes of logged commands, the reads
 * between them, and local replies. This is the hot loop of the whole server.
 */
import { invariant, type Lsn, QuipuError } from "@quipu/core";
import { ApplyFailure, commandHasOutcome, commandWaits, commandWasRun, type RunOutcome } from "@quipu/state";
import { replicaStopped } from "../common/log-errors.ts";
import { type Caller, type ReadRequest, refusal, type RunResult, runResult, valueAt } from "../requests/caller.ts";
import type { WriteTimes } from "../requests/write-times.ts";
import { type Batch, failureItem, readItem, localReplyItem } from "./batch.ts";
import type { AppliedCommands } from "./forwarded-results.ts";
import type { HeldReads } from "./held-reads.ts";
import { OwedReplies, type Reply, replyOfRead, replyOfRun, sendReply } from "./owed-replies.ts";
import type { RememberedRecords } from "./remembered-records.ts";

/** The progress of answering a batch. */
interface Progress {
  item: number;
  applied: number;
  readsAnswered: number;
  failuresAnswered: number;
}

/**
 * Replies are sent after this many commands, or at the end of their record. A write to a socket between any two commands
 * would evict the state machine from the processor's caches, which costs scripts a tenth of their speed.
 */
const unflushedItemsMax = 64;

export class Applier {
  readonly #machine: AppliedCommands;
  /** The remembered outcomes of forwarded records. Undefined in a remote shard. */
  readonly #remembered: RememberedRecords | undefined;
  /** Results of runs with several callers, by command index; only the present record's are valid. */
  readonly #runs: (RunResult | undefined)[] = [];
  /** Callers whose commands wait behind a transaction over shards. */
  readonly owed: OwedReplies;
  /** The batch whose callers are being answered. */
  answering: Batch | undefined;
  readonly #nowMs: () => number;
  readonly #times: WriteTimes | undefined;
  /** True if the replies of the present record are timed. */
  #isTimed = false;
  #replyMs = 0;
  /** The callers that have got replies since the item `#flushedItem` of the present record. */
  readonly #unflushed: Caller[] = [];
  #flushedItem = 0;

  constructor(
    machine: AppliedCommands,
    nowMs: () => number,
    times: WriteTimes | undefined,
    remembered?: RememberedRecords,
    heldReads?: HeldReads,
  ) {
    this.#machine = machine;
    this.#remembered = remembered;
    this.#nowMs = nowMs;
    this.#times = times;
    this.owed = new OwedReplies(machine, nowMs, heldReads);
  }

  /**
   * Applies every command of the record at `position` and answers every item, in order. Call it after `beginRecord` has
   * returned "apply".
   */
  applyAndAnswer(batch: Batch, position: Lsn): void {
    const { itemCount } = batch;
    this.#isTimed = this.#times?.committed(batch, itemCount) === true;
    this.answering = batch;
    this.#replyMs = 0;
    this.#flushedItem = 0;
    this.#applyAndAnswer(batch, position);
    this.answering = undefined;
    if (!this.#isTimed) return;
    this.#isTimed = false;
    this.#times?.answered(this.#nowMs() - batch.committedMs - this.#replyMs, this.#replyMs, itemCount);
  }

  /** Ends a series of replies to one caller, before the record's item `item`. */
  #endSeries(caller: Caller, item: number): void {
    this.#unflushed.push(caller);
    if (item - this.#flushedItem < unflushedItemsMax) return;
    this.#flushedItem = item;
    this.#flush();
  }

  #flush(): void {
    const startMs = this.#isTimed ? this.#nowMs() : 0;
    for (const caller of this.#unflushed.splice(0)) caller.flush();
    if (this.#isTimed) this.#replyMs += this.#nowMs() - startMs;
  }

  #applyAndAnswer(batch: Batch, position: Lsn): void {
    const machine = this.#machine;
    if (batch.tooLarge !== undefined && machine.remainingCommands === 0) {
      this.endRecord();
      this.failAll(batch, batch.tooLarge, batch.tooLarge);
      return;
    }
    const progress = { item: 0, applied: 0, readsAnswered: 0, failuresAnswered: 0 };
    try {
      if (this.owed.isEmpty) this.#answerDirectly(batch, position, progress);
      if (progress.item < batch.itemCount) this.#answerBehindOthers(batch, position, progress);
    } catch (error) {
      if (error instanceof ApplyFailure) this.#failRest(batch, progress.item - 1, error);
      throw error;
    } finally {
      this.#flush();
    }
    invariant(machine.remainingCommands === 0, `${machine.remainingCommands} commands have no caller`);
    this.endRecord();
  }

  /** The command of item `from` has thrown. Another replica may apply it and the later ones, so they are in doubt. */
  #failRest(batch: Batch, from: number, failure: ApplyFailure): void {
    const stopped = replicaStopped(failure);
    this.failAll(batch, new QuipuError("INDOUBT", `${stopped.message}; the change may have been made`), stopped, from);
  }

  /**
   * Like {@link Applier.applyAndAnswer}, for a record whose callers are on another node, or have already got INDOUBT.
   */
  applyUnanswered(): void {
    while (this.#machine.remainingCommands > 0) this.#machine.applyNext();
    this.endRecord();
  }

  /** Called after the last command of every record. Answers the waiting commands and reads that now have an outcome. */
  endRecord(): void {
    const machine = this.#machine;
    // Release reads before the commands that have waited, because those may be later commands of the same callers.
    if (!this.owed.isEmpty) this.owed.releaseReads();
    const remembered = this.#remembered?.awaitsCommands === true ? this.#remembered : undefined;
    if (!this.owed.isEmpty || remembered !== undefined) {
      for (let resumed = machine.resumeNext(); resumed !== undefined; resumed = machine.resumeNext()) {
        remembered?.resumed(resumed);
        this.owed.resumed(resumed);
      }
    }
    machine.endRecord();
  }

  /** The fast path, while no caller is owed a reply. Returns after the first command or read that has to wait. */
  #answerDirectly(batch: Batch, position: Lsn, progress: Progress): void {
    const machine = this.#machine;
    let applied = 0;
    let readsAnswered = 0;
    let failuresAnswered = 0;
    let item = 0;
    let last: Caller | undefined;
    while (item < batch.itemCount) {
      const caller = batch.caller(item);
      const tag = batch.tag(item);
      const commandId = batch.index(item++);
      if (last !== caller) {
        if (last !== undefined) this.#endSeries(last, item);
        last = caller;
      }
      if (commandId >= 0) {
        if (commandId < applied) {
          this.#answerFolded(caller, tag, commandId);
          continue;
        }
        applied += 1;
        progress.item = item;
        const result = machine.applyNext();
        if (result === commandWasRun) {
          if (machine.run.count > 1) this.#runs[commandId] = runResult(machine.run, 1);
          answerFirst(caller, tag, machine.run);
        } else if (result === commandHasOutcome) caller.deliver(tag, machine.outcome);
        else {
          this.#wait(batch, position, commandId, caller, tag);
          break;
        }
      } else if (commandId === localReplyItem) {
        caller.localReply(tag);
      } else if (commandId === readItem) {
        this.read(caller, tag, batch.reads[readsAnswered++] as ReadRequest);
        if (!this.owed.isEmpty) break;
      } else {
        caller.fail(tag, batch.failures[failuresAnswered++] as QuipuError);
      }
    }
    if (last !== undefined) this.#endSeries(last, item);
    Object.assign(progress, { item, applied, readsAnswered, failuresAnswered });
  }

  /** The slow path, while some callers are owed replies. Their new replies wait behind the earlier ones. */
  #answerBehindOthers(batch: Batch, position: Lsn, progress: Progress): void {
    const machine = this.#machine;
    let last: Caller | undefined;
    while (progress.item < batch.itemCount) {
      const item = progress.item++;
      const caller = batch.caller(item);
      const tag = batch.tag(item);
      if (last !== undefined && last !== caller) this.#endSeries(last, item);
      last = caller;
      this.owed.releaseReads(caller);
      const commandId = batch.index(item);
      if (commandId >= progress.applied) {
        progress.applied += 1;
        const result = machine.applyNext();
        if (result === commandWaits) this.#runs[commandId] = undefined;
        else if (result === commandHasOutcome) {
          this.#reply(caller, tag, { type: "outcome", outcome: machine.outcome }, !batch.isStep(commandId));
          continue;
        } else this.#runs[commandId] = runResult(machine.run, 0);
      }
      if (commandId >= 0) {
        const run = this.#runs[commandId];
        if (run === undefined) this.#wait(batch, position, commandId, caller, tag);
        else this.#reply(caller, tag, replyOfRun(run, run.next++), true);
      } else if (commandId === localReplyItem) this.#reply(caller, tag, { type: "localReply" }, true);
      else if (commandId === readItem) {
        this.read(caller, tag, batch.reads[progress.readsAnswered++] as ReadRequest);
      } else this.fail(caller, tag, batch.failures[progress.failuresAnswered++] as QuipuError);
    }
    if (last !== undefined) this.#endSeries(last, progress.item);
  }

  #wait(batch: Batch, lsn: Lsn, index: number, caller: Caller, tag: number): void {
    this.#runs[index] = undefined;
    this.owed.wait({ lsn, command: index }, caller, tag, !batch.isStep(index));
  }

  /**
   * Answers a read whose position is reached. It may still have to wait for a transaction, or for its caller's earlier
   * replies.
   */
  read(caller: Caller, tag: number, request: ReadRequest): void {
    if (!this.owed.takesRead(caller, tag, request))
      sendReply(caller, tag, replyOfRead(this.#machine, request.operation));
  }

  /** Fails a request, after the replies that its caller is owed already. */
  fail(caller: Caller, tag: number, error: QuipuError): void {
    this.#reply(caller, tag, { type: "failure", error }, true);
  }

  /** Sends a reply. If `isInOrder`, it waits behind the replies that the caller is owed already. */
  #reply(caller: Caller, tag: number, reply: Reply, isInOrder: boolean): void {
    if (isInOrder && this.owed.owes(caller)) this.owed.put(caller, tag, reply);
    else sendReply(caller, tag, reply);
  }

  /** Answers a batch with nothing to log, from the present state: it has only reads, local replies and refusals. */
  answerWithoutRecord(batch: Batch): void {
    let readsAnswered = 0;
    let failuresAnswered = 0;
    forEachItem(batch, 0, (caller, tag, index) => {
      if (index === localReplyItem) this.#reply(caller, tag, { type: "localReply" }, true);
      else if (index === readItem) this.read(caller, tag, batch.reads[readsAnswered++] as ReadRequest);
      else this.fail(caller, tag, batch.failures[failuresAnswered++] as QuipuError);
    });
  }

  /**
   * Fails every item from `from` on, except local replies, because the record is not in the log or its outcome is
   * unknown. Writes get `error`. Reads and refused commands changed nothing, so they get a definite error: reads get
   * `ofReads`, and refused commands their own reason.
   */
  failAll(batch: Batch, error: QuipuError, ofReads: QuipuError, from: number = 0): void {
    let failuresAnswered = 0;
    for (let item = 0; item < from; item++) if (batch.index(item) === failureItem) failuresAnswered++;
    forEachItem(batch, from, (caller, tag, index) => {
      if (index === localReplyItem) this.#reply(caller, tag, { type: "localReply" }, true);
      else if (index === readItem) this.fail(caller, tag, ofReads);
      else if (index === failureItem) this.fail(caller, tag, batch.failures[failuresAnswered++] as QuipuError);
      else {
        this.#reply(
          caller,
          tag,
          { type: "failure", error: batch.isRead(index) ? ofReads : error },
          !batch.isStep(index),
        );
      }
    });
  }

  #answerFolded(caller: Caller, tag: number, index: number): void {
    const run = this.#runs[index] as RunResult;
    const ordinal = run.next++;
    if (ordinal >= run.admitted) {
      caller.deliver(tag, run.rejection);
      return;
    }
    caller.deliverInteger(tag, valueAt(run.first, run.delta, ordinal));
  }
}

/** Calls `answer` for every item from `from` on, in order, and flushes after each series of items of one caller. */
function forEachItem(batch: Batch, from: number, answer: (caller: Caller, tag: number, index: number) => void): void {
  const { itemCount } = batch;
  for (let item = from; item < itemCount; item++) {
    const caller = batch.caller(item);
    answer(caller, batch.tag(item), batch.index(item));
    if (item + 1 === itemCount || batch.caller(item + 1) !== caller) caller.flush();
  }
}

/** Answers the first, or only, caller of a run. */
function answerFirst(caller: Caller, tag: number, run: RunOutcome): void {
  if (run.admitted > 0) caller.deliverInteger(tag, run.first);
  else caller.deliver(tag, refusal(run));
}
