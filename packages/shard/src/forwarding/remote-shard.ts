/**
 * The request handler for a shard of which this node has no replica (docs/design/sharding.md#forwarding). Like a
 * replica, it builds records from its callers' commands, under its own writer identity. The forwarding service of a
 * node with a replica appends them and returns the outcomes:
 *
 *   caller → batcher → proposer → service-link ──► service → log → its replica
 *   caller ◄ applier ◄ remote-commands ◄────────── outcomes of the whole record
 *
 * One record is in flight at a time, and commands gather for the next one meanwhile. If the service fails, the proposer
 * sends that record to the next service. Its id makes the repetition safe.
 */
import type { MemberId } from "@quipu/consensus";
import {
  ByteReader,
  type Clock,
  DecodeError,
  invariant,
  InvariantViolation,
  type Lsn,
  lsn,
  QuipuError,
  type Random,
  sleep,
} from "@quipu/core";
import type { Appended } from "@quipu/log";
import {
  type CommandId,
  commandWaits,
  commandWasRun,
  defaultLimits,
  featureLevelOf,
  type OutcomeValue,
  readRecordId,
  type Resumed,
  type RunOutcome,
} from "@quipu/state";
import type { ClusterFailpoint } from "../common/failpoint.ts";
import { type ReplicaLimits, sharedReplicaLimits } from "../common/limits.ts";
import { notInTime } from "../common/log-errors.ts";
import type { Decision } from "../decisions/decisions.ts";
import { Applier } from "../replica/applier.ts";
import type { Batch } from "../replica/batch.ts";
import { BatchQueue } from "../replica/batch-queue.ts";
import { Batcher } from "../replica/batcher.ts";
import { type AppliedCommands, Result, returnedCommand } from "../replica/forwarded-results.ts";
import type { StampClock } from "../replica/log-clock.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { ReturnedRequest } from "../replica/returned-requests.ts";
import type { Caller, HandlerRequest, ShardHandler, ShardSummary } from "../requests/caller.ts";
import type { SearchResult, ShardSearch } from "../requests/shard-search.ts";
import type { WriteGate } from "../requests/write-gate.ts";
import type { RecordTimes, WriteTimes } from "../requests/write-times.ts";
import type { ShardLink } from "../snapshot/settings.ts";
import { RemoteReads } from "./remote-reads.ts";
import { RemoteState, RemoteSummary } from "./remote-summary.ts";
import type { ForwardedAnswer } from "./requests.ts";
import { ServiceLink } from "./service-link.ts";

export interface RemoteShardOptions {
  readonly shard: number;
  readonly link: ShardLink;
  readonly clock: Clock;
  readonly random: Random;
  /**
   * Returns the identity under which records are written: durable, and new for each remote shard. Called when the first
   * command arrives.
   */
  readonly identity: () => Promise<WriterIdentity>;
  /** Nodes with a replica of the shard. */
  readonly replicas: () => readonly MemberId[];
  /** Returns the epoch under which this node's clients send their commands to the shard. */
  readonly epoch: () => number;
  /**
   * Called with requests that were sent under `epoch` and refused because the shard was split. If the list is empty,
   * the owner must call {@link RemoteShard.changeOver}.
   */
  readonly onReturned: (epoch: number, returned: readonly ReturnedRequest[]) => void;
  /**
   * Called when a later writer of this node has begun, so that the records of this one are void. The remote shard has
   * stopped, and the owner opens a new one.
   */
  readonly onReplaced: () => void;
  /** Returns the clock for the timestamps of records, or undefined while this node starts. */
  readonly logClock: () => StampClock | undefined;
  /** Returns the cluster's feature level, as far as this node supports it. */
  readonly featureLevel?: () => number;
  readonly limits?: Pick<ReplicaLimits, "recordBytesTarget" | "commandBytesMax" | "shortRecordBytesMax"> | undefined;
  readonly writeTimes?: WriteTimes | undefined;
  readonly gate?: WriteGate | undefined;
  readonly failpoint?: ClusterFailpoint | undefined;
}

/** The timeout of a search: enough for several million counters on a busy node. */
const searchMsMax = 60_000;
/** A search whose answer is lost within this time is repeated. */
const searchRetryMsMax = 5_000;
/** The pause before the remote shard tries again to get its identity and a clock. */
const beginRetryMs = 50;

/** The decisions that may be on their way to the leader. It is well below the window of `forwardedCalls`. */
const decidingMax = 1_024;

/** The encoded results of a record, or `lost` if it was applied but no replica remembers the outcomes. */
type Results = Uint8Array | "lost";

export class RemoteShard implements ShardHandler {
  readonly machine = undefined;
  readonly summary: ShardSummary;
  readonly #options: RemoteShardOptions;
  readonly #link: ServiceLink;
  readonly #state: RemoteState;
  readonly #commands = new RemoteCommands();
  readonly #applier: Applier;
  readonly #batches: BatchQueue;
  readonly #batcher: Batcher;
  readonly #reads: RemoteReads;
  readonly #waiting: WaitingCommands;
  /** The nodes that do not remember the outcomes of the record in flight. */
  readonly #forgottenBy = new Set<MemberId>();
  /** True if the service has reported that the record in flight is void, because the shard was split. */
  #isRecordVoid = false;
  #deliveringLsn: Lsn = lsn(0);
  /**
   * The highest position that a reply to a client of this node has reflected. Reads never see an older state, whichever
   * service answers.
   */
  #seen = 0;
  /** Returns the applied position of the node's own replica, while that replica finishes its last requests. */
  #seenHere: () => number = () => 0;
  #deciding = 0;
  #hasAskedIdentity = false;
  #lastClock: StampClock = { nowMs: () => 0, clockMs: () => 0, isClockHeard: false };
  #isStopped = false;

  constructor(options: RemoteShardOptions) {
    this.#options = options;
    const { shard, link, clock, random, replicas, writeTimes } = options;
    const limits: ReplicaLimits = { ...sharedReplicaLimits, ...options.limits };
    const state = new RemoteState(clock, options.featureLevel);
    this.#state = state;
    this.#link = new ServiceLink({ shard, link, clock, random, replicas, onReport: (report) => state.heard(report) });
    this.summary = new RemoteSummary(this.#link, state, () => this.stampNowMs(), clock);
    this.#applier = new Applier(this.#commands, () => clock.monotonicMs(), writeTimes);
    const stepsMax = (): number => options.gate?.resources.stepsMax ?? defaultLimits.requestStepsMax;
    this.#batches = new BatchQueue(limits, random.uint32(), { isShared: true }, stepsMax);
    const late = (text: string): QuipuError => notInTime({ isLeaderless: () => state.isLeaderless }, text);
    this.#batcher = new Batcher({
      log: { append: (records) => this.#append(records), chain: () => ({ version: 0, segments: [] }) },
      clock,
      identity: { node: link.member, incarnation: 0, isRemote: true },
      limits,
      batches: this.#batches,
      applier: this.#applier,
      knownLevel: { knows: (command) => featureLevelOf(command) <= state.featureLevel },
      gate: options.gate,
      logsReads: true,
      write: (batch) =>
        this.#batcher.proposer.submit(
          batch,
          this.stampNowMs(),
          { level: state.featureLevel, epoch: options.epoch(), stepsMax: stepsMax() },
          this.#logClock,
        ),
      isBehind: () => false,
      late,
    });
    const deadlineMs = limits.requestDeadlineMs;
    const onPosition = (position: Lsn): void => this.#delivers(position);
    const { epoch, onReturned } = options;
    this.#reads = new RemoteReads({
      link: this.#link,
      clock,
      seen: () => this.seen,
      epoch,
      onReturned,
      deadlineMs,
      late,
      onPosition,
    });
    this.#waiting = new WaitingCommands({
      link: this.#link,
      clock,
      deadlineMs,
      onEnded: (ended) => {
        for (const { commandId, results } of ended) this.#commands.resume(commandId, results);
        this.#applier.endRecord();
        this.#batcher.checkDrained();
      },
    });
  }

  /** The time for which this node's oldest record has been waiting to be applied, or 0 if there is none. */
  get waitingMs(): number {
    return this.#batcher.proposer.waitingMs;
  }

  /** The number of commands of this node's clients that were answered. */
  get commandsAnswered(): number {
    return this.#batches.finishedCalls + this.#reads.answered;
  }

  // RequestHandler

  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    if (request.type === "read" && this.#options.gate?.stopsRead(caller, tag, request) === true) return;
    if (request.type === "read") this.#reads.add(caller, tag, request.operation, undefined);
    else if (request.type === "readAfter") this.#reads.add(caller, tag, request.operation, request.position);
    else {
      if (!this.#hasAskedIdentity) void this.#begin();
      this.#batcher.submit(caller, tag, request);
    }
  }

  async #begin(): Promise<void> {
    this.#hasAskedIdentity = true;
    void this.#batcher.hold();
    const { identity, clock } = this.#options;
    const pause = (): Promise<void> => sleep(clock, beginRetryMs);
    while (!this.#isStopped) {
      try {
        // Wait for a clock. Otherwise the first record of a log would start log time in the past.
        if (this.#options.logClock() === undefined) await pause();
        else {
          this.#batcher.proposer.beginAs({ ...(await identity()), isRemote: true });
          return this.#batcher.resume();
        }
      } catch (error) {
        // For example, the disk is full. Callers that have waited too long get a timeout.
        if (!(error instanceof QuipuError)) throw error;
        await pause();
      }
    }
  }

  readableNow(): undefined {
    return undefined;
  }

  #delivers(position: Lsn): void {
    this.#deliveringLsn = position;
    this.#seen = Math.max(this.#seen, position);
  }

  /** The position up to which clients of this node have seen the state. */
  get seen(): number {
    return Math.max(this.#seen, this.#seenHere());
  }

  get deliveringLsn(): Lsn {
    return this.#deliveringLsn;
  }

  get deliveringTimes(): RecordTimes | undefined {
    return this.#applier.answering;
  }

  get overloaded(): boolean {
    return this.#batcher.overloaded || this.#state.isOverloaded;
  }

  stampNowMs(): number {
    return Math.max(this.#state.logTimeMs, this.#logClock.nowMs());
  }

  /** True if a node that may have a replica of the shard is reachable. */
  get hasReachableReplica(): boolean {
    return this.#link.candidates.length > 0;
  }

  /** True if the shard's log had no leader at the last reply of a service, or if none has replied yet. */
  get isLeaderless(): boolean {
    return this.#state.isLeaderless;
  }

  async search(search: ShardSearch): Promise<SearchResult> {
    const { clock } = this.#options;
    const untilMs = clock.monotonicMs() + searchRetryMsMax;
    do {
      try {
        const { answer } = await this.#link.ask({ type: "search", search }, searchMsMax);
        if (answer.type === "searched") return answer.result;
        break;
      } catch (error) {
        // A search is safe to repeat, and its caller must not take a lost answer for a change in doubt.
        if (!(error instanceof QuipuError) || error.outcome === "definite") throw error;
        await sleep(clock, repeatMs);
      }
    } while (clock.monotonicMs() < untilMs);
    throw new QuipuError("OVERLOADED", "the node that serves this shard did not search the shard; retry");
  }

  /**
   * Has the shard's leader put a decision into its own record. This also serves a node that has a replica. Returns
   * undefined if the decision should take the ordinary path. The promise never rejects.
   */
  decide(
    decision: Decision,
    user: string | undefined,
    leader: MemberId | undefined,
  ): Promise<OutcomeValue | QuipuError> | undefined {
    const { gate, epoch } = this.#options;
    if (this.#deciding >= decidingMax || gate?.refusal !== undefined || !this.hasReachableReplica) return undefined;
    if (leader !== undefined) this.#link.prefer(leader);
    this.#deciding += 1;
    return this.#link
      .ask({ type: "decision", epoch: epoch(), user: user ?? "", decision })
      .then(
        ({ answer }) => (answer.type === "decided" ? answer.outcome : unknown("the leader has sent a wrong answer")),
        (error: QuipuError) => error,
      )
      .finally(() => (this.#deciding -= 1));
  }

  get #logClock(): StampClock {
    this.#lastClock = this.#options.logClock() ?? this.#lastClock;
    return this.#lastClock;
  }

  // Splits

  /**
   * Called after the shard was split. When no record of the old epoch is in flight any more, calls `finish` with all
   * commands that were not executed. The clients of this node must use the new map when `finish` returns.
   */
  async changeOver(finish: (returned: readonly ReturnedRequest[]) => void): Promise<void> {
    const { proposer } = this.#batcher;
    void this.#batcher.hold();
    await this.#batcher.until(() => this.#applier.owed.isEmpty && (proposer.inFlight === 0 || this.#isRecordVoid));
    this.#isRecordVoid = false;
    // A stop has answered all callers.
    finish(this.#isStopped ? [] : this.#batcher.returnAll(this.#options.epoch()));
    this.#batcher.resume();
  }

  // Life cycle

  /** Resolves once everything submitted so far is answered. */
  drain(): Promise<void> {
    return this.#batcher.drain();
  }

  /**
   * Called when the node's own replica is about to be removed. Accepts commands, and sends them once `finished`
   * resolves.
   */
  async followReplica(finished: Promise<void>, appliedLsn: () => Lsn): Promise<void> {
    void this.#batcher.hold();
    this.#seenHere = appliedLsn;
    await finished.catch(() => undefined);
    this.#seen = this.seen;
    this.#seenHere = (): number => 0;
    this.#batcher.resume();
  }

  /**
   * Hands over to the node's new replica. When no record is in flight, calls `adopt` with the commands that have
   * arrived meanwhile, and the request handler changes. If `adopt` returns false, the commands stay here.
   */
  async handOver(adopt: (batches: readonly Batch[]) => boolean): Promise<void> {
    await this.#batcher.hold();
    const batches = this.#batcher.handOver();
    if (!adopt(batches)) this.#batcher.adopt(batches);
    this.#batcher.resume();
  }

  /**
   * Stops, and fails all unanswered requests: with INDOUBT if their record may be in the log, otherwise with the
   * definite error `reason`.
   */
  close(reason: QuipuError = new QuipuError("SHUTTING_DOWN", "the server is stopping")): void {
    if (this.#isStopped) return;
    this.#isStopped = true;
    this.#batcher.stop(reason);
    this.#reads.close(reason);
    this.#waiting.close();
    this.#link.close(reason);
  }

  // Records

  /**
   * The `append` that the proposer calls in place of the log's. It answers the record's callers, or rejects so that the
   * proposer repeats or refuses the record.
   */
  async #append([record]: readonly Uint8Array[]): Promise<Appended> {
    const { proposer } = this.#batcher;
    const [batch] = proposer.unresolved;
    const id = record && readRecordId(record);
    invariant(id !== undefined && batch?.number === id.number, "a remote shard has one record in flight");
    const appended = { first: lsn(batch.number), last: lsn(batch.number) };
    if (this.#options.failpoint === "new-service-gets-no-record" && batch.copies > 1) return appended;
    const { answer, service } = await this.#link.ask({ type: "record", record: batch.record });
    if (this.#isStopped) return appended;
    if (answer.type === "split") {
      // The record stays unresolved until the clients of this node have the new map.
      this.#isRecordVoid = true;
      this.#options.onReturned(id.epoch, []);
      this.#batcher.checkDrained();
    } else {
      const results = this.#resultsOf(batch, answer, service);
      this.#forgottenBy.clear();
      proposer.resolve(batch.number);
      this.#batcher.finish(batch, () => this.#answer(batch, results));
      this.#waiting.add(this.#commands.takeWaiting());
      this.#batcher.requestClose();
    }
    return appended;
  }

  #resultsOf(batch: Batch, answer: ForwardedAnswer, service: MemberId): Results {
    if (answer.type === "applied") {
      try {
        if (hasIndexes(batch, this.#commands.check(answer.results).count)) return answer.results;
      } catch (error) {
        if (!(error instanceof DecodeError)) throw error;
      }
    }
    if (answer.type === "replaced") {
      this.close(new QuipuError("OVERLOADED", "this node now writes to the shard under a new name; retry"));
      this.#options.onReplaced();
      throw unknown("a newer writer has started on this node");
    }
    if (!this.#link.askElsewhere(service, this.#forgottenBy)) return "lost";
    throw unknown("the node that serves this shard does not remember the outcomes");
  }

  #answer(batch: Batch, results: Results): void {
    // Its callers were answered long ago.
    if (batch.isGivenUp) return;
    if (results === "lost") {
      const text = "no serving replica remembers the outcome; the change may have been made";
      this.#applier.failAll(batch, new QuipuError("INDOUBT", text), new QuipuError("OVERLOADED", "retry the read"));
      return;
    }
    this.#delivers(this.#commands.begin(results));
    this.#applier.applyAndAnswer(batch, this.#deliveringLsn);
  }
}

/**
 * True if `count` results match the commands of the batch. A record that was too large for the log has no commands
 * there.
 */
function hasIndexes(batch: Batch, count: number): boolean {
  let last = -1;
  for (let item = 0; item < batch.itemCount; item++) last = Math.max(last, batch.index(item));
  return count === last + 1 || (count === 0 && batch.tooLarge !== undefined) || batch.isGivenUp;
}

function unknown(why: string): QuipuError {
  return new QuipuError("LOG_APPEND_UNKNOWN", why);
}

/**
 * Stands in for the state machine in a remote shard: gives the Applier, command by command, the results that a
 * forwarding service has returned for a record.
 */
class RemoteCommands implements AppliedCommands {
  readonly #reader = new ByteReader();
  readonly #result = new Result();
  #remaining = 0;
  #position: Lsn = lsn(0);
  #command = 0;
  /** Commands of the present record whose outcomes come later. */
  #waiting: CommandId[] = [];
  readonly #resumed: { readonly commandId: CommandId; readonly results: Uint8Array | undefined }[] = [];

  /**
   * Validates encoded results. Returns their number and the position of their record. Throws DecodeError if they are
   * malformed.
   */
  check(results: Uint8Array): { readonly position: Lsn; readonly count: number } {
    this.#reader.reset(results);
    const position = lsn(this.#reader.varint());
    const count = this.#reader.varint();
    for (let left = count; left > 0; left--) this.#result.read(this.#reader);
    if (this.#reader.remaining > 0) throw new DecodeError(`${this.#reader.remaining} bytes behind the results`);
    return { position, count };
  }

  /** Starts to read results that passed {@link RemoteCommands.check}. Returns the position of their record. */
  begin(results: Uint8Array): Lsn {
    this.#reader.reset(results);
    this.#position = lsn(this.#reader.varint());
    this.#remaining = this.#reader.varint();
    this.#command = 0;
    return this.#position;
  }

  get remainingCommands(): number {
    return this.#remaining;
  }

  applyNext(): 0 | 1 | 2 {
    this.#remaining -= 1;
    const result = this.#result.read(this.#reader);
    if (result === commandWaits) this.#waiting.push({ lsn: this.#position, command: this.#command });
    this.#command += 1;
    return result;
  }

  get run(): RunOutcome {
    return this.#result.run;
  }

  get outcome(): OutcomeValue {
    return this.#result.outcome;
  }

  /** Returns the commands that have begun to wait since the last call. */
  takeWaiting(): readonly CommandId[] {
    const waiting = this.#waiting;
    if (waiting.length > 0) this.#waiting = [];
    return waiting;
  }

  /**
   * Queues the result of a command that has waited, for the Applier's `endRecord` to deliver. `results` is undefined if
   * no replica remembers it.
   */
  resume(commandId: CommandId, results: Uint8Array | undefined): void {
    this.#resumed.push({ commandId, results });
  }

  resumeNext(): Resumed | undefined {
    const next = this.#resumed.shift();
    if (next === undefined) return undefined;
    const { commandId, results } = next;
    if (results === undefined) return { ...commandId, type: "outcome", outcome: { type: "error", code: "INDOUBT" } };
    const bytes = returnedCommand(results);
    if (bytes !== undefined) return { ...commandId, type: "returned", bytes };
    this.#reader.reset(results);
    const result = this.#result.read(this.#reader);
    invariant(result !== commandWaits, `command ${commandId.lsn}/${commandId.command} waits again`);
    return result === commandWasRun
      ? { ...commandId, type: "run", run: this.#result.run }
      : { ...commandId, type: "outcome", outcome: this.#result.outcome };
  }

  endRecord(): void {
    this.#resumed.length = 0;
  }

  read(): never {
    throw new InvariantViolation(
      "a remote shard has no state to read: its reads are commands of a record, or are forwarded",
    );
  }

  waitingBefore(): never {
    throw new InvariantViolation("a remote shard does not know which commands wait");
  }
}

interface WaitingCommand {
  readonly commandId: CommandId;
  /** The deadline after which the caller no longer waits for the outcome. */
  readonly untilMs: number;
  readonly forgottenBy: Set<MemberId>;
}

const repeatMs = 20;
/** The maximum number of commands in one request. */
const commandIdsMax = 4096;

interface WaitingCommandsOptions {
  readonly link: ServiceLink;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  readonly deadlineMs: number;
  /** Called with commands that have ended. `results` is undefined if no replica remembers the outcome. */
  readonly onEnded: (
    ended: readonly { readonly commandId: CommandId; readonly results: Uint8Array | undefined }[],
  ) => void;
}

/**
 * Fetches the outcomes of a remote shard's commands that wait behind a transaction: their records have been applied,
 * but their outcomes come later. Asks the present forwarding service, and other services if that one has failed or
 * forgotten them.
 */
class WaitingCommands {
  readonly #options: WaitingCommandsOptions;
  #isClosed = false;

  constructor(options: WaitingCommandsOptions) {
    this.#options = options;
  }

  add(commandIds: readonly CommandId[]): void {
    const untilMs = this.#options.clock.monotonicMs() + this.#options.deadlineMs;
    const commands = commandIds.map((commandId) => ({ commandId, untilMs, forgottenBy: new Set<MemberId>() }));
    for (let at = 0; at < commands.length; at += commandIdsMax) void this.#ask(commands.slice(at, at + commandIdsMax));
  }

  close(): void {
    this.#isClosed = true;
  }

  /** Asks for the outcomes until all commands have ended or timed out. */
  async #ask(commands: readonly WaitingCommand[]): Promise<void> {
    const { link, clock } = this.#options;
    for (let left = commands; left.length > 0;) {
      try {
        const { answer, service } = await link.ask({
          type: "waiting",
          commandIds: left.map(({ commandId }) => commandId),
        });
        if (answer.type === "waited") left = this.#end(left, answer.ended, service);
      } catch {
        // No command has ended within the timeout of the request, or the service has failed.
        await sleep(clock, repeatMs);
      }
      const nowMs = clock.monotonicMs();
      if (this.#isClosed) return;
      left = left.filter(({ untilMs }) => untilMs > nowMs);
    }
  }

  /** Reports the commands that have ended, and returns those that still wait. */
  #end(
    commands: readonly WaitingCommand[],
    answers: readonly { readonly index: number; readonly results: Uint8Array | undefined }[],
    service: MemberId,
  ): readonly WaitingCommand[] {
    const { link, onEnded } = this.#options;
    const ended = new Map<WaitingCommand, Uint8Array | undefined>();
    for (const { index, results } of answers) {
      const command = commands[index];
      if (command === undefined) continue;
      if (results !== undefined || !link.askElsewhere(service, command.forgottenBy)) ended.set(command, results);
    }
    onEnded([...ended].map(([{ commandId }, results]) => ({ commandId, results })));
    return commands.filter((command) => !ended.has(command));
  }
}
