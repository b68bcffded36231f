/**
 * Runs one shard on one node: its machine, replica and checkpointer, in a series of incarnations. An incarnation ends
 * when this node turns out to lack a part of the log. The state is then fetched from another node and installed, and a
 * new replica starts after it.
 *
 *     awaitingParent
 *        ▲    ▼       load the store     replay the log        the node's map fits
 *        loading ──────► replaying ─────────► ready ─────────────► serving
 *           ▲                └──────────────────┼─────────────────────┘
 *           ├──────── fetching ◄────────────────┤ a part of the log is missing
 *           │            ▲                      │
 *   install │         diverged ◄────────────────┤ the state differs from a majority's
 *           └──────── failed ◄──────────────────┘ applying a record throws
 *
 * After a failure, the state is fetched from a replica that could apply the record. If an operator voids the command
 * first, the next incarnation starts from the store (docs/design/state-machine.md#failed-commands). So it does after damage,
 * if no replica has a whole state but the store can be repaired (docs/design/storage.md#repairs).
 */
import { type MemberId, membersOf } from "@quipu/consensus";
import { DiskError, invariant, type Lsn, lsn, QuipuError, sleep } from "@quipu/core";
import type { LogReplication } from "@quipu/log";
import { type ApplyFailure, CounterMachine } from "@quipu/state";
import {
  type Checkpoint,
  damagedFilesOf,
  type FetchPatch,
  loadMachine,
  type Manifest,
  mayHaveDamage,
  readPatch,
  StoreRepair,
} from "@quipu/store";
import { Agreement } from "../agreement/agreement.ts";
import { Checkpointer } from "../checkpoint/checkpointer.ts";
import { diverged, isDamage, notYet, replicaStopped, stopping } from "../common/log-errors.ts";
import { ForwardingService } from "../forwarding/forwarding-service.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import { drainInTime, Replica } from "../replica/replica.ts";
import { refuseAll, type SplitApplied } from "../replica/returned-requests.ts";
import type { ReplicaHandler } from "../requests/caller.ts";
import { StableHandler } from "../requests/stable-handler.ts";
import { type FetchedSnapshot, peerAfter, SnapshotFetcher } from "../snapshot/fetcher.ts";
import { installSnapshot, restoreLogStart, withOwnLogStart } from "../snapshot/install.ts";
import { defaultSnapshotSettings, type SnapshotLink, type SnapshotSettings } from "../snapshot/settings.ts";
import { type OfferedSnapshot, SnapshotSource, trimLimitOf } from "../snapshot/source.ts";
import { snapshotOf, SnapshotReceiver } from "../snapshot/stream.ts";
import { damageText, mayGiveUp, refusalOfDamaged, unusable } from "./damage.ts";
import { discardKeys, isTight } from "./discard-keys.ts";
import { PatchLink } from "./patch-link.ts";
import type { ReplicaEvent, ShardOptions } from "./shard-options.ts";
import {
  type Incarnation,
  nextPhases,
  phaseNames,
  type ShardPhase,
  type ShardStatus,
  type WantedSnapshot,
} from "./shard-phase.ts";

/** The pause before work that failed on a full disk or on a damaged snapshot is repeated. */
const retryMs = 500;
/** A removed replica with less memory than this is left to the garbage collector. */
const discardedBytesMin = 1024 * 1024;

/** The state with which an incarnation begins. */
interface InitialState {
  readonly machine: CounterMachine;
  /** A state from the parent's split is not in the store at first. */
  readonly origin: "store" | "snapshot" | "parent";
  /** The log start that belongs to the stored state, if known. */
  readonly logStart: Uint8Array | undefined;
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
  readonly #patches: PatchLink;
  readonly #fetchPatch: FetchPatch = (request, signal) => this.#patches.fetch(request, signal);
  readonly #stopped = new AbortController();
  /** Serves nodes without a replica of this shard. */
  readonly #service: ForwardingService;
  readonly #counts = {
    incarnations: 0,
    snapshotsInstalled: 0,
    snapshotsRejected: 0,
    storesRejected: 0,
    applyFailures: 0,
  };
  #phase: ShardPhase = { type: "loading", entriesLoaded: 0 };
  /** Wakes the loop of incarnations. */
  #onPhase = (): void => undefined;
  // The latest machine, identity and failure outlast their phases, for the status.
  #machine: CounterMachine | undefined;
  #identity: WriterIdentity | undefined;
  #failure: ApplyFailure | undefined;
  #running: Promise<void> | undefined;
  /** The latest position up to which the log could not deliver records, since the replica last began to serve. */
  #lackedUpTo: Lsn | undefined;
  /** True once a move may take the replica out of its log's group. It then sends forwarding nodes to the other replicas. */
  isDrained = false;

  constructor(options: ShardOptions) {
    this.#options = options;
    const { shard, link, clock, random } = options;
    this.#settings = { ...defaultSnapshotSettings, ...options.snapshots };
    this.#handler = new StableHandler(
      () => this.machine,
      () => this.machine.appliedLsn,
      () => (this.#isStopped ? stopping() : this.#failure === undefined ? notYet() : replicaStopped(this.#failure)),
    );
    this.handler = this.#handler;
    const takesForwards = (): boolean => this.isServing && !this.isDrained && options.gate?.aside === undefined;
    this.#service = new ForwardingService(options, this.#handler, () =>
      takesForwards() && this.#replica?.isApplying === true ? this.#replica.remembered : undefined,
    );
    const common = { shard, link, clock, settings: this.#settings };
    this.#receiver = new SnapshotReceiver(options.store);
    this.#fetcher = new SnapshotFetcher({
      ...common,
      link: this.#sources,
      random,
      begin: (snapshot) => this.#receiver.begin(snapshot),
    });
    this.#source = new SnapshotSource({
      ...common,
      make: (atLeast) => this.makeSnapshot(atLeast),
      isUseful: (position) => this.#isUseful(position),
      onUnreadable: (error) => {
        if (!(error instanceof QuipuError) && !this.#isStopped) this.#fail(error);
      },
    });
    this.#patches = new PatchLink({
      ...common,
      random,
      recoveredAt: () => options.recoveredAt?.(shard) ?? 0,
      read: async (request) => (this.#isTrusted ? await readPatch(options.store, shard, request) : undefined),
      onFatal: (error) => this.#isStopped || this.#fail(error),
    });
    this.#agreement = new Agreement({
      shard,
      link,
      clock,
      configuration: () => this.#replication?.configuration(),
      onDiverged: (source, mayFetch) => this.#diverged(source, mayFetch),
      onReport: (report) => options.onDivergence?.(report),
      onProgress: (member, position) => this.#source.onProgress(member, position),
    });
    link.handle("snapshotRequest", (from, message) => this.#source.onRequest(from, message));
    this.#sources.handle("snapshotChunk", (from, message) => this.#fetcher.onChunk(from, message));
    this.#sources.handle("snapshotRefused", (from, message) => this.#fetcher.onRefused(from, message));
  }

  get machine(): CounterMachine {
    return (this.#machine ??= this.#newMachine());
  }

  get isLeaderless(): boolean {
    return this.#options.gate?.isOut === true || this.#options.log.isLeaderless?.() === true;
  }

  get isServing(): boolean {
    return this.#phase.type === "serving";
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
      phase: phaseNames[this.#phase.type],
      entriesLoaded: this.#phase.type === "loading" ? this.#phase.entriesLoaded : 0,
      appliedLsn: this.machine.appliedLsn,
      identity: this.#identity,
      ...this.#counts,
      agreement: this.#agreement.status,
      fetching: this.#fetcher.statistics,
      chunksSent: this.#source.statistics.chunksSent,
    };
  }

  /** The replica and checkpointer of the present incarnation. They are undefined between two. */
  get parts(): { readonly replica: Replica | undefined; readonly checkpointer: Checkpointer | undefined } {
    return { replica: this.#replica, checkpointer: this.#checkpointer };
  }

  /**
   * The applied position of the serving replica, and the bytes of records that it has applied. Undefined if no replica
   * serves.
   */
  get applied(): { readonly position: Lsn; readonly recordBytes: number } | undefined {
    if (!this.isServing) return undefined;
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
    if (this.isServing) {
      const { isAlone, isStoreMissing } = this.#options;
      await this.drain();
      // If the disk is full, the checkpoint fails, and the next start replays the log instead.
      if (isStoreMissing?.() !== true && !this.#isDisposable)
        await this.#checkpointer?.lastCheckpoint(isAlone?.()).catch(() => undefined);
    }
    await this.abandon();
  }

  /**
   * Stops at once, and leaves the store as it is. `reason` is the error for clients; the default says that the server
   * is stopping.
   */
  async abandon(reason?: QuipuError): Promise<void> {
    if (!this.#isStopped) this.#halt("stopping", reason);
    await this.#running;
    await this.#receiver.clear();
    this.#enter({ type: "stopped" });
  }

  /** Answers the event "needsState". Without a machine, the shard starts empty, and so fetches a snapshot. */
  inherit(machine: CounterMachine | undefined): void {
    if (!this.#isStopped) this.#enter({ type: "loading", entriesLoaded: 0, inherited: machine });
  }

  /** Answers the event "replayed". */
  serve(): void {
    invariant(this.#phase.type === "ready", `a shard is told to serve while it is "${this.#phase.type}"`);
    this.#phase.serve();
  }

  /** Writes a checkpoint now. Does nothing while the shard has no checkpointer. */
  async checkpoint(): Promise<void> {
    await this.#checkpointer?.checkpoint();
  }

  get #replication(): LogReplication | undefined {
    return this.#options.log.replication?.();
  }

  /** The link to those from which this replica can fetch a state. */
  get #sources(): SnapshotLink {
    return this.#options.checkpointLink ?? this.#options.link;
  }

  /** True if a state that cannot be repaired is given up, because the node can start again from the datastore. */
  get #isDisposable(): boolean {
    return this.#options.checkpointLink !== undefined;
  }

  /** False if the stored state may be wrong although its checksums are right. */
  get #isTrusted(): boolean {
    const hasBug = this.#failure !== undefined && this.#failure.damage === undefined;
    return !this.#isStopped && this.#phase.type !== "diverged" && !hasBug;
  }

  /** True if other nodes write to the log too, or may at any moment. */
  get #isShared(): boolean {
    return this.#replication !== undefined && this.#options.isAlone?.() !== true;
  }

  /** Called when the first other node joins the cluster, before that node can write to the log. */
  share(): void {
    // A replica that starts later checks this by itself.
    if (this.#replica === undefined) return;
    this.#replica.share();
    this.#agreement.begin(this.machine, (this.#identity as WriterIdentity).incarnation);
  }

  /** True if neither another node nor a datastore could restore this replica's state. */
  get #isOnlyCopy(): boolean {
    if (this.#isDisposable) return false;
    const own = this.#options.link.member;
    const members = this.#replication === undefined ? [own] : membersOf(this.#replication.configuration());
    return members.length === 1 && members[0] === own;
  }

  // Phases

  #enter(next: ShardPhase): void {
    const { type } = this.#phase;
    const before = this.#incarnation;
    const isAllowed = next.type === "stopping" || next.type === "stopped" || nextPhases[type].includes(next.type);
    invariant(isAllowed, `shard ${this.#options.shard} goes from "${type}" to "${next.type}"`);
    this.#phase = next;
    this.#onPhase();
    if (before !== this.#incarnation && before !== undefined) this.#report({ type: "down" });
  }

  /** Resolves when a change of the phase has made `isOver` true. Only the loop of incarnations waits. */
  async #until(isOver: () => boolean): Promise<void> {
    while (!isOver()) await new Promise<void>((resolve) => (this.#onPhase = resolve));
  }

  /** Tells the node. A shard that is never split has none to tell, and answers by itself. */
  #report(event: ReplicaEvent): void {
    const { onEvent } = this.#options;
    if (onEvent !== undefined) onEvent(event);
    else if (event.type === "needsState") this.inherit(undefined);
    else if (event.type === "replayed") this.serve();
    else if ("returned" in event) refuseAll(event.returned);
  }

  get #isStopped(): boolean {
    return this.#phase.type === "stopping" || this.#phase.type === "stopped";
  }

  get #incarnation(): Incarnation | undefined {
    return "incarnation" in this.#phase ? this.#phase.incarnation : undefined;
  }

  get #replica(): Replica | undefined {
    return this.#incarnation?.replica;
  }

  get #checkpointer(): Checkpointer | undefined {
    return this.#incarnation?.checkpointer;
  }

  // Incarnations

  async #run(serving: () => void): Promise<void> {
    for (let installed: InitialState | undefined; !this.#isStopped; installed = await this.#catchUp()) {
      const initial = installed ?? (await this.#load());
      if (initial !== undefined && !this.#isStopped) await this.#runIncarnation(initial, serving);
    }
  }

  /** Runs one incarnation. Returns when the shard is stopped or needs a snapshot. */
  async #runIncarnation(initial: InitialState, serving: () => void): Promise<void> {
    const { recovered, nextIdentity, shard } = this.#options;
    this.#machine = initial.machine;
    const checkpointer = this.#newCheckpointer(initial);
    const identity = await this.#withRoom(nextIdentity);
    if (this.#isStopped) return await checkpointer.retire();
    this.#identity = identity;
    this.#counts.incarnations += 1;
    const replica = this.#newReplica(identity, checkpointer);
    const incarnation = { replica, checkpointer };
    // The store is offered as a snapshot from here on: the quorum that this start waits for may need it.
    this.#enter({ type: "replaying", incarnation });
    this.#report({ type: "loaded", epoch: initial.machine.epoch });
    this.#screenAndReportDamage();
    replica.remembered.listener = this.#service;
    if (this.#isShared) this.#agreement.begin(this.machine, identity.incarnation);
    const isOver = (): boolean => this.#incarnation !== incarnation;
    await replica.start().catch((error: unknown) => {
      if (!isOver()) throw error;
    });
    const serve = (): void => {
      recovered?.(shard);
      checkpointer.start();
      // The parent of the split cannot write a checkpoint until this child is stored.
      if (initial.origin === "parent") checkpointer.checkpoint().catch(() => undefined);
      this.#handler.target = replica;
      this.#enter({ type: "serving", incarnation });
      this.#failure = undefined;
      this.#lackedUpTo = undefined;
      this.#receiver.distrustFiles();
      serving();
    };
    if (!isOver()) {
      this.#enter({ type: "ready", incarnation, serve });
      this.#report({ type: "replayed" });
    }
    await this.#until(isOver);
    this.#agreement.end();
    this.#service.stopped();
    // Otherwise a checkpoint in progress could overwrite the next state.
    await checkpointer.retire();
  }

  /**
   * Loads the state. Resolves to undefined if the shard is stopped, or if the store is damaged and another node can
   * replace it by a snapshot.
   */
  async #load(): Promise<InitialState | undefined> {
    const { store, shard } = this.#options;
    // A damaged state counts as present: it must be repaired, not replaced by the older state from the split (S6).
    if (!(await store.has(shard).catch(() => true)) && !this.#isStopped) {
      this.#enter({ type: "awaitingParent" });
      this.#report({ type: "needsState" });
      await this.#until(() => this.#phase.type !== "awaitingParent");
    }
    const phase = this.#phase;
    if (phase.type !== "loading") return undefined;
    if (phase.inherited !== undefined) return { machine: phase.inherited, origin: "parent", logStart: undefined };
    try {
      await this.#makeRoomForState();
      const machine = this.#newMachine();
      const onProgress = (entries: number): void => {
        phase.entriesLoaded = entries;
        this.#throwIfStopped();
      };
      return await this.#fromStore(machine, await loadMachine(store, shard, machine, { onProgress }));
    } catch (error) {
      if (this.#isStopped) return undefined;
      // A stored log start that the log cannot decode counts as damage too.
      if (!isDamage(error) || this.#isDisposable) throw error;
      const damage = (error as Error).message;
      if (this.#isOnlyCopy) {
        const repaired = await this.#repair(new StoreRepair(store, shard));
        if (repaired === undefined && !this.#isStopped) throw error;
        return repaired;
      }
      this.#counts.storesRejected += 1;
      this.#options.onGivenUp?.(unusable(shard, damage));
      this.#machine = this.#newMachine();
      this.#enter({ type: "fetching", wanted: { ...this.#wanted(undefined, 0), damage } });
      return undefined;
    }
  }

  async #fromStore(machine: CounterMachine, manifest: Manifest | undefined): Promise<InitialState> {
    this.#throwIfStopped();
    await this.#withRoom(() => restoreLogStart(manifest?.logStart, this.#options.link.member, this.#replication));
    return { machine, origin: "store", logStart: manifest?.logStart?.bytes };
  }

  /** Tries once to repair and load the stored state. Resolves to undefined if that is not possible at present. */
  async #repair(repair: StoreRepair): Promise<InitialState | undefined> {
    this.#patches.preferNext();
    try {
      const repaired = await repair.attempt(() => this.#newMachine(), this.#fetchPatch, this.#stopped.signal);
      return repaired && (await this.#fromStore(repaired.machine, repaired.manifest));
    } catch (error) {
      if (error instanceof QuipuError || this.#isStopped) return undefined;
      throw error;
    }
  }

  /** Runs `action`, and repeats it after DISK_FULL until it succeeds or the shard has stopped. */
  async #withRoom<Result>(action: () => Promise<Result>): Promise<Result> {
    for (;;) {
      try {
        return await action();
      } catch (error) {
        if (this.#isStopped || !(error instanceof QuipuError) || error.code !== "DISK_FULL") throw error;
        await sleep(this.#options.clock, retryMs);
      }
    }
  }

  #throwIfStopped(): void {
    if (this.#isStopped) throw stopping();
  }

  /** Ends the fetching or the loading of a snapshot if the shard has stopped, or the node has no room for it. */
  #requireRoom(): void {
    this.#throwIfStopped();
    if (this.#options.gate?.isOut === true) throw new QuipuError("DISK_FULL", "this node has dropped out");
  }

  /** Frees the keys of a replica that was removed. Handlers of its link and its log still refer to it. */
  async discardKeys(): Promise<void> {
    invariant(this.#phase.type === "stopped", `a shard discards its keys while it is "${this.#phase.type}"`);
    if (this.machine.memoryBytes >= discardedBytesMin) await discardKeys(this.machine, this.#options);
  }

  /** The last machine is never served again. If the next one does not fit beside it, it gives up its keys. */
  async #makeRoomForState(): Promise<void> {
    if (this.#machine !== undefined && isTight(this.machine, this.#options))
      await discardKeys(this.machine, this.#options);
    this.#throwIfStopped();
  }

  #newMachine(): CounterMachine {
    return new CounterMachine({ seed: this.#options.random.uint32(), ...this.#options.machine });
  }

  #newCheckpointer({ machine, origin, logStart: stored }: InitialState): Checkpointer {
    const { store, shard, log, clock, link, isStoreMissing, onGivenUp } = this.#options;
    const logStart = {
      member: link.member,
      at: (position: Lsn): Uint8Array | undefined => this.#replication?.startAt(position),
      stored,
    };
    return new Checkpointer({
      machine,
      store,
      shard,
      log,
      clock,
      isStoreMissing,
      onGivenUp,
      settings: this.#options.checkpoints,
      storedUpTo: origin === "parent" ? lsn(0) : machine.appliedLsn,
      logStart: this.#replication === undefined ? undefined : logStart,
      trimLimit: () => this.#trimLimit,
      recordBytes: () => this.#recordBytesApplied,
      onDamage: () => this.#screenAndReportDamage(),
      fetchPatch: this.#fetchPatch,
      onUnrepaired: (attempts) => void this.#giveUpIfDisposable(attempts).catch((error: unknown) => this.#fail(error)),
      onFatal: (error) => {
        // Ignore the error of a checkpoint that was in progress when applying broke the state.
        if (machine.failure === undefined || error instanceof DiskError) this.#fail(error);
      },
    });
  }

  #newReplica(identity: WriterIdentity, checkpointer: Checkpointer): Replica {
    const { shard, log, clock, random, nextIdentity, voided, votersClocks, latest, writeTimes, gate } = this.#options;
    const { onRecord, forwardingLimits, failpoint } = this.#options;
    return new Replica({
      log,
      clock,
      identity,
      votersClocks,
      latest,
      writeTimes,
      gate,
      onRecord,
      forwardingLimits,
      failpoint,
      machine: this.machine,
      limits: this.#options.replica,
      hasSnapshotAt: this.#sources.hasSnapshotAt,
      onSplit: (applied) => {
        checkpointer.addChild(applied.split.child);
        this.#split(applied);
      },
      onMerge: (merge, returned) => {
        if (this.#incarnation !== undefined) this.#report({ type: "merged", merge, returned });
      },
      seed: random.uint32(),
      isShared: this.#isShared,
      featureLevel: this.#options.featureLevel,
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

  #split({ split, returned, child }: SplitApplied): void {
    const incarnation = this.#incarnation;
    // The record that orders the split may also have ended the incarnation, which has failed all requests.
    if (incarnation === undefined) return;
    this.#report({ type: "split", split, returned });
    void child.then((machine) => {
      if (machine !== undefined && this.#incarnation === incarnation)
        this.#report({ type: "divided", child: split.child, machine });
    });
  }

  /** Handles a state that differs from that of a majority. It is neither served nor stored from here on. */
  #diverged(source: MemberId, mayFetch: boolean): void {
    if (this.#incarnation === undefined) return;
    const { replica, checkpointer } = this.#incarnation;
    const error = diverged(this.machine.appliedLsn, mayFetch);
    checkpointer.abandon();
    if (this.#isDisposable) return this.#fail(error);
    this.#source.forget();
    this.#enter({ type: "diverged", wanted: this.#wanted(source, 0), fatal: mayFetch ? undefined : error });
    replica.close(error);
  }

  /**
   * Handles an exception during apply. The half-changed state is neither served nor stored from here on. The store
   * still has a good, older one.
   */
  #applyFailed(failure: ApplyFailure): void {
    if (this.#incarnation === undefined) return;
    // No newer checkpoint may ever come: this replica may be the one that publishes them.
    if (this.#isDisposable && failure.damage !== undefined) {
      this.#incarnation.checkpointer.abandon();
      return this.#fail(failure.cause);
    }
    this.#failure = failure;
    this.#counts.applyFailures += 1;
    this.#receiver.distrustFiles();
    this.#incarnation.checkpointer.abandon();
    const damage = damagedFilesOf(this.machine)[0]?.damage?.message;
    this.#enter({ type: "failed", failure, wanted: { ...this.#wanted(undefined, failure.position), damage } });
    this.#options.onApplyFailure?.(this.#options.shard, failure);
  }

  /**
   * If stored entries that are not in memory are damaged, reports that, and keeps their requests out of the log. It also
   * looks ahead until the scrub has read the files after a start, because that is when clients retry.
   */
  #screenAndReportDamage(): void {
    const { damage, machine } = this;
    const replica = this.#replica;
    replica?.screenWith((request) => {
      if (mayHaveDamage(machine)) return refusalOfDamaged(machine, request);
      replica.screenWith(undefined);
      return undefined;
    });
    if (damage !== undefined) this.#options.onGivenUp?.(new QuipuError("STORE_CORRUPT", damage));
  }

  async #giveUpIfDisposable(attempts: number): Promise<void> {
    if (!(await mayGiveUp(this.#options, attempts))) return;
    const { damage } = this;
    if (damage !== undefined && !this.#isStopped) this.#fail(new QuipuError("STORE_CORRUPT", damage));
  }

  /**
   * Stops the shard after a fatal error. The state in memory cannot be trusted, so it is neither served nor stored from
   * here on.
   */
  #fail(error: unknown): void {
    if (this.#phase.type === "stopped") return;
    this.#halt("stopped");
    this.#options.onFatal(error);
  }

  #halt(type: "stopping" | "stopped", reason?: QuipuError): void {
    const replica = this.#replica;
    this.#enter({ type });
    this.#stopped.abort(stopping());
    this.#source.close();
    this.#fetcher.cancel(stopping());
    replica?.close(reason);
  }

  // Snapshots

  /**
   * Called when the log cannot deliver the records after our state. `source` is the node to fetch from, or undefined if
   * this node found the gap itself.
   */
  #lacks(source: MemberId | undefined, atLeast: number): void {
    const replica = this.#replica;
    // The position of the next state is not known yet; the caller will report this again.
    if (replica === undefined) return void (this.#lackedUpTo = lsn(atLeast));
    const { appliedLsn } = this.machine;
    // The report is out of date: the log continues after our state.
    if (source !== undefined && appliedLsn >= atLeast && this.#replication?.startAt(appliedLsn) !== undefined) return;
    this.#lackedUpTo = lsn(atLeast);
    this.#enter({ type: "fetching", wanted: this.#wanted(source, atLeast) });
    replica.close(notYet());
  }

  #wanted(source: MemberId | undefined, atLeast: number): WantedSnapshot {
    const link = this.#sources;
    return {
      source: source ?? peerAfter(link.peers(), link.member),
      // Never go back behind a position that this node has reported.
      atLeast: Math.max(atLeast, this.machine.appliedLsn, this.#replica?.deliveredUpTo ?? 0),
    };
  }

  /** Runs between two incarnations. Resolves to undefined if the shard is stopped, or a failed command is voided. */
  async #catchUp(): Promise<InitialState | undefined> {
    const { store, shard, voided } = this.#options;
    // Best effort: if the disk is full, a restart detects the divergence again.
    if (this.#phase.type === "diverged") await store.reject(shard).catch(() => undefined);
    if (this.#phase.type === "diverged") {
      if (this.#phase.fatal !== undefined) throw this.#phase.fatal;
      this.#enter({ type: "fetching", wanted: this.#phase.wanted });
    }
    const phase = this.#phase;
    if (phase.type !== "fetching" && phase.type !== "failed") return undefined;
    const isOver = (): boolean => this.#phase !== phase;
    const load = (): void => {
      if (!isOver()) this.#enter({ type: "loading", entriesLoaded: 0 });
    };
    const loadIfVoided = (): void => {
      if (phase.type !== "failed") return;
      const { position, commandId } = phase.failure;
      if (commandId === undefined || voided?.has({ shard, position, commandId }) !== true) return;
      load();
      this.#fetcher.cancel(notYet());
    };
    const watch = voided?.watch(loadIfVoided);
    try {
      loadIfVoided();
      if (phase.type === "failed" && this.#isOnlyCopy) await this.#until(isOver);
      const installed = await this.#fetchAndInstall(phase.wanted, isOver);
      load();
      return installed;
    } finally {
      watch?.close();
    }
  }

  /** Fetches snapshots until one is installed, or `isOver`. Whenever no replica has one, it tries to repair the store. */
  async #fetchAndInstall(wanted: WantedSnapshot, isOver: () => boolean): Promise<InitialState | undefined> {
    const { store, shard, clock } = this.#options;
    const { atLeast, damage } = wanted;
    const repair = new StoreRepair(store, shard);
    let installed: InitialState | undefined;
    for (let [source, repairAtMs] = [wanted.source, -Infinity]; installed === undefined && !isOver();) {
      try {
        this.#requireRoom();
        installed = await this.#install(await this.#fetcher.fetch(source, atLeast, damage !== undefined));
      } catch (error) {
        if (this.#isStopped) return undefined;
        if (!(error instanceof QuipuError)) throw error;
        if (isOver()) break;
        if (error.code === "OVERLOADED" && damage !== undefined) {
          this.#options.onGivenUp?.(unusable(shard, damage));
          const startMs = clock.monotonicMs();
          if (startMs < repairAtMs) continue;
          installed = await this.#repair(repair);
          // An attempt may read all files, so such attempts get at most half of the time.
          repairAtMs = 2 * clock.monotonicMs() - startMs;
          continue;
        }
        if (isDamage(error)) {
          this.#counts.snapshotsRejected += 1;
          this.#receiver.distrustFiles();
          source = peerAfter(this.#sources.peers(), source);
        } else if (error.code === "DISK_FULL") await this.#receiver.clear();
        else throw error;
        await sleep(this.#options.clock, retryMs);
      }
    }
    await this.#receiver.clear();
    return installed;
  }

  async #install(fetched: FetchedSnapshot): Promise<InitialState> {
    const { store, shard, link, clock, mayReplaceLog } = this.#options;
    const replication = this.#replication;
    if (replication === undefined) throw new QuipuError("LOG_CORRUPT", "a log on one node has no place for a snapshot");
    const options = { store, shard, member: link.member, replication, checkStopped: () => this.#requireRoom() };
    await this.#makeRoomForState();
    const waiting = { ...options, clock, mayReplaceLog, lackedUpTo: () => this.#lackedUpTo };
    const snapshot = this.#isDisposable ? fetched : await withOwnLogStart(fetched, waiting);
    const machine = this.#newMachine();
    await installSnapshot(snapshot, this.#receiver.received as Checkpoint, machine, options);
    this.#counts.snapshotsInstalled += 1;
    return { machine, origin: "snapshot", logStart: snapshot.logStart };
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
      const bytes = snapshotOf(store, manifest, release);
      const recordBytesBefore = this.#recordBytesApplied;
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
