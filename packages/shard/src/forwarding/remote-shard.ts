/**
 * The request handler for a shard of which this node has no replica (docs/design/sharding.md#forwarding). Like a
 * replica, it builds records from its callers' commands, under its own writer identity. The forwarding service of a
 * node with a replica appends them and returns the outcomes:
 *
 *   caller → batcher → proposer → service-link ──► service → log → its replica
 *   caller ◄ applier ◄ remote-commands ◄────────── outcomes of the whole record
 *
 * If the service fails, the proposer sends all records without an outcome to the next service, in order. Record ids
 * make the repetition safe.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, DecodeError, invariant, type Lsn, lsn, QuipuError, type Random } from "@quipu/core";
import type { Appended } from "@quipu/log";
import { featureLevelOf, readRecordId } from "@quipu/state";
import type { ReplicaLimits } from "../common/limits.ts";
import { notInTime } from "../common/log-errors.ts";
import type { RemoteShardFailpoint } from "../common/failpoint.ts";
import { Applier } from "../replica/applier.ts";
import { BatchQueue } from "../replica/batch-queue.ts";
import type { Batch } from "../replica/batch.ts";
import {
  defaultRemoteShardLimits,
  type RemoteShardLimits,
  forwarderRecordsMax,
  forwarderReplicaLimits,
} from "../replica/forwarding-limits.ts";
import { Batcher } from "../replica/batcher.ts";
import type { StampClock } from "../replica/log-clock.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { TakenBack } from "../replica/taken-back.ts";
import type { Caller, HandlerRequest, ShardHandler, ShardSummary } from "../requests/caller.ts";
import type { SearchResult, ShardSearch } from "../requests/shard-search.ts";
import type { WriteGate } from "../requests/write-gate.ts";
import type { RecordTimes, WriteTimes } from "../requests/write-times.ts";
import type { SnapshotLink } from "../snapshot/settings.ts";
import { ServiceLink } from "./service-link.ts";
import { RemoteState } from "./remote-state.ts";
import { RemoteCommands } from "./remote-commands.ts";
import { RemoteReads } from "./remote-reads.ts";
import { RemoteSummary } from "./remote-summary.ts";
import type { ForwardedAnswer } from "./requests.ts";
import { WaitingCommands } from "./waiting-commands.ts";

export interface RemoteShardOptions {
  readonly shard: number;
  readonly link: SnapshotLink;
  readonly clock: Clock;
  readonly random: Random;
  /**
   * Returns the identity under which records are written: durable, and new for each remote shard. Called when the first
   * command arrives.
   */
  readonly identity: () => Promise<WriterIdentity>;
  /** Nodes with a replica of the shard. */
  readonly hosts: () => readonly MemberId[];
  /** Returns the epoch under which this node's clients send their commands to the shard. */
  readonly epoch: () => number;
  /**
   * Called with requests that were sent under `epoch` and refused because the shard was split. If the list is empty,
   * the owner must call {@link RemoteShard.changeOver}.
   */
  readonly onSentBack: (epoch: number, takenBack: readonly TakenBack[]) => void;
  /**
   * Called when a later writer of this node has begun, so that the records of this one are void. The remote shard has
   * stopped, and the owner opens a new one.
   */
  readonly onReplaced: () => void;
  /** Returns the clock for the timestamps of records, or undefined while this node starts. */
  readonly logClock: () => StampClock | undefined;
  readonly limits?: Partial<ReplicaLimits> | undefined;
  readonly remoteShardLimits?: Partial<RemoteShardLimits> | undefined;
  readonly writeTimes?: WriteTimes | undefined;
  readonly gate?: WriteGate | undefined;
  readonly failpoint?: RemoteShardFailpoint | undefined;
}

/** The timeout of a search: enough for several million counters on a busy node. */
const searchMsMax = 60_000;
/** The pause before the remote shard tries again to get its identity and a clock. */
const beginRetryMs = 50;

/** The encoded results of a record, or `lost` if it was applied but no replica remembers the outcomes. */
type Results = Uint8Array | "lost";

export class RemoteShard implements ShardHandler {
  readonly machine = undefined;
  readonly summary: ShardSummary;
  readonly #options: RemoteShardOptions;
  readonly #link: ServiceLink;
  readonly #host: RemoteState;
  readonly #commands = new RemoteCommands();
  readonly #applier: Applier;
  readonly #batches: BatchQueue;
  readonly #batcher: Batcher;
  readonly #reads: RemoteReads;
  readonly #waiting: WaitingCommands;
  /** The results of records that wait for earlier records, by record number. */
  readonly #results = new Map<number, Results>();
  /** By record number: the nodes that do not remember the record's outcomes. */
  readonly #forgottenBy = new Map<number, Set<MemberId>>();
  /** The service has reported that records above this number are void, because the shard was split. */
  #voidAbove = Infinity;
  #onChangeOver: ((takenBack: readonly TakenBack[]) => void) | undefined;
  #deliveringLsn: Lsn = lsn(0);
  /**
   * The highest position that a reply to a client of this node has reflected. Reads never see an older state, whichever
   * service answers.
   */
  #seen = 0;
  /** Returns the applied position of the node's own replica, while that replica finishes its last requests. */
  #seenHere: () => number = () => 0;
  #hasAskedIdentity = false;
  #lastClock: StampClock = { nowMs: () => 0, clockMs: () => 0, isClockHeard: false };
  #isStopped = false;

  constructor(options: RemoteShardOptions) {
    this.#options = options;
    const { shard, link, clock, random, hosts, writeTimes } = options;
    const limits: ReplicaLimits = { ...forwarderReplicaLimits, ...options.limits };
    invariant(
      limits.recordsInFlightMax <= forwarderRecordsMax,
      `replicas remember only ${forwarderRecordsMax} records of a forwarding node`,
    );
    const remoteShardLimits = { ...defaultRemoteShardLimits, ...options.remoteShardLimits };
    const host = new RemoteState(clock);
    this.#host = host;
    this.#link = new ServiceLink({
      shard,
      link,
      clock,
      random,
      hosts,
      limits: remoteShardLimits,
      onWord: (word) => host.heard(word),
    });
    this.summary = new RemoteSummary(this.#link, host, () => this.stampNowMs(), clock, remoteShardLimits.figuresMsMax);
    this.#applier = new Applier(this.#commands, () => clock.monotonicMs(), writeTimes);
    this.#batches = new BatchQueue(limits, random.uint32(), { isShared: true });
    const late = (text: string): QuipuError => notInTime({ isLeaderless: () => host.isLeaderless }, text);
    this.#batcher = new Batcher({
      log: { append: (records) => this.#append(records), chain: () => ({ version: 0, segments: [] }) },
      clock,
      identity: { node: link.member, incarnation: 0, isRemote: true },
      limits,
      batches: this.#batches,
      applier: this.#applier,
      knownLevel: { knows: (command) => featureLevelOf(command) <= host.featureLevel },
      gate: options.gate,
      logsReads: true,
      write: (batch) =>
        this.#batcher.proposer.submit(
          batch,
          this.stampNowMs(),
          { level: host.featureLevel, epoch: options.epoch() },
          this.#logClock,
        ),
      isBehind: () => false,
      late,
    });
    const deadlineMs = limits.requestDeadlineMs;
    const onPosition = (position: Lsn): void => this.#delivers(position);
    const { epoch, onSentBack } = options;
    const ofReads = { epoch, onSentBack, limits: remoteShardLimits, deadlineMs, late, onPosition };
    this.#reads = new RemoteReads({ link: this.#link, clock, ...ofReads });
    this.#waiting = new WaitingCommands({
      link: this.#link,
      clock,
      deadlineMs,
      onEnded: (ended) => {
        for (const { place, results } of ended) this.#commands.resume(place, results);
        this.#applier.endRecord();
        this.#batcher.checkDrained();
        this.#checkChangeOver();
      },
    });
  }

  /** The number of commands of this node's clients that were answered. */
  get commandsAnswered(): number {
    return this.#batches.finishedItems + this.#reads.answered;
  }

  // RequestHandler

  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    if (request.type === "read") this.#reads.add(caller, tag, request.operation, undefined);
    else if (request.type === "readAfter")
      this.#reads.add(caller, tag, request.operation, lsn(Math.max(request.position, this.seen)));
    else {
      if (!this.#hasAskedIdentity) void this.#begin();
      this.#batcher.submit(caller, tag, request);
    }
  }

  async #begin(): Promise<void> {
    this.#hasAskedIdentity = true;
    void this.#batcher.hold();
    const { identity, clock } = this.#options;
    const pause = (): Promise<void> => new Promise((resolve) => void clock.setTimer(beginRetryMs, resolve));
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
    return this.#batcher.overloaded || this.#host.isOverloaded;
  }

  stampNowMs(): number {
    return Math.max(this.#host.logTimeMs, this.#logClock.nowMs());
  }

  /** True if a node that may have a replica of the shard is reachable. */
  get hasHosts(): boolean {
    return this.#link.candidates.length > 0;
  }

  /** True if the shard's log had no leader at the last reply of a service, or if none has replied yet. */
  get isLeaderless(): boolean {
    return this.#host.isLeaderless;
  }

  async search(search: ShardSearch): Promise<SearchResult> {
    const { answer } = await this.#link.ask({ type: "search", search }, searchMsMax);
    if (answer.type === "searched") return answer.result;
    throw new QuipuError("OVERLOADED", "the node that serves this shard did not search the shard; retry");
  }

  get #logClock(): StampClock {
    this.#lastClock = this.#options.logClock() ?? this.#lastClock;
    return this.#lastClock;
  }

  // Splits

  /** The shard's epoch, according to the last reply of a service. */
  get serviceEpoch(): number {
    return this.#host.epoch;
  }

  /**
   * Called after the shard was split. When no record of the old epoch is in flight any more, calls `finish` with all
   * commands that were not executed. The clients of this node must use the new map when `finish` returns.
   */
  changeOver(finish: (takenBack: readonly TakenBack[]) => void): void {
    void this.#batcher.hold();
    this.#onChangeOver = finish;
    this.#checkChangeOver();
  }

  #checkChangeOver(): void {
    const finish = this.#onChangeOver;
    if (finish === undefined || !this.#applier.owed.isEmpty) return;
    if (this.#batcher.proposer.unresolved.some(({ number }) => number <= this.#voidAbove)) return;
    this.#onChangeOver = undefined;
    this.#voidAbove = Infinity;
    finish(this.#batcher.takeBack(this.#options.epoch()));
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
   * Hands over to the node's new replica. When no record is in flight, calls `takeOver` with the commands that have
   * arrived meanwhile, and the request handler changes. If `takeOver` returns false, the commands stay here.
   */
  async handOver(takeOver: (batches: readonly Batch[]) => boolean): Promise<void> {
    await this.#batcher.hold();
    const batches = this.#batcher.handOver();
    if (!takeOver(batches)) this.#batcher.adopt(batches);
    this.#batcher.resume();
  }

  /**
   * Stops, and fails all unanswered requests: with INDOUBT if their record may be in the log, otherwise with the
   * definite error `reason`.
   */
  close(reason: QuipuError = new QuipuError("SHUTTING_DOWN", "the server is stopping")): void {
    if (this.#isStopped) return;
    this.#isStopped = true;
    const changeOver = this.#onChangeOver;
    this.#onChangeOver = undefined;
    this.#batcher.stop(reason);
    this.#reads.close(reason);
    this.#waiting.close();
    this.#link.close(reason);
    // All callers have been answered, so there is nothing to take back.
    changeOver?.([]);
  }

  // Records

  /**
   * The `append` that the proposer calls in place of the log's. Resolves when the outcomes have arrived. Outcomes are
   * delivered in the order of the record numbers.
   */
  async #append([record]: readonly Uint8Array[]): Promise<Appended> {
    const id = record === undefined ? undefined : readRecordId(record);
    invariant(record !== undefined && id !== undefined, "a remote shard appends one record at a time");
    const { number } = id;
    const isNewest = this.#batcher.proposer.unresolved.at(-1)?.number === number;
    if (this.#options.failpoint === "new-service-gets-newest-record" && !isNewest) return appended(number);
    // The results may have arrived already, while an earlier record was being repeated.
    if (!this.#results.has(number)) {
      const { answer, host } = await this.#link.ask({ type: "record", record });
      if (answer.type === "split") {
        // The record stays unresolved until the clients of this node have the new map.
        this.#voidAbove = answer.lastNumber;
        this.#options.onSentBack(id.epoch, []);
      } else if (!this.#isStopped) this.#results.set(number, this.#resultsOf(number, answer, host));
    }
    this.#applyReady();
    this.#checkChangeOver();
    return appended(number);
  }

  #resultsOf(number: number, answer: ForwardedAnswer, host: MemberId): Results {
    if (answer.type === "applied") {
      try {
        const batch = this.#batcher.proposer.unresolved.find((other) => other.number === number);
        if (batch === undefined || hasPlaces(batch, this.#commands.check(answer.results).count)) return answer.results;
      } catch (error) {
        if (!(error instanceof DecodeError)) throw error;
      }
    }
    if (answer.type === "replaced") {
      this.close(new QuipuError("OVERLOADED", "this node writes to the shard under a new name; retry"));
      this.#options.onReplaced();
      throw unknown("a later writer of this node has begun");
    }
    if (answer.type === "forgotten" && this.#options.failpoint === "forgotten-means-refused") {
      throw new QuipuError("OVERLOADED", "the node that serves this shard does not know the record");
    }
    const forgottenBy = this.#forgottenBy.get(number) ?? new Set();
    this.#forgottenBy.set(number, forgottenBy.add(host));
    if (this.#link.candidates.every((candidate) => forgottenBy.has(candidate))) return "lost";
    this.#link.avoid(host);
    throw unknown("the node that serves this shard does not remember the outcomes");
  }

  /** Answers the callers of the records whose results have arrived, in order. */
  #applyReady(): void {
    const { proposer } = this.#batcher;
    for (let next = proposer.unresolved[0]; next !== undefined; next = proposer.unresolved[0]) {
      const results = this.#results.get(next.number);
      if (results === undefined || this.#isStopped) return;
      this.#results.delete(next.number);
      this.#forgottenBy.delete(next.number);
      const batch = proposer.resolve(next.number);
      this.#batcher.finish(batch, () => this.#answer(batch, results));
      this.#waiting.add(this.#commands.takeWaiting());
    }
    this.#batcher.closeLater();
  }

  #answer(batch: Batch, results: Results): void {
    // Its callers were answered long ago.
    if (batch.isGivenUp) return;
    if (results === "lost") {
      const text = "no replica remembers the outcome: all of them were restarted; the change may have been made";
      this.#applier.failAll(batch, new QuipuError("INDOUBT", text), new QuipuError("OVERLOADED", "retry the read"));
      return;
    }
    this.#delivers(this.#commands.begin(results));
    this.#applier.applyAndAnswer(batch, this.#deliveringLsn);
  }
}

function appended(number: number): Appended {
  return { first: lsn(number), last: lsn(number) };
}

/**
 * True if `count` results match the commands of the batch. A record that was too large for the log has no commands
 * there.
 */
function hasPlaces(batch: Batch, count: number): boolean {
  let last = -1;
  for (let item = 0; item < batch.itemCount; item++) last = Math.max(last, batch.place(item));
  return count === last + 1 || (count === 0 && batch.tooLarge !== undefined) || batch.isGivenUp;
}

function unknown(why: string): QuipuError {
  return new QuipuError("LOG_APPEND_UNKNOWN", why);
}
