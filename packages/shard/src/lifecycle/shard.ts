/**
 * Runs one shard on one node: its machine, replica and checkpointer, in a series of incarnations. An incarnation ends
 * when this node turns out to lack a part of the log. The state is then fetched from another node and installed, and a
 * new replica starts after it.
 *
 *   load the store → tell the log what a crash left undone → replica: replay, announce → checkpoints → serving
 *        ▲                                                                                              │
 *        └── install: store, then log ◄── fetch a snapshot ◄── replica and checkpointer stopped ◄────────┘
 *
 * An incarnation also ends if applying a record throws. The state is then fetched in the same way, from a replica that
 * could apply it. If an operator voids the command first, the next incarnation starts from the store
 * (docs/design/state-machine.md#failed-commands).
 */
import { type MemberId, membersOf } from "@quipu/consensus";
import { DiskError, type Lsn, lsn, QuipuError } from "@quipu/core";
import type { LogReplication } from "@quipu/log";
import { type ApplyFailure, CounterMachine } from "@quipu/state";
import { type Checkpoint, damagedFilesOf, loadMachine, mayHaveDamage, type Pins } from "@quipu/store";
import { Agreement, type AgreementStatus } from "../agreement/agreement.ts";
import { Checkpointer } from "../checkpoint/checkpointer.ts";
import type { ReplicaFailpoint } from "../common/failpoint.ts";
import { diverged, isDamage, notYet, replicaStopped, stopping } from "../common/log-errors.ts";
import { Room } from "../common/room.ts";
import { ForwardingService } from "../forwarding/forwarding-service.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import { drainInTime, Replica } from "../replica/replica.ts";
import type { ReplicaHandler } from "../requests/caller.ts";
import { StableHandler } from "../requests/stable-handler.ts";
import {
  type FetchedSnapshot,
  peerAfter,
  SnapshotFetcher,
  type SnapshotFetcherStatistics,
} from "../snapshot/fetcher.ts";
import { installSnapshot, restoreLogStart } from "../snapshot/install.ts";
import { defaultSnapshotSettings, type SnapshotSettings } from "../snapshot/settings.ts";
import { type OfferedSnapshot, SnapshotSource, trimLimitOf } from "../snapshot/source.ts";
import { snapshotOf, SnapshotReceiver } from "../snapshot/stream.ts";
import { damageText, refusalOfDamaged } from "./damage.ts";
import type { ShardOptions } from "./shard-options.ts";

/** "failed": applying a record has thrown, and the shard waits for the state of another replica, or for an operator. */
type ShardPhase = "loading" | "replaying" | "serving" | "fetching" | "failed" | "stopped";

/** The status of a shard on one node. */
export interface ShardStatus {
  readonly phase: ShardPhase;
  /** The number of entries loaded from the store so far, while the phase is "loading". */
  readonly entriesLoaded: number;
  readonly appliedLsn: Lsn;
  readonly identity: WriterIdentity | undefined;
  /** The number of replicas started so far. */
  readonly incarnations: number;
  readonly snapshotsInstalled: number;
  /** The number of fetched snapshots that could not be decoded, or whose state did not match its hash. */
  readonly snapshotsRejected: number;
  /** The number of times that this node's own stored state was found damaged. */
  readonly storesRejected: number;
  /** The number of times that applying a record has thrown. */
  readonly applyFailures: number;
  readonly agreement: AgreementStatus;
  readonly fetching: SnapshotFetcherStatistics;
  readonly snapshotsMade: number;
  readonly chunksSent: number;
}

export class Shard {
  readonly handler: ReplicaHandler;
  readonly #handler: StableHandler;
  readonly #options: ShardOptions;
  readonly #settings: SnapshotSettings;
  readonly #fetcher: SnapshotFetcher;
  readonly #receiver: SnapshotReceiver;
  readonly #source: SnapshotSource;
  readonly #agreement: Agreement;
  /** Serves nodes without a replica of this shard. */
  readonly #service: ForwardingService;
  readonly #room: Room;
  #phase: ShardPhase = "loading";
  #entriesLoaded = 0;
  /** The present machine. Undefined until it is loaded or first used. */
  #held: CounterMachine | undefined;
  #replica: Replica | undefined;
  #checkpointer: Checkpointer | undefined;
  #identity: WriterIdentity | undefined;
  /** Set while this node lacks a part of the log: the node to ask for a snapshot, and the lowest useful position. */
  #wanted: { readonly source: MemberId; readonly atLeast: number } | undefined;
  /** The machine of a snapshot that was just installed. It equals the state in the store. */
  #installed: CounterMachine | undefined;
  /** True if the present state comes from the split of another shard, so that none of it is in the store at first. */
  #isSplitChild = false;
  /** True if the state in the store is wrong, but not yet marked as rejected. */
  #isRejected = false;
  /** The log start that belongs to the stored state, if known. */
  #storedLogStart: Uint8Array | undefined;
  #incarnations = 0;
  #snapshotsInstalled = 0;
  #snapshotsRejected = 0;
  #storesRejected = 0;
  #failure: ApplyFailure | undefined;
  #applyFailures = 0;
  /** Ends the wait for an operator. */
  #stopWaiting: (() => void) | undefined;
  #isStopped = false;
  /** Ends the incarnation of a serving replica. */
  #endIncarnation: (() => void) | undefined;
  #running: Promise<void> | undefined;
  /** True once a move may take the replica out of its log's group. It then sends forwarding nodes to the other replicas. */
  isDrained = false;

  constructor(options: ShardOptions) {
    this.#options = options;
    const { shard, link, clock, random } = options;
    this.#settings = { ...defaultSnapshotSettings, ...options.snapshots };
    this.#room = new Room(clock, () => this.#isStopped);
    this.#handler = new StableHandler(
      () => this.machine,
      () => this.machine.appliedLsn,
      () => (this.#isStopped ? stopping() : this.#failure === undefined ? notYet() : replicaStopped(this.#failure)),
    );
    this.handler = this.#handler;
    this.#service = new ForwardingService(options, this.#handler, () =>
      this.isServing && !this.isDrained && this.#replica?.isStopped === false ? this.#replica.remembered : undefined,
    );
    const common = { shard, link, clock, settings: this.#settings };
    this.#receiver = new SnapshotReceiver(options.store);
    this.#fetcher = new SnapshotFetcher({ ...common, random, begin: (snapshot) => this.#receiver.begin(snapshot) });
    this.#source = new SnapshotSource({
      ...common,
      make: (atLeast) => this.makeSnapshot(atLeast),
      isUseful: (position) => this.#isUseful(position),
      onUnreadable: (error) => {
        if (!(error instanceof QuipuError) && !this.#isStopped) this.#fail(error);
      },
    });
    this.#agreement = new Agreement({
      shard,
      link,
      clock,
      configuration: () => this.#replication?.configuration(),
      onDiverged: (source, mayFetch) => this.#diverged(source, mayFetch),
      onReport: (report) => options.onDivergence?.(report),
      raise: (level) => this.#replica?.raiseFeatureLevel(level),
      onProgress: (member, position) => this.#source.onProgress(member, position),
    });
    link.handle("snapshotRequest", (from, message) => this.#source.onRequest(from, message));
    link.handle("snapshotChunk", (from, message) => this.#fetcher.onChunk(from, message));
    link.handle("snapshotRefused", (from, message) => this.#fetcher.onRefused(from, message));
  }

  get machine(): CounterMachine {
    this.#held ??= this.#newMachine();
    return this.#held;
  }

  get isLeaderless(): boolean {
    return this.#options.log.isLeaderless?.() === true;
  }

  get isServing(): boolean {
    return this.#phase === "serving";
  }

  /** The failure that stopped the last replica. Cleared when another replica serves. */
  get failure(): ApplyFailure | undefined {
    return this.#failure;
  }

  /** Describes damaged idempotency keys and ended holds for an operator, with what to do. Undefined if none is known. */
  get damage(): string | undefined {
    const text = damageText(this.machine, this.#isOnlyCopy);
    return text && `shard ${this.#options.shard}: ${text}`;
  }

  get status(): ShardStatus {
    return {
      phase: this.#phase,
      entriesLoaded: this.#entriesLoaded,
      appliedLsn: this.machine.appliedLsn,
      identity: this.#identity,
      incarnations: this.#incarnations,
      snapshotsInstalled: this.#snapshotsInstalled,
      snapshotsRejected: this.#snapshotsRejected,
      storesRejected: this.#storesRejected,
      applyFailures: this.#applyFailures,
      agreement: { ...this.#agreement.status, featureLevel: this.machine.featureLevel },
      fetching: this.#fetcher.statistics,
      snapshotsMade: this.#source.statistics.made,
      chunksSent: this.#source.statistics.chunksSent,
    };
  }

  /** The replica and checkpointer of the present incarnation. They may be undefined before it and between two. */
  get parts(): { readonly replica: Replica | undefined; readonly checkpointer: Checkpointer | undefined } {
    return { replica: this.#replica, checkpointer: this.#checkpointer };
  }

  /**
   * The applied position of the serving replica, and the bytes of records that it has applied. Undefined if no replica
   * serves.
   */
  get applied(): { readonly position: Lsn; readonly recordBytes: number } | undefined {
    if (!this.isServing || this.#replica === undefined) return undefined;
    return { position: this.machine.appliedLsn, recordBytes: this.#recordBytesApplied };
  }

  /** Resolves when the replica has answered all its requests, or after a timeout. */
  async drain(): Promise<void> {
    const { clock, isAlone } = this.#options;
    if (this.#replica !== undefined) await drainInTime(this.#replica, clock, isAlone?.());
  }

  /** Starts the shard. Resolves when it serves for the first time; rejects if it is stopped before that, or fails. */
  start(): Promise<void> {
    this.#replication?.onSnapshotNeeded((source, atLeast) => this.#lacks(source as MemberId, atLeast));
    return new Promise((resolve, reject) => {
      this.#running = this.#run(resolve).then(
        () => reject(stopping()),
        (error: unknown) => {
          this.#fail(error);
          reject(error as Error);
        },
      );
    });
  }

  /** Stops in an orderly way: answers the requests in progress as far as possible, and writes a last checkpoint. */
  async stop(): Promise<void> {
    if (this.isServing && this.#replica !== undefined) {
      const { isAlone, isStoreMissing } = this.#options;
      await this.drain();
      // If the disk is full, the checkpoint fails, and the next start replays the log instead.
      if (isStoreMissing?.() !== true) await this.#checkpointer?.lastCheckpoint(isAlone?.()).catch(() => undefined);
    }
    await this.abandon();
  }

  /**
   * Stops at once, and leaves the store as it is. `reason` is the error for clients; the default says that the server
   * is stopping.
   */
  async abandon(reason?: QuipuError): Promise<void> {
    this.#isStopped = true;
    this.#source.close();
    this.#fetcher.cancel(stopping());
    this.#stopWaiting?.();
    this.#replica?.close(reason);
    this.#endIncarnation?.();
    await this.#running;
    await this.#receiver.clear();
    this.#phase = "stopped";
  }

  /** Writes a checkpoint now. Does nothing while the shard has no checkpointer. */
  async checkpoint(): Promise<void> {
    await this.#checkpointer?.checkpoint();
  }

  get #replication(): LogReplication | undefined {
    return this.#options.log.replication?.();
  }

  /** True if other nodes write to the log too, or may at any moment. */
  get #isShared(): boolean {
    return this.#replication !== undefined && this.#options.isAlone?.() !== true;
  }

  /** Called when the first other node joins the cluster, before that node can write to the log. */
  share(): void {
    // A replica that starts later checks this by itself.
    if (this.#phase !== "replaying" && this.#phase !== "serving") return;
    this.#replica?.share();
    this.#agreement.begin(this.machine, this.#identity as WriterIdentity);
    if (this.isServing) this.#agreement.served();
  }

  /**
   * True if no other node could restore this replica's state. False on an external-log node: its log has no members,
   * but its service has snapshots.
   */
  get #isOnlyCopy(): boolean {
    const own = this.#options.link.member;
    const members = this.#replication === undefined ? [own] : membersOf(this.#replication.configuration());
    return members.length === 1 && members[0] === own;
  }

  // Incarnations

  async #run(serving: () => void): Promise<void> {
    while (!this.#isStopped) {
      await this.#runIncarnation(serving);
      if (this.#wanted === undefined || this.#isStopped) continue;
      await (this.#phase === "failed" ? this.#getPastFailure() : this.#catchUp());
    }
  }

  /**
   * Runs one incarnation, from loading the store to the end of its replica. Returns when the shard is stopped or needs
   * a snapshot.
   */
  async #runIncarnation(serving: () => void): Promise<void> {
    const { recovered, nextIdentity, shard, splits } = this.#options;
    this.#phase = "loading";
    const installed = this.#installed;
    this.#installed = undefined;
    if (installed === undefined) await this.#load();
    else this.#held = installed;
    if (this.#isStopped) return;
    void splits?.reached(this.machine.epoch, false);
    const checkpointer = this.#newCheckpointer();
    const identity = await this.#room.forWork(nextIdentity);
    if (this.#wanted !== undefined || this.#isStopped) return await checkpointer.retire();
    this.#identity = identity;
    this.#incarnations += 1;
    this.#phase = "replaying";
    const replica = this.#newReplica(identity, installed !== undefined);
    this.#replica = replica;
    this.#options.onReplica?.();
    this.#screenAndReportDamage();
    replica.remembered.listener = this.#service;
    if (this.#isShared) this.#agreement.begin(this.machine, identity);
    // Serve snapshots of the store from here on: the quorum that this start waits for may need them.
    this.#checkpointer = checkpointer;
    const isOver = (): boolean => this.#wanted !== undefined || this.#isStopped;
    await replica.start().catch((error: unknown) => {
      if (!isOver()) throw error;
    });
    if (!isOver()) await splits?.reached(this.machine.epoch, true);
    if (!isOver()) {
      recovered?.(shard);
      checkpointer.start();
      // The parent of the split cannot write a checkpoint until this child is stored.
      if (this.#isSplitChild) checkpointer.checkpoint().catch(() => undefined);
      this.#handler.target = replica;
      this.#phase = "serving";
      this.#failure = undefined;
      this.#agreement.served();
      this.#receiver.distrustFiles();
      serving();
      await new Promise<void>((resolve) => {
        this.#endIncarnation = resolve;
      });
      this.#endIncarnation = undefined;
    }
    this.#agreement.end();
    this.#service.stopped();
    this.#checkpointer = undefined;
    // Otherwise a checkpoint in progress could overwrite the next state.
    await checkpointer.retire();
  }

  /**
   * Loads the state. A damaged store is replaced by a snapshot from another node, if there is one, because nothing else
   * was lost.
   */
  async #load(): Promise<void> {
    const { store, shard } = this.#options;
    const fromParent = await this.#options.splits?.initialState();
    this.#isSplitChild = fromParent !== undefined;
    if (fromParent !== undefined) return void (this.#held = fromParent);
    try {
      const machine = this.#newMachine();
      const onProgress = (entries: number): void => {
        this.#entriesLoaded = entries;
        this.#throwIfStopped();
      };
      const logStart = (await loadMachine(store, shard, machine, { onProgress }))?.logStart;
      this.#throwIfStopped();
      await this.#room.forWork(() => restoreLogStart(logStart, this.#options.link.member, this.#replication));
      this.#held = machine;
      this.#storedLogStart = logStart?.bytes;
    } catch (error) {
      if (this.#isStopped) return;
      // A stored log start that the log cannot decode counts as damage too.
      if (!isDamage(error) || this.#isOnlyCopy) throw error;
      this.#storesRejected += 1;
      const next = "The state is fetched again from another replica. If none has it, restore a backup";
      this.#options.onGivenUp?.(new QuipuError("STORE_CORRUPT", `${(error as Error).message}. ${next}`));
      this.#held = this.#newMachine();
      this.#lacks(undefined, 0);
    }
  }

  #throwIfStopped(): void {
    if (this.#isStopped) throw stopping();
  }

  #newMachine(): CounterMachine {
    return new CounterMachine({ seed: this.#options.random.uint32(), ...this.#options.machine });
  }

  #newCheckpointer(): Checkpointer {
    const { machine } = this;
    const { store, shard, log, clock, link, isStoreMissing, onGivenUp } = this.#options;
    const logStart = {
      member: link.member,
      at: (position: Lsn): Uint8Array | undefined => this.#replication?.startAt(position),
      stored: this.#storedLogStart,
    };
    return new Checkpointer({
      ...{ machine, store, shard, log, clock, isStoreMissing, onGivenUp },
      settings: this.#options.checkpoints,
      isHeld: this.#options.splits?.isHeld,
      failpoint: this.#options.checkpointerFailpoint,
      storedUpTo: this.#isSplitChild ? lsn(0) : machine.appliedLsn,
      logStart: this.#replication === undefined ? undefined : logStart,
      trimLimit: () => this.#trimLimit,
      onDamage: () => this.#screenAndReportDamage(),
      fetchCopy: (pins, signal) => this.#fetchCopy(pins, signal),
      onFatal: (error) => {
        // Ignore the error of a checkpoint that was in progress when applying broke the state.
        if (machine.failure === undefined || error instanceof DiskError) this.#fail(error);
      },
    });
  }

  #newReplica(identity: WriterIdentity, isAboveSnapshot: boolean): Replica {
    const {
      shard,
      log,
      clock,
      random,
      nextIdentity,
      replica: limits,
      voided,
      splits,
      replicaFailpoint,
    } = this.#options;
    const { votersClocks, writeTimes, gate, groupCommit, onRecord, forwardingLimits, forwardingFailpoint } =
      this.#options;
    const offByOne: ReplicaFailpoint = "snapshot-position-off-by-one";
    const failpoint = this.#options.failpoint === offByOne && isAboveSnapshot ? offByOne : replicaFailpoint;
    return new Replica({
      log,
      machine: this.machine,
      clock,
      identity,
      ...{
        limits,
        votersClocks,
        latest: this.#options.latest,
        writeTimes,
        gate,
        groupCommit,
        onRecord,
        forwardingLimits,
        forwardingFailpoint,
        failpoint,
      },
      onSplit: splits?.applied,
      onMerge: splits?.merged,
      seed: random.uint32(),
      isShared: this.#isShared,
      awaitsFeatureLevel: this.#isShared,
      // With other nodes this is not needed: they detect a rolled-back disk before anything is written.
      ...(this.#isShared ? {} : { raiseIncarnation: async (above) => (this.#identity = await nextIdentity(above)) }),
      markVoided: voided && ((position, record) => voided.mark(shard, position, record)),
      onApplyFailure: (failure) => this.#applyFailed(failure),
      onMismatch: (failure) => this.#mismatched(failure),
      agreedUpTo: () => this.#agreement.agreedUpTo,
      onApplied: (position) => this.#agreement.applied(position),
      onFatal: (error) => this.#fail(error),
      ...(this.#isOnlyCopy ? {} : { onGap: (upTo) => this.#lacks(undefined, upTo) }),
    });
  }

  /**
   * Handles a state that differs from a hash in the log. During a replay the store is kept (H4): after an upgrade all
   * replicas may differ, and the earlier version can still start from it.
   */
  #mismatched(failure: ApplyFailure): void {
    const { link } = this.#options;
    if (!this.isServing || this.#isOnlyCopy) return this.#applyFailed(failure);
    this.#options.onApplyFailure?.(this.#options.shard, failure);
    this.#agreement.diverged(peerAfter(link.peers(), link.member));
  }

  /** Handles a state that differs from that of a majority. It is neither served nor stored from here on. */
  #diverged(source: MemberId, mayFetch: boolean): void {
    if (this.#isStopped || this.#wanted !== undefined) return;
    const error = diverged(this.machine.appliedLsn, mayFetch);
    this.#checkpointer?.abandon();
    this.#source.forget();
    this.#wanted = { source, atLeast: 0 };
    this.#isRejected = true;
    this.#phase = "fetching";
    this.#replica?.close(error);
    if (mayFetch) this.#endIncarnation?.();
    else void this.#rejectState().then(() => this.#fail(error));
  }

  /**
   * Handles an exception during apply. The half-changed state is neither served nor stored from here on. The store
   * still has a good, older one.
   */
  #applyFailed(failure: ApplyFailure): void {
    if (this.#isStopped) return;
    const { link, shard, onApplyFailure } = this.#options;
    this.#failure = failure;
    this.#applyFailures += 1;
    this.#receiver.distrustFiles();
    this.#phase = "failed";
    this.#checkpointer?.abandon();
    this.#checkpointer = undefined;
    const atLeast = Math.max(failure.position, this.#replica?.deliveredUpTo ?? 0);
    // Backups must not read the record until it is known whether its command is applied or voided.
    this.#replica = undefined;
    this.#wanted = { source: peerAfter(link.peers(), link.member), atLeast };
    this.#endIncarnation?.();
    onApplyFailure?.(shard, failure);
  }

  /** Waits until the state of another replica is installed, the command is voided, or the shard is stopped. */
  async #getPastFailure(): Promise<void> {
    const { shard, voided } = this.#options;
    const { position, place } = this.#failure as ApplyFailure;
    const isVoided = (): boolean => place !== undefined && voided?.has({ shard, position, place }) === true;
    const watch = voided?.watch(() => {
      if (!isVoided()) return;
      this.#fetcher.cancel(notYet());
      this.#stopWaiting?.();
    });
    try {
      if (!this.#isOnlyCopy) await this.#fetchAndInstall(isVoided);
      else if (!isVoided()) await new Promise<void>((resolve) => (this.#stopWaiting = resolve));
      this.#wanted = undefined;
    } finally {
      watch?.close();
    }
  }

  /**
   * If stored entries that are not in memory are damaged, reports that, and keeps their requests out of the log. It also
   * looks ahead until the scrub has read the files after a start, because that is when clients retry.
   */
  #screenAndReportDamage(): void {
    const [{ damage, machine }, replica] = [this, this.#replica];
    replica?.screenWith((request) => {
      if (mayHaveDamage(machine)) return refusalOfDamaged(machine, request);
      replica.screenWith(undefined);
      return undefined;
    });
    if (damage !== undefined) this.#options.onGivenUp?.(new QuipuError("STORE_CORRUPT", damage));
  }

  /** Fetches the files of another replica for a repair, while this one serves. The end of the incarnation aborts it. */
  async #fetchCopy(pins: Pins, signal: AbortSignal): Promise<Checkpoint | undefined> {
    if (this.#isOnlyCopy) return undefined;
    const { link } = this.#options;
    const cancel = (): void => this.#fetcher.cancel(stopping());
    signal.addEventListener("abort", cancel);
    try {
      await this.#fetcher.fetch(peerAfter(link.peers(), link.member), this.machine.appliedLsn);
      const copy = this.#receiver.received as Checkpoint;
      pins.add(copy.retained);
      return copy;
    } finally {
      signal.removeEventListener("abort", cancel);
      await this.#receiver.clear();
      this.#receiver.distrustFiles();
    }
  }

  /** Marks the stored state as rejected. Best effort: if the disk is full, a restart detects the divergence again. */
  async #rejectState(): Promise<void> {
    await this.#options.store.reject(this.#options.shard).catch(() => undefined);
    this.#isRejected = false;
  }

  /**
   * Stops the shard after a fatal error. The state in memory cannot be trusted, so it is neither served nor stored from
   * here on.
   */
  #fail(error: unknown): void {
    if (this.#phase === "stopped") return;
    this.#phase = "stopped";
    this.#isStopped = true;
    this.#source.close();
    this.#fetcher.cancel(stopping());
    this.#stopWaiting?.();
    this.#replica?.close();
    this.#endIncarnation?.();
    this.#options.onFatal(error);
  }

  // Snapshots

  /**
   * Called when the log cannot deliver the records after our state. `source` is the node to fetch from, or undefined if
   * this node found the gap itself.
   */
  #lacks(source: MemberId | undefined, atLeast: number): void {
    if (this.#isStopped || this.#wanted !== undefined) return;
    // The position in the store is not known yet; the caller will report this again.
    if (source !== undefined && this.#phase === "loading") return;
    const { link } = this.#options;
    const { appliedLsn } = this.machine;
    // The report is out of date: the log continues after our state.
    if (source !== undefined && appliedLsn >= atLeast && this.#replication?.startAt(appliedLsn) !== undefined) return;
    this.#wanted = { source: source ?? peerAfter(link.peers(), link.member), atLeast };
    this.#replica?.close(notYet());
    this.#endIncarnation?.();
  }

  /** Fetches snapshots until one is installed, or the shard is stopped. */
  async #catchUp(): Promise<void> {
    this.#phase = "fetching";
    if (this.#isRejected) await this.#rejectState();
    await this.#fetchAndInstall(() => false);
  }

  async #fetchAndInstall(isNeedless: () => boolean): Promise<void> {
    const isOver = (): boolean => this.#isStopped || isNeedless();
    for (let wanted = this.#wanted; wanted !== undefined && !isOver(); wanted = this.#wanted) {
      // Never go back behind a position that this node has reported.
      const atLeast = Math.max(wanted.atLeast, this.machine.appliedLsn, this.#replica?.deliveredUpTo ?? 0);
      try {
        await this.#install(await this.#fetcher.fetch(wanted.source, atLeast));
        this.#wanted = undefined;
      } catch (error) {
        if (this.#isStopped) return;
        if (!(error instanceof QuipuError)) throw error;
        if (isNeedless()) return;
        if (isDamage(error)) {
          this.#snapshotsRejected += 1;
          this.#receiver.distrustFiles();
          this.#wanted = { ...wanted, source: peerAfter(this.#options.link.peers(), wanted.source) };
          await this.#room.pause();
        } else if (error.code === "DISK_FULL") {
          await this.#receiver.clear();
          await this.#room.pause();
        } else throw error;
      }
    }
    await this.#receiver.clear();
  }

  async #install(fetched: FetchedSnapshot): Promise<void> {
    const { store, shard, link, failpoint } = this.#options;
    const replication = this.#replication;
    if (replication === undefined) throw new QuipuError("LOG_CORRUPT", "a log on one node has no place for a snapshot");
    const options = {
      store,
      shard,
      member: link.member,
      replication,
      failpoint,
      checkStopped: () => this.#throwIfStopped(),
    };
    const machine = this.#newMachine();
    await installSnapshot(fetched, this.#receiver.received as Checkpoint, machine, options);
    this.#isSplitChild = false;
    this.#snapshotsInstalled += 1;
    this.#installed = machine;
    this.#storedLogStart = fetched.logStart;
  }

  /**
   * Makes a snapshot at position `atLeast` or later. Resolves to undefined if that is not possible at present. Never
   * rejects.
   */
  async makeSnapshot(atLeast: number): Promise<OfferedSnapshot | undefined> {
    const checkpointer = this.#checkpointer;
    if (checkpointer === undefined || this.#replication === undefined) return undefined;
    if (this.machine.appliedLsn < atLeast || damagedFilesOf(this.machine).length > 0) return undefined;
    try {
      const { store, manifest, release } = await checkpointer.pinState();
      if (manifest.logStart === undefined) {
        release();
        return undefined;
      }
      const [bytes, recordBytesBefore] = [snapshotOf(store, manifest, release), this.#recordBytesApplied];
      return { bytes, logStart: manifest.logStart.bytes, recordBytesBefore };
    } catch (error) {
      // If the disk is full, the requester asks another node. The checkpointer reports its
      // fatal errors itself.
      if (!(error instanceof QuipuError) && checkpointer === this.#checkpointer) this.#fail(error);
      return undefined;
    }
  }

  /** An old snapshot can be used as long as the log continues from it, or if no newer one could be made. */
  #isUseful(position: number): boolean {
    return (
      this.#replication?.startAt(lsn(position)) !== undefined ||
      position === this.#checkpointer?.statistics.checkpointedUpTo
    );
  }

  get #recordBytesApplied(): number {
    return this.#replica?.statistics.recordBytesApplied ?? 0;
  }

  get #trimLimit(): number {
    return trimLimitOf({
      holds: this.#source.logHolds,
      recordBytesApplied: this.#recordBytesApplied,
      heldLogBytesMax: this.#settings.heldLogBytesMax,
      limit: this.#options.trimLimit?.() ?? Number.POSITIVE_INFINITY,
    });
  }
}
