/**
 * Collects the commands of this node's callers in batches, and writes each batch as a record. Fails requests that have
 * waited too long.
 *
 * Both a replica and a remote shard use it. They differ in where the records go, and where the outcomes come from.
 */
import { type Clock, InternalError, QuipuError, TurnTask } from "@quipu/core";
import { type Command, commandsOf, type CounterMachine, featureLevelOf, isSlotChange } from "@quipu/state";
import type { ReplicaLimits } from "../common/limits.ts";
import { awaitsUpgrade } from "../common/log-errors.ts";
import type {
  AddRequest,
  Caller,
  LocalReplyRequest,
  OnceAddRequest,
  ReadRequest,
  WriteRequest,
} from "../requests/caller.ts";
import type { Admitted, WriteGate } from "../requests/write-gate.ts";
import type { Applier } from "./applier.ts";
import { type Batch, localReplyItem } from "./batch.ts";
import type { BatchQueue } from "./batch-queue.ts";
import { Proposer, type ProposerLog } from "./proposer.ts";
import type { WriterIdentity } from "./replica-options.ts";
import { requestsOf, type ReturnedRequest } from "./returned-requests.ts";
import { Screening } from "./screening.ts";

type OrderedRequest = AddRequest | OnceAddRequest | WriteRequest | ReadRequest;

/**
 * A longer command begins a new record. The log may be in a datastore that refuses records of about 1 MiB, and the commands
 * of other clients must not fail with it.
 */
const sharingBytesMax = 384 * 1024;
/** Room in a short record for its header, its trailer, and the name of a command's user. */
const recordOverheadBytesMax = 512;

export interface BatcherOptions {
  readonly log: ProposerLog;
  readonly clock: Clock;
  readonly identity: WriterIdentity;
  readonly limits: ReplicaLimits;
  readonly batches: BatchQueue;
  readonly applier: Applier;
  readonly knownLevel: Pick<KnownLevel, "knows">;
  /** Timestamps the batch and passes it to the proposer. Called only when the proposer has room. */
  readonly write: (batch: Batch) => void;
  /** True if this node has no state to read from, so that ordered reads become commands of the record. */
  readonly logsReads?: boolean;
  readonly gate?: WriteGate | undefined;
  /** Returns true if commands must be refused for a reason of the owner's. Checked once per batch, not per command. */
  readonly isBehind: () => boolean;
  /** Creates the definite error for callers whose command was not written in time. */
  readonly late: (text: string) => QuipuError;
  /** Called after a record was refused and its callers were told. */
  readonly onRefused?: () => void;
}

export class Batcher implements Admitted {
  readonly proposer: Proposer;
  /** If set, resolves to the error for a request that must not get into the log. Returns undefined if it may. */
  screen: ((request: OrderedRequest) => Promise<QuipuError | undefined> | undefined) | undefined;
  readonly #options: BatcherOptions;
  readonly #clock: Clock;
  readonly #limits: ReplicaLimits;
  readonly #batches: BatchQueue;
  readonly #applier: Applier;
  readonly #gate: WriteGate | undefined;
  /** True if commands are refused. Caches the slower checks, which run once per batch and not per command. */
  #refusing = false;
  readonly #closing: TurnTask;
  #cancelWatch: (() => void) | undefined;
  #waiters: { readonly isDone: () => boolean; readonly resolve: () => void }[] = [];
  /** The number of active holds. No records are written while there are any. */
  #holds = 0;
  #stoppedBecause: QuipuError | undefined;
  /** True while the items of a batch are answered that is in no queue any more. */
  #isAnswering = false;

  constructor(options: BatcherOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#limits = options.limits;
    this.#batches = options.batches;
    this.#applier = options.applier;
    this.#gate = options.gate;
    this.#closing = new TurnTask(options.clock, "close", () => this.#closeBatches());
    const hooks = {
      refused: (batch: Batch, error: QuipuError): void => {
        const isShed = error.code === "OVERLOADED" && batch.record.length > this.#limits.shortRecordBytesMax;
        if (isShed) this.#retryShortCommands(batch, error);
        else this.#refuse(batch, error);
        options.onRefused?.();
      },
      ready: (outage?: QuipuError): void => {
        if (outage !== undefined) for (const batch of this.#batches.takeAll()) this.#refuse(batch, outage);
        this.requestClose();
      },
    };
    const { log, clock, identity, limits } = options;
    this.proposer = new Proposer(log, clock, identity, limits, hooks);
  }

  get overloaded(): boolean {
    return this.#refusing || this.#batches.hasTooManyItems;
  }

  /** Accepts a request. It is answered in order, after the caller's unfinished commands. */
  submit(caller: Caller, tag: number, request: OrderedRequest | LocalReplyRequest): void {
    if (request.type === "localReply") this.#batches.open.push(caller, tag, localReplyItem);
    else if (this.#gate?.refusal !== undefined && this.#isOutside(caller, tag, request)) return;
    else if (this.overloaded) this.#batches.open.pushFailure(caller, tag, this.#stoppedBecause ?? overloaded());
    else this.#take(caller, tag, request);
    this.#submitted();
  }

  /** Refuses the request and returns true if the write gate does not admit it. */
  #isOutside(caller: Caller, tag: number, request: OrderedRequest): boolean {
    const refusal = this.#gate?.refusalOf(request);
    if (refusal === undefined) return false;
    if (refusal === this.#gate?.aside && !this.#mayHaveItemOf(caller)) {
      // The record in flight may never be applied here, and must not hold up the other callers.
      this.#applier.fail(caller, tag, refusal);
      caller.flush();
    } else {
      this.#batches.open.pushFailure(caller, tag, refusal);
      this.#submitted();
    }
    return true;
  }

  #mayHaveItemOf(caller: Caller): boolean {
    return this.#isAnswering || [...this.proposer.unresolved, ...this.#batches.all].some((batch) => batch.has(caller));
  }

  /** Adds a request to the open batch. A request that cannot be encoded fails alone. */
  #take(caller: Caller, tag: number, request: OrderedRequest): void {
    try {
      const check = this.screen?.(request);
      this.#encode(caller, tag, request);
      if (check === undefined) return;
      const batch = this.#batches.open;
      (batch.screening ??= new Screening()).add(batch.itemCount - 1, check);
    } catch (error) {
      const batch = this.#batches.open;
      batch.builder.dropUnfinished();
      batch.pushFailure(caller, tag, new InternalError(error, "definite"));
    }
  }

  #encode(caller: Caller, tag: number, request: OrderedRequest): void {
    const batch = this.#batches.open;
    switch (request.type) {
      case "add": {
        const { database, bytes, start, end, delta } = request;
        batch.push(caller, tag, batch.builder.add(database, bytes, start, end, delta, caller.user));
        return;
      }
      case "onceAdd":
        batch.pushOnceAdd(caller, tag, request);
        return;
      case "write":
        if (isSlotChange(request.command)) return this.#takeAlone(caller, tag, request);
        if (!this.#options.knownLevel.knows(request.command)) batch.pushFailure(caller, tag, awaitsUpgrade());
        else if (batch.isEmpty) batch.pushCommand(caller, tag, request.command, this.#limits.commandBytesMax);
        else if (
          !batch.pushIfShort(caller, tag, request.command, Math.min(sharingBytesMax, this.#limits.commandBytesMax))
        )
          this.#takeAlone(caller, tag, request);
        return;
      default:
        if (this.#options.logsReads !== true) batch.pushRead(caller, tag, request);
        else batch.pushLoggedRead(caller, tag, request.operation, this.#limits.commandBytesMax);
    }
  }

  /** Puts a command into a record of its own: a split, or a long command. */
  #takeAlone(caller: Caller, tag: number, { command }: WriteRequest): void {
    this.#batches.closeOpen();
    this.#batches.open.pushCommand(caller, tag, command, this.#limits.commandBytesMax);
    this.#batches.isOpenFull = true;
  }

  #submitted(): void {
    const batch = this.#batches.open;
    if (batch.itemCount === 1) {
      batch.openedMs = this.#clock.monotonicMs();
      this.#watchDeadlines();
    }
    if (this.#batches.pushed()) this.#checkLimits();
    this.requestClose();
  }

  // Batches

  /** Has the waiting batches written in this turn, as far as there is room. */
  requestClose(): void {
    if (!this.#batches.isEmpty) this.#closing.request();
  }

  #closeBatches(): void {
    for (;;) {
      const batch = this.#batches.next();
      if (batch === undefined) return;
      if (this.#stoppedBecause !== undefined) {
        // Requests submitted after the stop are refused, in order.
        this.#refuse(this.#batches.take(), this.#stoppedBecause);
        continue;
      }
      if (this.#holds > 0 || (batch.logs && !this.proposer.hasRoom)) return;
      // A batch that logs nothing still waits behind those in flight, to keep its callers' replies in order.
      if (!batch.logs && this.proposer.inFlight > 0) return;
      const { screening, logs } = batch;
      if (screening?.isDone === false) {
        screening.onDone = () => this.requestClose();
        // Otherwise new requests could keep it waiting for ever.
        if (batch === this.#batches.open) this.#batches.closeOpen();
        return;
      }
      this.#batches.take();
      if (screening !== undefined && screening.refusals.size > 0) this.#takeOut(batch, screening.refusals);
      if (logs) this.#options.write(batch);
      else this.finish(batch, () => this.#applier.answerWithoutRecord(batch));
    }
  }

  /** Builds the batch again, with refusals in the place of some items. */
  #takeOut(batch: Batch, refusals: Screening["refusals"]): void {
    const requests = requestsOf(batch, batch.builder.finish({ ...this.proposer.identity, number: 1 }, 0));
    batch.reset();
    for (const [item, { caller, tag, request }] of requests.entries()) {
      const error = request.type === "refused" ? request.error : refusals.get(item);
      if (error !== undefined) batch.pushFailure(caller, tag, error);
      else if (request.type === "write") batch.pushCommand(caller, tag, request.command, Infinity);
      else if (request.type === "localReply") batch.push(caller, tag, localReplyItem);
      else batch.pushRead(caller, tag, request as ReadRequest);
    }
  }

  /**
   * Puts the items of a long record that the log has shed back at the front of the queue, in short records. Only the commands
   * that fit into none get the error. No later record is in flight, so all replies keep their order.
   */
  #retryShortCommands(shed: Batch, error: QuipuError): void {
    const batches = this.#batches;
    const later = batches.handOver();
    const bytesMax = this.#limits.shortRecordBytesMax - recordOverheadBytesMax;
    const scratch = batches.spare();
    const commands = commandsOf(shed.record);
    for (const [item, { caller, tag, request }] of requestsOf(shed, shed.record).entries()) {
      const command = commands[shed.index(item)];
      scratch.builder.reset();
      if (command !== undefined) scratch.builder.command(command);
      const bytes = scratch.builder.byteLength;
      if (bytes <= bytesMax && batches.open.builder.byteLength + bytes > bytesMax) batches.closeOpen();
      if (bytes > bytesMax) batches.open.pushFailure(caller, tag, error);
      else if (request.type === "refused") batches.open.pushFailure(caller, tag, request.error);
      else if (request.type === "localReply") batches.open.push(caller, tag, localReplyItem);
      else this.#encode(caller, tag, request as OrderedRequest);
      batches.open.openedMs = shed.openedMs;
      batches.pushed();
    }
    batches.closeOpen();
    batches.recycle(scratch);
    for (const batch of later) batches.adopt(batch);
    this.finish(shed, () => undefined);
  }

  #checkLimits(): void {
    this.#refusing =
      this.#stoppedBecause !== undefined ||
      this.#batches.hasTooManyBytes ||
      this.#applier.owed.size > this.#limits.queuedItemsMax ||
      this.#options.isBehind();
  }

  /** Counts the batch's items as finished, calls `answer` to reply to them, and recycles the batch. */
  finish(batch: Batch, answer: () => void): void {
    this.#batches.finished(batch);
    this.#checkLimits();
    const wasAnswering = this.#isAnswering;
    this.#isAnswering = true;
    answer();
    this.#isAnswering = wasAnswering;
    this.#batches.recycle(batch);
    this.checkDrained();
  }

  /** Fails all items of a batch. Reads get `ofReads`, which must be definite, because a read changes nothing. */
  #refuse(batch: Batch, error: QuipuError, ofReads: QuipuError = error): void {
    this.finish(batch, () => this.#applier.failAll(batch, error, ofReads));
  }

  // Splits

  /** Called after the shard was split. Removes and returns all unanswered requests, in order. */
  returnAll(epoch: number): readonly ReturnedRequest[] {
    const { node, incarnation } = this.proposer.identity;
    const taken = [...this.#applier.owed.returnAll()];
    for (const batch of this.proposer.returnAll()) {
      for (const request of requestsOf(batch, batch.record)) taken.push(request);
      this.#batches.finished(batch);
    }
    for (const batch of this.#batches.takeAll()) {
      const record = batch.builder.finish({ node, incarnation, number: 1, epoch }, 0);
      for (const request of requestsOf(batch, record)) taken.push(request);
      this.#batches.finished(batch);
    }
    this.#checkLimits();
    this.checkDrained();
    return taken;
  }

  // Life cycle

  /** True if no record is in flight, and no command waits for one. */
  get isIdle(): boolean {
    return this.proposer.inFlight === 0 && this.#batches.isEmpty;
  }

  owesSince(ms: number): boolean {
    const oldest = this.proposer.unresolved[0] ?? this.#batches.next();
    return !this.#applier.owed.isEmpty || (oldest !== undefined && oldest.openedMs <= ms);
  }

  /** True if no caller is owed a reply. */
  get #isDrained(): boolean {
    return this.isIdle && this.#applier.owed.isEmpty;
  }

  /** Resolves the waiters that are done. Call it after any answer that did not go through {@link Batcher.finish}. */
  checkDrained(): void {
    if (this.#waiters.length === 0) return;
    const done = this.#waiters.filter(({ isDone }) => isDone());
    this.#waiters = this.#waiters.filter((waiter) => !done.includes(waiter));
    for (const { resolve } of done) resolve();
  }

  /** Resolves when `isDone` returns true. It is checked each time a record or an owed reply has ended. */
  #when(isDone: () => boolean): Promise<void> {
    return new Promise((resolve) => void this.#waiters.push({ isDone, resolve }));
  }

  /** Resolves once `isDone` returns true, which may be now, or at a stop. */
  async until(isDone: () => boolean): Promise<void> {
    if (!isDone() && this.#stoppedBecause === undefined) await this.#when(isDone);
  }

  /** Resolves once a record, or the last reply owed, has ended and nothing else is in progress. */
  whenDrained(): Promise<void> {
    return this.#when(() => this.#isDrained);
  }

  /** Resolves once everything submitted so far is answered. The servers must have stopped submitting. */
  async drain(): Promise<void> {
    this.requestClose();
    await this.until(() => this.#isDrained);
  }

  /**
   * Resolves once everything submitted so far is in the log and applied. Commands may still wait there for
   * transactions: later ones on their keys wait behind them.
   */
  async flush(): Promise<void> {
    this.requestClose();
    await this.until(() => this.isIdle);
  }

  // Holding, and handing over between a replica and a remote shard

  /** Keeps accepting commands, but writes none until {@link Batcher.resume}. Resolves when no record is in flight. */
  async hold(): Promise<void> {
    this.#holds += 1;
    if (this.proposer.inFlight > 0) await this.#when(() => this.proposer.inFlight === 0);
  }

  resume(): void {
    this.#holds -= 1;
    // Otherwise the batches follow when the record in flight ends.
    if (this.proposer.inFlight === 0) this.requestClose();
  }

  /** Removes and returns the held batches, in order, for another batcher to answer. */
  handOver(): readonly Batch[] {
    return this.#batches.handOver();
  }

  /**
   * Takes the batches that another batcher has handed over. They come before everything that is submitted from now on.
   */
  adopt(batches: readonly Batch[]): void {
    for (const batch of batches) this.#batches.adopt(batch);
    this.#checkLimits();
    this.#watchDeadlines();
    this.requestClose();
  }

  /**
   * Stops, and fails all unanswered requests: with INDOUBT if their record may be in the log, otherwise with the
   * definite `error`.
   */
  stop(error: QuipuError): void {
    this.#stoppedBecause = error;
    this.#refusing = true;
    this.#cancelWatch?.();
    this.#gate?.admitted.delete(this);
    const indoubt = new QuipuError("INDOUBT", `${error.message}; the change may have been made`, { cause: error });
    this.#applier.owed.giveUp(Infinity, indoubt, error);
    for (const batch of this.proposer.close()) this.#refuse(batch, indoubt, error);
    for (const batch of this.#batches.takeAll()) this.#refuse(batch, error);
    for (const { resolve } of this.#waiters.splice(0)) resolve();
  }

  // Deadlines

  /**
   * Starts the timer that fails late requests, so that callers get an answer in bounded time even if the log makes no
   * progress.
   */
  #watchDeadlines(): void {
    if (this.#cancelWatch !== undefined || this.#stoppedBecause !== undefined) return;
    this.#gate?.admitted.add(this);
    // Check only periodically: an exact timer for each batch would cost more than it is worth.
    const check = (): void => {
      this.#cancelWatch = undefined;
      this.#giveUpLate();
      if (this.#isDrained) this.#gate?.admitted.delete(this);
      else this.#watchDeadlines();
    };
    this.#cancelWatch = this.#clock.setTimer(this.#limits.requestDeadlineMs / 4, check, "periodic");
  }

  /**
   * Fails the requests that are past their deadline, oldest first, so that each caller's replies keep their order.
   * Their records are still appended, because a missing number would void all later records.
   */
  #giveUpLate(): void {
    const openedBeforeMs = this.#clock.monotonicMs() - this.#limits.requestDeadlineMs;
    const text = `the log made no progress within ${this.#limits.requestDeadlineMs} ms`;
    const ofReads = this.#options.late(text);
    const ofWrites = new QuipuError("INDOUBT", `${text}; the change may have been made`);
    this.#applier.owed.giveUp(openedBeforeMs, ofWrites, ofReads);
    for (const batch of [...this.proposer.unresolved]) {
      if (batch.isEmpty || batch.openedMs > openedBeforeMs) continue;
      this.#applier.failAll(batch, ofWrites, ofReads);
      this.#batches.giveUp(batch);
    }
    for (let next = this.#batches.next(); next !== undefined; next = this.#batches.next()) {
      if (next.openedMs > openedBeforeMs) break;
      this.#refuse(this.#batches.take(), this.#options.late(`${text}; nothing was changed`));
    }
    this.checkDrained();
  }
}

function overloaded(): QuipuError {
  return new QuipuError("OVERLOADED", "too many writes are waiting for the log; nothing was changed, retry later");
}

/** The feature level at which a replica writes (docs/design/state-machine.md#feature-levels). */
export class KnownLevel {
  readonly #machine: CounterMachine;
  readonly #ofCluster: () => number;

  constructor(machine: CounterMachine, ofCluster: () => number = () => machine.featureLevelMax) {
    this.#machine = machine;
    this.#ofCluster = ofCluster;
  }

  get level(): number {
    const { featureLevel, featureLevelMax } = this.#machine;
    if (featureLevel >= featureLevelMax) return featureLevel;
    return Math.max(featureLevel, Math.min(this.#ofCluster(), featureLevelMax));
  }

  /** True if the command exists at that level. */
  knows(command: Command): boolean {
    const { level } = this;
    return level >= this.#machine.featureLevelMax || featureLevelOf(command) <= level;
  }
}
