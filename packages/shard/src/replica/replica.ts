/**
 * The replica: collects commands in batches, appends them as records, receives every record in log order, applies it,
 * and answers its own callers.
 *
 * The code is synchronous between two callbacks: a call adds to the open batch; the end of the turn closes it;
 * a delivery applies and answers. There is no await between a check and its use.
 */
import { type Clock, invariant, type Lsn, lsn, QuipuError, sleep, withTimeout } from "@quipu/core";
import type { LogDelivery, LogGap, VirtualLog } from "@quipu/log";
import type { ShardMerge } from "@quipu/routing";
import {
  ApplyFailure,
  type CounterMachine,
  type EndHash,
  HashMismatch,
  type LoggedHash,
  readRecordId,
  withShortages,
} from "@quipu/state";
import { defaultReplicaLimits, type ReplicaLimits, sharedReplicaLimits, stepsPerTurn } from "../common/limits.ts";
import {
  gapWithoutPeers,
  isForOperator,
  isTemporary,
  logTooShort,
  notInTime,
  recordNotUnderstood,
  replicaStopped,
} from "../common/log-errors.ts";
import type { Caller, HandlerRequest, ReplicaHandler } from "../requests/caller.ts";
import type { RecordTimes } from "../requests/write-times.ts";
import { Applier } from "./applier.ts";
import type { Batch } from "./batch.ts";
import { BatchQueue } from "./batch-queue.ts";
import { Batcher, KnownLevel } from "./batcher.ts";
import { defaultForwardingLimits } from "./forwarding-limits.ts";
import { HeldReads } from "./held-reads.ts";
import { LogClock, type StampClock } from "./log-clock.ts";
import { LogFeed } from "./log-feed.ts";
import { ReadQueue } from "./read-queue.ts";
import { RememberedRecords } from "./remembered-records.ts";
import type { ReplicaOptions, ReplicaStatistics } from "./replica-options.ts";
import { refuseAll, splitState } from "./returned-requests.ts";
import { SplitPreparer } from "./split-preparer.ts";
import { refusedTickDelayMs, Ticker } from "./ticker.ts";

/**
 *     new ──► starting ──► serving ◄──► frozen          any state ──► stopped
 *
 * A starting replica replays its log, and then writes the record that announces its incarnation. An error meanwhile
 * rejects the start, and is not fatal. A replica is frozen once a merge has ended its shard, and has returned all requests.
 */
type State =
  | { readonly type: "new" | "serving" | "frozen" }
  | { readonly type: "starting"; readonly fail: (error: unknown) => void }
  | { readonly type: "stopped"; readonly reason: QuipuError };

export class Replica implements ReplicaHandler {
  readonly machine: CounterMachine;
  /** The outcomes of records that nodes without a replica have forwarded. */
  readonly remembered: RememberedRecords;
  readonly splitPreparer: SplitPreparer;
  /** Set while the next record is damaged. The replica waits for a snapshot that reaches `upTo`, or for the record. */
  logDamage: { readonly upTo: number; readonly text: string } | undefined;
  readonly #options: ReplicaOptions;
  readonly #clock: Clock;
  readonly #gate: ReplicaOptions["gate"];
  readonly #stepsMax = (): number => this.#gate?.resources.stepsMax ?? this.machine.limits.requestStepsMax;
  #logClock: LogClock;
  readonly #limits: ReplicaLimits;
  /** The position of the last hash that this replica has put into a record, or that of its first state. */
  #hashedUpTo: number;
  readonly #markVoided: ReplicaOptions["markVoided"];
  /** One object that this replica and its batches share. */
  readonly #sharing: { isShared: boolean };
  readonly #knownLevel: KnownLevel;
  readonly #applier: Applier;
  readonly #reads: ReadQueue;
  readonly #batcher: Batcher;
  readonly #feed: LogFeed;
  readonly #batches: BatchQueue;
  /** First position that has not been delivered to us: everything below is applied. */
  #nextPosition: number;
  #deliveringLsn: Lsn = lsn(0);
  readonly #ticker: Ticker;
  #state: State = { type: "new" };
  #recordsApplied = 0;
  #recordBytesApplied = 0;

  constructor(options: ReplicaOptions) {
    this.machine = options.machine;
    this.#options = options;
    this.#clock = options.clock;
    this.#gate = options.gate;
    this.#gate?.resources.replicas.add(this);
    const isShared = options.isShared === true;
    this.#sharing = { isShared };
    this.#limits = { ...(isShared ? sharedReplicaLimits : defaultReplicaLimits), ...options.limits };
    this.#batches = new BatchQueue(this.#limits, options.seed ?? 0, this.#sharing, this.#stepsMax);
    this.#hashedUpTo = options.machine.appliedLsn;
    this.#markVoided =
      options.failpoint === "own-shortage-decides"
        ? (_, record) => withShortages(record, this.#gate?.resources.room.shortages ?? 0)
        : options.markVoided;
    this.splitPreparer = new SplitPreparer(options.machine, options.clock, () => this.isStopped);
    this.#knownLevel = new KnownLevel(options.machine, options.featureLevel);
    this.#logClock = this.#newLogClock();
    this.#serveReads();
    const { log, clock, identity } = options;
    const forwardingLimits = { ...defaultForwardingLimits, ...options.forwardingLimits };
    this.remembered = new RememberedRecords(options.machine, forwardingLimits);
    const heldReads = new HeldReads(options.machine, clock, () => this.#batcher.checkDrained());
    const nowMs = (): number => clock.monotonicMs();
    this.#applier = new Applier(options.machine, nowMs, options.writeTimes, this.remembered, heldReads);
    const late = (text: string): QuipuError => notInTime(log, text);
    this.#batcher = new Batcher({
      log,
      clock,
      identity,
      limits: this.#limits,
      batches: this.#batches,
      applier: this.#applier,
      knownLevel: this.#knownLevel,
      gate: options.gate,
      write: (batch) => this.#submit(batch, this.#logClock.nowMs()),
      isBehind: () => this.machine.dirtyCount > this.#limits.dirtyEntriesMax,
      late,
      // The refused record may have been a tick, and nothing else may come to schedule the next one.
      onRefused: () => this.#ticker.schedule(refusedTickDelayMs),
    });
    // Requests that come during the replay wait for the first record of this incarnation.
    void this.#batcher.hold();
    this.#reads = new ReadQueue(
      this.#applier,
      this.machine,
      clock,
      () => log.tail(),
      this.#limits.requestDeadlineMs,
      late,
    );
    this.#nextPosition = this.machine.appliedLsn + 1;
    this.#ticker = this.#newTicker();
    const take = (delivery: LogDelivery): void => this.#take(delivery);
    this.#feed = new LogFeed({ log, clock, nextPosition: () => this.nextPosition, take });
  }

  get #isStarted(): boolean {
    return this.#state.type === "serving" || this.#state.type === "frozen";
  }

  /** The state of a replica that has started. */
  #startedState(): State {
    return { type: this.machine.isFrozen ? "frozen" : "serving" };
  }

  #newLogClock(): LogClock {
    return LogClock.of(this.#options, this.machine.logTimeMs, this.#limits.clockProbationMs);
  }

  #newTicker(): Ticker {
    return new Ticker({
      clock: this.#clock,
      machine: this.machine,
      nowMs: () => this.#logClock.nowMs(),
      dueMs: () => (this.#logClock.isAheadOfLog && !this.machine.isFrozen ? 0 : this.machine.nextDueMs),
      tick: (claims) => this.#tick(claims),
      ...(this.#sharing.isShared ? { shared: this.#forTicker } : {}),
    });
  }

  /** Gives the machine what reads outside the log take from the node: its time, and its budget. */
  #serveReads(): void {
    this.machine.stepsOfReads = this.#stepsMax;
    this.machine.setClock(
      () => Math.max(this.#logClock.nowMs(), this.#logClock.clockMs()),
      () => (this.#isStarted ? this.#logClock.doubtedMs(this.machine) : 0),
    );
  }

  get #forTicker(): { readonly turn: number; readonly knowsTime: () => boolean } {
    return { turn: this.#batcher.proposer.node, knowsTime: () => this.#logClock.knowsCluster };
  }

  /**
   * Called when the first other node joins the cluster, before that node can write to the log. From then on, ordered
   * reads get a position in the log, and log time follows the clocks of all nodes.
   */
  share(): void {
    if (this.#sharing.isShared) return;
    this.#sharing.isShared = true;
    this.#batcher.proposer.recordsInFlightMax = { ...sharedReplicaLimits, ...this.#options.limits }.recordsInFlightMax;
    this.#ticker.share(this.#forTicker);
    if (this.#isStarted) this.#logClock.share(this.machine.logTimeMs);
  }

  /**
   * Replays the log after the machine's position, then announces this incarnation with a first, empty record, which
   * voids any records that an older incarnation still has in flight. Resolves once that record is applied or refused,
   * so that reads work on a full disk. Waits while the log has no quorum. Rejects if log and machine do not match, or
   * with the reason given to {@link Replica.close} if that comes first.
   */
  start(): Promise<void> {
    return new Promise<void>((resolve, reject) => {
      this.#throwIfStopped();
      invariant(this.#state.type === "new", `a replica that is ${this.#state.type} is started`);
      this.#state = { type: "starting", fail: reject };
      this.#start().then(resolve, reject);
    });
  }

  async #start(): Promise<void> {
    const tail = await firstTail(this.#options.log, this.#clock, () => this.#throwIfStopped());
    if (tail < this.#nextPosition) throw logTooShort(tail, this.machine.appliedLsn);
    await new Promise<void>((resolve) => {
      this.#feed.read();
      this.#reads.whenApplied(tail, resolve);
    });
    this.#throwIfStopped();
    await this.#batcher.proposer.outrankEarlierIncarnations(this.machine, this.#options.raiseIncarnation);
    const otherClocks = this.machine.logTimeMs === 0 ? await this.#options.votersClocks?.ofOthers() : undefined;
    this.#throwIfStopped();
    // Create the clock again now that log time is known: timestamps below it would make log time stand still.
    this.#logClock = this.#newLogClock();
    if (otherClocks !== undefined && this.machine.logTimeMs === 0) this.#logClock.begin(otherClocks);
    // Later, because the ticker itself may have asked for the time.
    this.#logClock.jumps.add(() => this.#clock.endOfTurn(() => this.#ticker.schedule()));
    // On a shared log, the first record does not advance log time, because our clock may be the wrong one.
    this.#submit(this.#batches.spare(), this.#sharing.isShared ? this.machine.logTimeMs : this.#logClock.nowMs());
    this.#batcher.resume();
    await this.#batcher.whenDrained();
    this.#throwIfStopped();
    this.#state = this.#startedState();
    this.#ticker.start();
  }

  #throwIfStopped(): void {
    if (this.#state.type === "stopped") throw this.#state.reason;
  }

  // ReplicaHandler

  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    // While a merge is applied, the machine is frozen before the earlier requests are returned.
    const isFrozen = this.#state.type !== "serving" && this.machine.isFrozen;
    if (isFrozen) return refuseAll([{ caller, tag, request }]);
    switch (request.type) {
      case "read":
        if (this.#gate?.stopsRead(caller, tag, request) !== true) this.#reads.add(caller, tag, request);
        return;
      case "readAfter":
        this.#reads.addAfter(caller, tag, request.position, request.operation);
        return;
      default:
        this.#batcher.submit(caller, tag, request);
    }
  }

  /** From now on, refuses the ordered requests for which `screen` returns an error. */
  screenWith(screen: Batcher["screen"]): void {
    this.#batcher.screen = screen;
  }

  readableNow(): CounterMachine | undefined {
    if (this.#feed.isDropping || this.machine.keysWithIntents > 0 || this.machine.isFrozen) return undefined;
    if (this.#gate?.readRefusal !== undefined) return undefined;
    const tail = this.#options.log.tailNow();
    return tail !== undefined && this.#nextPosition >= tail.tail ? this.machine : undefined;
  }

  get deliveringLsn(): Lsn {
    return this.#deliveringLsn;
  }

  get deliveringTimes(): RecordTimes | undefined {
    return this.#applier.answering;
  }

  get overloaded(): boolean {
    return this.#batcher.overloaded;
  }

  stampNowMs(): number {
    return this.#logClock.nowMs();
  }

  /**
   * The clock with which this replica timestamps its records. The remote shards of this node use the clock of the first
   * shard.
   */
  get logClock(): StampClock {
    return this.#logClock;
  }

  /** Advances log time now, even if no client writes. */
  moveTime(): void {
    if (this.#isStarted) this.#tick();
  }

  // Life cycle and statistics

  /** Every position below this is applied. */
  get nextPosition(): Lsn {
    return lsn(this.#nextPosition);
  }

  /** The last position that the log has delivered. The applied position may be lower, for example during a split. */
  get deliveredUpTo(): number {
    return this.#feed.deliveredUpTo;
  }

  get statistics(): ReplicaStatistics {
    return {
      queuedBytes: this.#batches.queuedBytes,
      queuedItems: this.#batches.queuedItems,
      commandsAnswered: this.#batches.finishedCalls + this.#reads.answered,
      recordsApplied: this.#recordsApplied,
      recordBytesApplied: this.#recordBytesApplied,
      clockDoubt: this.#logClock.doubt,
      clockOffsetMs: this.#logClock.aheadMs,
    };
  }

  /** Resolves once everything submitted so far is answered. The servers must have stopped submitting. */
  drain(): Promise<void> {
    return this.#batcher.drain();
  }

  get isStopped(): boolean {
    return this.#state.type === "stopped";
  }

  /** False if the replica has stopped, or waits before a damaged record. */
  get isApplying(): boolean {
    return !this.isStopped && this.logDamage === undefined;
  }

  /** The time for which this node's oldest record has been waiting to be applied, or 0 if there is none. */
  get waitingMs(): number {
    return this.#batcher.proposer.waitingMs;
  }

  /** The time for which the next record has been waiting for blocks from the disk, or 0 if it does not. */
  get readingMs(): number {
    return this.#feed.readingMs;
  }

  /** See {@link Batcher.flush}. */
  flush(): Promise<void> {
    return this.#batcher.flush();
  }

  /** Takes the commands that this node's remote shard has held, now that the node has a replica. */
  adopt(batches: readonly Batch[], seenElsewhere: () => number): void {
    this.#reads.follow(seenElsewhere);
    this.#batcher.adopt(batches);
  }

  /**
   * Stops, and fails all unanswered requests: with INDOUBT if their record may be in the log, otherwise with the
   * definite error `reason`.
   */
  close(reason: QuipuError = new QuipuError("SHUTTING_DOWN", "the server is stopping")): void {
    this.#stop(reason);
  }

  // The log

  #take(delivery: LogDelivery): void {
    if (this.#gate?.isOut === true) return this.#pause(outPollMs);
    try {
      if (delivery.type === "gap") return this.#takeGap(delivery);
      this.logDamage = undefined;
      let position: number = delivery.first;
      const pauseAtSteps = this.machine.spentSteps + stepsPerTurn;
      const turnEndMs = this.#isStarted ? undefined : this.#clock.monotonicMs() + this.#loadingTurnMs;
      const isChecked = this.#isCheckedReplay(delivery.records);
      for (const record of delivery.records) {
        // A machine with a backlog takes no hashes.
        if (isChecked) this.machine.workOffBacklog(backlogPerTurn);
        if (isChecked && this.machine.hasBacklog) {
          this.#pause();
          break;
        }
        const at = lsn(position++);
        const next = at - delivery.first;
        if (next > 0 && turnEndMs !== undefined && this.#clock.monotonicMs() > turnEndMs) {
          this.#feed.waitForTurn({ type: "records", first: at, records: delivery.records.slice(next) });
          break;
        }
        if (this.#waitsForDisk(at, delivery.records, next)) break;
        this.#apply(at, this.#markVoided?.(at, record) ?? record);
        // The callback may have found the state wrong and stopped the replica.
        if (this.#feed.isDropping) return;
        if (this.machine.spentSteps < pauseAtSteps) continue;
        this.#pause();
        break;
      }
      if (this.#sharing.isShared && this.#isStarted) this.#logClock.observe(this.machine.logTimeMs);
      this.#logClock.publish(this.machine.logTimeMs, this.#isStarted);
      this.#reads.advance(this.#nextPosition);
      this.#batcher.requestClose();
      this.#ticker.schedule();
    } catch (error) {
      this.#failed(error);
    }
  }

  #takeGap({ trimmedUpTo, damage }: LogGap): void {
    // A snapshot must not go back behind what the log has delivered.
    const upTo = Math.max(trimmedUpTo, this.#feed.deliveredUpTo);
    if (damage !== undefined && this.#options.hasSnapshotAt?.(upTo) === false) {
      this.logDamage = { upTo, text: damage };
      return this.#pause(damagePollMs);
    }
    const isStarting = this.#state.type === "starting";
    if (this.#options.onGap === undefined) throw gapWithoutPeers(trimmedUpTo, this.machine.appliedLsn, isStarting);
    this.#stop(new QuipuError("OVERLOADED", "this node is missing part of the log and is fetching the state instead"));
    this.#options.onGap(trimmedUpTo);
  }

  /**
   * True if these records must meet their hashes: after a start, all replicas may differ alike. The child of a split that has
   * just happened has no hashes in its log, and serves at once.
   */
  #isCheckedReplay(records: readonly Uint8Array[]): boolean {
    if (this.#batcher.proposer.hasBegun) return false;
    if (!this.#sharing.isShared || this.machine.check.loggedUpTo > 0) return true;
    return records.some((record) => readRecordId(record)?.hash !== undefined);
  }

  /** Stops the replica after an error that may have left a record partly applied. */
  #failed(error: unknown): void {
    if (error instanceof ApplyFailure && this.#options.onApplyFailure !== undefined) {
      this.#options.onApplyFailure(error);
      return this.#stop(replicaStopped(error));
    }
    if (error instanceof HashMismatch && this.#sharing.isShared && this.#options.onMismatch !== undefined) {
      this.#options.onMismatch(this.machine.failure as ApplyFailure);
      return this.#stop(error);
    }
    const state = this.#state;
    if (state.type === "starting") state.fail(error);
    this.#stop(new QuipuError("SHUTTING_DOWN", "the replica stopped because of an internal error", { cause: error }));
    if (state.type !== "starting") this.#options.onFatal(error);
  }

  /** Pauses this shard, and returns true, if `records[next]` needs blocks that are not read yet. */
  #waitsForDisk(position: Lsn, records: readonly Uint8Array[], next: number): boolean {
    const reading = this.machine.readAhead(records, next);
    if (reading === undefined) return false;
    this.#feed.waitForDisk(reading, { type: "records", first: position, records: records.slice(next) });
    return true;
  }

  get #loadingTurnMs(): number {
    return Math.max(1, loadingTurnMs / (this.#gate?.resources.replicas.size || 1));
  }

  /** Pauses until the next turn, or leaves the log alone for `pollMs`. */
  #pause(pollMs?: number): void {
    this.#feed.pause();
    if (pollMs !== undefined) this.#feed.unsubscribe();
    this.#resumeAfter(pollMs ?? 1);
  }

  #resumeAfter(delayMs: number): void {
    this.#clock.setTimer(delayMs, () => {
      if (this.isStopped || this.#gate?.isOut !== true) return this.#feed.resume();
      this.#feed.unsubscribe();
      this.#resumeAfter(outPollMs);
    });
  }

  #apply(position: Lsn, record: Uint8Array): void {
    invariant(position >= this.#nextPosition, `the log went back: ${this.#nextPosition} -> ${position}`);
    this.#deliveringLsn = position;
    const id = readRecordId(record, this.machine.featureLevelMax);
    // A later version of Quipu has written this record. Skipping it would lose acknowledged changes.
    if (id === undefined) throw recordNotUnderstood(position, record, this.machine.featureLevelMax);
    const verdict = this.machine.beginRecord(position, record);
    const { proposer } = this.#batcher;
    const own = proposer.ownNumber(id);
    const isOthersClock = id.node !== proposer.node && !id.isClockHeard;
    if (this.#isStarted && isOthersClock) this.#logClock.heard(id.node, id.clockMs || id.stampMs);
    if (verdict === "apply") {
      if (own === undefined) {
        if (id.isRemote) this.remembered.apply(id, position);
        this.#applier.applyUnanswered();
        this.#batcher.checkDrained();
        if (this.#isStarted && id.number === 1 && !id.isRemote) this.#ticker.tickForNewcomer();
      } else {
        const batch = proposer.resolve(own);
        // For our own record, the time of its timestamp is known exactly.
        if (this.#sharing.isShared && this.#isStarted) this.#logClock.observe(id.stampMs, batch.submittedMs);
        const { cost } = batch;
        const { spentSteps } = this.machine;
        // Its callers may have been answered long ago.
        this.#batcher.finish(batch, () =>
          batch.isGivenUp ? this.#applier.applyUnanswered() : this.#applier.applyAndAnswer(batch, position),
        );
        this.#batches.noteSteps(cost, this.machine.spentSteps - spentSteps);
      }
    } else if (id.isRemote && verdict === "void") this.remembered.listener?.voided(id);
    proposer.checkAlone(this.machine);
    this.#nextPosition = position + 1;
    this.#recordsApplied += 1;
    this.#recordBytesApplied += record.length;
    this.#options.onApplied?.(position);
    this.#options.onRecord?.(record);
    if (this.machine.stateSplit !== undefined) this.#divide();
    else if (this.machine.appliedMerge !== undefined) this.#merged(this.machine.appliedMerge);
  }

  /** Returns the requests of the old epoch, after a record that has frozen the shard or given it more slots. */
  #merged(merge: ShardMerge): void {
    const returned = [...this.#batcher.returnAll(this.machine.epoch), ...this.#reads.returnAll()];
    if (this.#isStarted) this.#state = this.#startedState();
    if (this.#options.onMerge !== undefined) this.#options.onMerge(merge, returned);
    else refuseAll(returned);
  }

  /** Carries out the split that the last record has ordered. */
  #divide(): void {
    this.#feed.pause();
    void this.#batcher.hold();
    this.#reads.hold();
    const { machine } = this;
    const { split } = machine.stateSplit as NonNullable<CounterMachine["stateSplit"]>;
    const returned = [...this.#batcher.returnAll(split.epoch), ...this.#reads.returnAll()];
    const child = splitState(machine, this.#clock, () => this.isStopped).catch((error: unknown): undefined => {
      this.#failed(machine.failed("the split of the shard", error));
    });
    if (this.#options.onSplit !== undefined) this.#options.onSplit({ split, returned, child });
    else refuseAll(returned);
    void child.then(() => this.#divided());
  }

  #divided(): void {
    if (this.isStopped) return;
    this.#batcher.resume();
    this.#feed.resume();
    this.#reads.resume(this.#nextPosition);
    this.#ticker.schedule();
  }

  #tick(claims: boolean = true): boolean {
    if (!this.#batcher.isIdle || !this.#batcher.proposer.hasRoom) return false;
    this.#submit(this.#batches.spare(), claims ? this.#logClock.nowMs() : this.machine.logTimeMs);
    return true;
  }

  #submit(batch: Batch, stampMs: number): void {
    const { level } = this.#knownLevel;
    const hash = this.#hashToLog();
    this.#batcher.proposer.submit(
      batch,
      stampMs,
      {
        level,
        epoch: this.machine.epoch,
        shortages: this.#gate?.resources.room.shortages ?? 0,
        stepsMax: this.#stepsMax(),
        hash,
      },
      this.#logClock,
    );
  }

  /** Returns the newest hash that a majority has, unless the log has it already (H2). */
  #hashToLog(): LoggedHash | undefined {
    const { check } = this.machine;
    const position = (this.#sharing.isShared ? this.#options.agreedUpTo?.() : check.newest?.position) ?? 0;
    if (position <= Math.max(this.#hashedUpTo, check.loggedUpTo)) return undefined;
    this.#hashedUpTo = position;
    return check.at(position);
  }

  /** Returns the hash of the present state, for the end of a copy of the log. Undefined if it would take long. */
  endHash(): EndHash | undefined {
    const { check, appliedLsn, failure } = this.machine;
    const hash = failure === undefined && !this.isStopped && check.isCheap ? check.present(appliedLsn) : undefined;
    return hash && { ...hash, isConfirmed: !this.#sharing.isShared || this.#options.agreedUpTo?.() === appliedLsn };
  }

  #stop(error: QuipuError): void {
    const state = this.#state;
    if (state.type === "stopped") return;
    this.#state = { type: "stopped", reason: error };
    this.#gate?.resources.replicas.delete(this);
    this.#ticker.stop();
    this.#feed.close();
    this.#batcher.stop(error);
    this.#reads.close(error);
    if (state.type === "starting") state.fail(error);
  }
}

/**
 * The time in each turn that the loading replicas of a node take together. A node that is short of CPU still answers its
 * peers then, and is not taken for dead.
 */
const loadingTurnMs = 100;
/** About 5 ms of work. */
const backlogPerTurn = 50_000;
/** The interval at which the replica of a node that has dropped out checks if it is back. */
const outPollMs = 100;
/** The interval at which a replica reads a damaged record again. */
const damagePollMs = 500;
/** Wait before a log without a quorum is asked again. */
const tailRetryMs = 100;

/**
 * Finds the tail of the log when a replica starts. All records below it are replayed before any client is served.
 *
 * Retries while the log has no quorum, or its datastore refuses the login. Once the replica is stopped, rejects with the error of
 * `throwIfStopped`.
 */
async function firstTail(
  log: Pick<VirtualLog, "tail">,
  clock: Pick<Clock, "setTimer">,
  throwIfStopped: () => void,
): Promise<Lsn> {
  for (;;) {
    try {
      const { tail } = await log.tail();
      throwIfStopped();
      return tail;
    } catch (error) {
      throwIfStopped();
      if (!isTemporary(error) && !isForOperator(error)) throw error;
    }
    await sleep(clock, tailRetryMs);
    throwIfStopped();
  }
}

/** The timeout of a drain. Without a quorum, an orderly stop would wait for ever. */
const drainMsMax = 5_000;
/**
 * The timeout on a single-node cluster, where no other node has the unwritten commands. Longer than a full queue takes
 * on a slow disk.
 */
const drainAloneMsMax = 15_000;

/**
 * Lets a replica answer its requests in progress before it is closed.
 *
 * Resolves when everything that was submitted is answered, or after the timeout.
 */
export async function drainInTime(
  replica: Pick<Replica, "drain">,
  clock: Pick<Clock, "setTimer">,
  isAlone: boolean | undefined,
): Promise<void> {
  await withTimeout(clock, isAlone === true ? drainAloneMsMax : drainMsMax, replica.drain());
}
