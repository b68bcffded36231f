/**
 * One shard on one node: machine, replica and checkpointer, in lives. A life ends when this node turns out to lack a part
 * of the log: then the state is fetched from another node and put in place, and a new replica starts above it.
 *
 *   load the store → tell the log what a crash left undone → replica: replay, announce → checkpoints → serving
 *        ▲                                                                                              │
 *        └── install: store, then log ◄── fetch a snapshot ◄── replica and checkpointer stopped ◄────────┘
 *
 * A life also ends if applying a record throws. Then the state is fetched in the same way, from a replica that could
 * apply it. If an operator voids the command first, the next life begins with the store (decision 0064).
 */
import { type MemberId, membersOf } from "@quipu/consensus";
import { DiskError, type Lsn, lsn, QuipuError } from "@quipu/core";
import type { LogReplication } from "@quipu/log";
import { type ApplyFailure, CounterMachine } from "@quipu/state";
import { Agreement } from "../agreement/agreement.ts";
import type { Checkpointer } from "../checkpoint/checkpointer.ts";
import { loadLogStart } from "../checkpoint/log-start.ts";
import { loadMachine, rejectState } from "../checkpoint/state-store.ts";
import { diverged, isDamage, notYet, replicaStopped, stopping } from "../common/log-errors.ts";
import type { ReplicaFailpoint } from "../common/failpoint.ts";
import { Room } from "../common/room.ts";
import { ForwardingService } from "../forwarding/forwarding-service.ts";
import { drainInTime } from "../replica/drain.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import { Replica } from "../replica/replica.ts";
import type { ReplicaHandler } from "../requests/caller.ts";
import { StableHandler } from "../requests/stable-handler.ts";
import { type FetchedSnapshot, peerAfter, SnapshotFetcher } from "../snapshot/fetcher.ts";
import { trimLimitOf } from "../snapshot/held-log.ts";
import { installSnapshot, loadSnapshot, tellLogStart } from "../snapshot/install.ts";
import { makeSnapshot } from "../snapshot/make.ts";
import { ReceivedChunks } from "../snapshot/received-chunks.ts";
import { defaultSnapshotSettings, type SnapshotSettings } from "../snapshot/settings.ts";
import { type OfferedSnapshot, SnapshotSource } from "../snapshot/source.ts";
import { shardCheckpointer } from "./shard-checkpointer.ts";
import type { ShardOptions } from "./shard-options.ts";
import type { ShardPhase, ShardStatus } from "./shard-status.ts";

export class Shard {
  readonly handler: ReplicaHandler;
  readonly #handler: StableHandler;
  readonly #options: ShardOptions;
  readonly #settings: SnapshotSettings;
  readonly #fetcher: SnapshotFetcher;
  readonly #chunks: ReceivedChunks;
  readonly #source: SnapshotSource;
  readonly #agreement: Agreement;
  /** Works for nodes without a replica of this shard. */
  readonly #host: ForwardingService;
  readonly #room: Room;
  #phase: ShardPhase = "loading";
  #entriesLoaded = 0;
  /** Undefined until it is loaded, or asked for. */
  #held: CounterMachine | undefined;
  #replica: Replica | undefined;
  #checkpointer: Checkpointer | undefined;
  #identity: WriterIdentity | undefined;
  /** Set while this node lacks a part of the log: whom to ask, and for what. */
  #wanted: { readonly source: MemberId; readonly atLeast: number } | undefined;
  /** The machine of a snapshot just installed: what is in the store. */
  #installed: CounterMachine | undefined;
  /** The present state comes from the replica of another shard, so nothing of it is in the store at first. */
  #isBorn = false;
  /** The state in the store is no good, and does not say so yet. */
  #isRejected = false;
  /** How the log goes on above the state in the store, as far as that is known. */
  #storedLogStart: Uint8Array | undefined;
  /** The snapshot under construction. */
  #making: { readonly position: Lsn; readonly recordBytesBefore: number } | undefined;
  #incarnations = 0;
  #snapshotsInstalled = 0;
  #snapshotsRejected = 0;
  #storesRejected = 0;
  #failure: ApplyFailure | undefined;
  #applyFailures = 0;
  /** Ends the wait for an operator. */
  #stopWaiting: (() => void) | undefined;
  #isStopped = false;
  /** Ends the life of a serving replica. */
  #endLife: (() => void) | undefined;
  #running: Promise<void> | undefined;

  constructor(options: ShardOptions) {
    this.#options = options;
    const { shard, link, clock, random } = options;
    this.#settings = { ...defaultSnapshotSettings, ...options.snapshots };
    this.#room = new Room(options, () => this.#isStopped);
    this.#handler = new StableHandler(
      () => this.machine,
      () => this.machine.appliedLsn,
      () => (this.#isStopped ? stopping() : this.#failure === undefined ? notYet() : replicaStopped(this.#failure)),
    );
    this.handler = this.#handler;
    this.#host = new ForwardingService(options, this.#handler, () =>
      this.isServing ? this.#replica?.remembered : undefined,
    );
    const common = { shard, link, clock, settings: this.#settings };
    const isUnchecked = options.failpoint === "snapshot-chunk-unchecked";
    this.#chunks = new ReceivedChunks(options.store);
    this.#fetcher = new SnapshotFetcher({ ...common, random, isUnchecked, begin: () => this.#chunks.begin() });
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

  /** Why the last replica has stopped, until another one serves. */
  get failure(): ApplyFailure | undefined {
    return this.#failure;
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

  /** Of the present life; undefined before it and between two. */
  get parts(): { readonly replica: Replica | undefined; readonly checkpointer: Checkpointer | undefined } {
    return { replica: this.#replica, checkpointer: this.#checkpointer };
  }

  /** Where the state of a replica that serves stands, and the bytes of records that it has applied. */
  get applied(): { readonly position: Lsn; readonly recordBytes: number } | undefined {
    if (!this.isServing || this.#replica === undefined) return undefined;
    return { position: this.machine.appliedLsn, recordBytes: this.#recordBytesApplied };
  }

  /** Resolves when the replica has answered everything that it was asked, or after a while. */
  async drain(): Promise<void> {
    const { clock, isAlone } = this.#options;
    if (this.#replica !== undefined) await drainInTime(this.#replica, clock, isAlone?.());
  }

  /** Resolves when the shard serves for the first time; rejects where it is stopped before, or cannot. */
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

  /** Answers what is in progress, as far as that can be had, writes a last checkpoint, stops. */
  async stop(): Promise<void> {
    if (this.isServing && this.#replica !== undefined) {
      const { isAlone, isStoreMissing } = this.#options;
      await this.drain();
      // A full disk takes no checkpoint; the next start replays the log instead.
      if (isStoreMissing?.() !== true) await this.#checkpointer?.lastCheckpoint(isAlone?.()).catch(() => undefined);
    }
    await this.abandon();
  }

  /** Stops at once. What is in the store stays as it is. `reason`: for clients, unless the server is stopping. */
  async abandon(reason?: QuipuError): Promise<void> {
    this.#isStopped = true;
    this.#source.close();
    this.#fetcher.cancel(stopping());
    this.#stopWaiting?.();
    this.#replica?.close(reason);
    this.#endLife?.();
    await this.#running;
    await this.#chunks.close();
    this.#phase = "stopped";
  }

  /** A checkpoint out of turn; does nothing while no replica serves. */
  async checkpoint(): Promise<void> {
    await this.#checkpointer?.checkpoint();
  }

  get #replication(): LogReplication | undefined {
    return this.#options.log.replication?.();
  }

  /** Other nodes write to the log too, or may at any moment. */
  get #isShared(): boolean {
    return this.#replication !== undefined && this.#options.isAlone?.() !== true;
  }

  /** The first other node joins the cluster. Must be called before it can write to the log. */
  share(): void {
    // A replica that starts later looks by itself.
    if (this.#phase !== "replaying" && this.#phase !== "serving") return;
    this.#replica?.share();
    this.#agreement.begin(this.machine, this.#identity as WriterIdentity);
    if (this.isServing) this.#agreement.served();
  }

  /** What is lost here can be had from nobody. A node in front of a service has no members, but snapshots there. */
  get #isOnlyCopy(): boolean {
    const own = this.#options.link.member;
    const members = this.#replication === undefined ? [own] : membersOf(this.#replication.configuration());
    return members.length === 1 && members[0] === own;
  }

  // Lives

  async #run(serving: () => void): Promise<void> {
    while (!this.#isStopped) {
      await this.#live(serving);
      if (this.#wanted === undefined || this.#isStopped) continue;
      await (this.#phase === "failed" ? this.#getPastFailure() : this.#catchUp());
    }
  }

  /** From the store to the end of a replica. Returns where it was stopped or lacks a part of the log. */
  async #live(serving: () => void): Promise<void> {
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
    if (this.#wanted !== undefined || this.#isStopped) return;
    this.#identity = identity;
    this.#incarnations += 1;
    this.#phase = "replaying";
    const replica = this.#newReplica(identity, installed !== undefined);
    this.#replica = replica;
    replica.remembered.listener = this.#host;
    if (this.#isShared) this.#agreement.begin(this.machine, identity);
    // Snapshots of what is in the store are served from here on: the quorum that this start waits for may need them.
    this.#checkpointer = checkpointer;
    const isOver = (): boolean => this.#wanted !== undefined || this.#isStopped;
    await replica.start().catch((error: unknown) => {
      if (!isOver()) throw error;
    });
    if (!isOver()) await splits?.reached(this.machine.epoch, true);
    if (!isOver()) {
      recovered?.(shard);
      checkpointer.start();
      // Another half of the state waits for it.
      if (this.#isBorn) checkpointer.checkpoint().catch(() => undefined);
      this.#handler.target = replica;
      this.#phase = "serving";
      this.#failure = undefined;
      this.#agreement.served();
      serving();
      await new Promise<void>((resolve) => {
        this.#endLife = resolve;
      });
      this.#endLife = undefined;
    }
    this.#agreement.end();
    this.#host.stopped();
    this.#checkpointer = undefined;
    // Else what it still writes could go over the state that comes next.
    await checkpointer.retire();
  }

  /** A state store that does not decode is replaced from another node, where there is one: nothing else was lost. */
  async #load(): Promise<void> {
    const { store, clock } = this.#options;
    const born = await this.#options.splits?.born();
    this.#isBorn = born !== undefined;
    if (born !== undefined) return void (this.#held = born);
    try {
      // Another shard may have the store opened anew while it is read.
      const machine = await this.#room.forWork(async () => {
        const loaded = this.#newMachine();
        await loadMachine(store, loaded, clock, {
          onProgress: (entries) => (this.#entriesLoaded = entries),
          isStopped: () => this.#isStopped,
        });
        return loaded;
      });
      // What was loaded by then is a part of a state.
      if (this.#isStopped) return;
      const logStart = await loadLogStart(store);
      await this.#room.forWork(() => tellLogStart(logStart, this.#options.link.member, this.#replication));
      this.#held = machine;
      this.#storedLogStart = logStart?.bytes;
    } catch (error) {
      // The words of the log beside the state are damaged where the log does not know them.
      if (!isDamage(error) || this.#isOnlyCopy) throw error;
      this.#storesRejected += 1;
      // The snapshot that is to come replaces what is there, which first has to be read: damaged, it could not be.
      if (error instanceof QuipuError && error.code === "STORE_CORRUPT") await store.renew?.();
      this.#held = this.#newMachine();
      this.#lacks(undefined, 0);
    }
  }

  #newMachine(): CounterMachine {
    return new CounterMachine({ seed: this.#options.random.uint32(), ...this.#options.machine });
  }

  #newCheckpointer(): Checkpointer {
    const { machine } = this;
    return shardCheckpointer(this.#options, {
      machine,
      storedUpTo: this.#isBorn ? lsn(0) : machine.appliedLsn,
      replication: () => this.#replication,
      storedLogStart: this.#storedLogStart,
      trimLimit: () => this.#trimLimit,
      onFatal: (error) => {
        // A checkpoint that was in progress meets the broken state.
        if (machine.failure === undefined || error instanceof DiskError) this.#fail(error);
      },
    });
  }

  #newReplica(identity: WriterIdentity, isAboveSnapshot: boolean): Replica {
    const { log, clock, random, nextIdentity, replica: limits, groupCommit, replicaFailpoint } = this.#options;
    const {
      votersClocks,
      writeTimes,
      gate,
      onRecord,
      host: forwardingLimits,
      forwardingFailpoint,
      splits,
    } = this.#options;
    const { shard, voided } = this.#options;
    const offByOne: ReplicaFailpoint = "snapshot-position-off-by-one";
    const failpoint = this.#options.failpoint === offByOne && isAboveSnapshot ? offByOne : replicaFailpoint;
    return new Replica({
      log,
      machine: this.machine,
      clock,
      identity,
      ...{ votersClocks, writeTimes, gate, onRecord, forwardingLimits, forwardingFailpoint, onSplit: splits?.applied },
      seed: random.uint32(),
      isShared: this.#isShared,
      awaitsFeatureLevel: this.#isShared,
      // In a cluster the other nodes know whether this disk was set back, and tell before anything is written.
      ...(this.#isShared ? {} : { raiseIncarnation: async (above) => (this.#identity = await nextIdentity(above)) }),
      markVoided: voided && ((position, record) => voided.mark(shard, position, record)),
      onApplyFailure: (failure) => this.#applyFailed(failure),
      onApplied: (position) => this.#agreement.applied(position),
      onFatal: (error) => this.#fail(error),
      ...(this.#isOnlyCopy ? {} : { onGap: (upTo) => this.#lacks(undefined, upTo) }),
      ...(limits === undefined ? {} : { limits }),
      ...(groupCommit === undefined ? {} : { groupCommit }),
      ...(failpoint === undefined ? {} : { failpoint }),
    });
  }

  /** A majority has another state than ours: nothing of ours is served or stored from here on. */
  #diverged(source: MemberId, mayFetch: boolean): void {
    if (this.#isStopped || this.#wanted !== undefined) return;
    const error = diverged(this.machine.appliedLsn, mayFetch);
    this.#checkpointer?.abandon();
    this.#source.forget();
    this.#wanted = { source, atLeast: 0 };
    this.#isRejected = true;
    this.#phase = "fetching";
    this.#replica?.close(error);
    if (mayFetch) this.#endLife?.();
    else void this.#rejectState().then(() => this.#fail(error));
  }

  /** The state is half changed: nothing of it is served or stored from here on. The store still has a good, older one. */
  #applyFailed(failure: ApplyFailure): void {
    if (this.#isStopped) return;
    const { link, shard, onApplyFailure } = this.#options;
    this.#failure = failure;
    this.#applyFailures += 1;
    this.#phase = "failed";
    this.#checkpointer?.abandon();
    this.#checkpointer = undefined;
    const atLeast = Math.max(failure.position, this.#replica?.deliveredUpTo ?? 0);
    // Backups must not read the record before its fate is known.
    this.#replica = undefined;
    this.#wanted = { source: peerAfter(link.peers(), link.member), atLeast };
    this.#endLife?.();
    onApplyFailure?.(shard, failure);
  }

  /** Until the state of another replica is in place, or the command is voided, or the shard is stopped. */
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

  /** What the store had of this shard is gone, for the sake of another one: it is put there anew. */
  storeLost(): void {
    if (this.#isStopped || this.#wanted !== undefined) return;
    this.#checkpointer?.abandon();
    this.#source.forget();
    this.#lacks(undefined, 0);
  }

  /** Best effort: on a full disk a restart finds out anew. */
  async #rejectState(): Promise<void> {
    await rejectState(this.#options.store).catch(() => undefined);
    this.#isRejected = false;
  }

  /** What stands in memory is no longer to be trusted: nothing of it is served, or written, from here on. */
  #fail(error: unknown): void {
    if (this.#phase === "stopped") return;
    this.#phase = "stopped";
    this.#isStopped = true;
    this.#source.close();
    this.#fetcher.cancel(stopping());
    this.#stopWaiting?.();
    this.#replica?.close();
    this.#endLife?.();
    this.#options.onFatal(error);
  }

  // Snapshots

  /** The log cannot give us what comes above our state. `source` undefined: the replica's own reader found out. */
  #lacks(source: MemberId | undefined, atLeast: number): void {
    if (this.#isStopped || this.#wanted !== undefined) return;
    // The position in the store is not known yet; the caller will report this again.
    if (source !== undefined && this.#phase === "loading") return;
    const { link } = this.#options;
    const { appliedLsn } = this.machine;
    // Said of an earlier state of things: the log goes on above ours.
    if (source !== undefined && appliedLsn >= atLeast && this.#replication?.startAt(appliedLsn) !== undefined) return;
    this.#wanted = { source: source ?? peerAfter(link.peers(), link.member), atLeast };
    this.#replica?.close(notYet());
    this.#endLife?.();
  }

  /** Until a snapshot is in place, or the shard is stopped. */
  async #catchUp(): Promise<void> {
    this.#phase = "fetching";
    if (this.#isRejected) await this.#rejectState();
    await this.#fetchAndInstall(() => false);
  }

  async #fetchAndInstall(isNeedless: () => boolean): Promise<void> {
    const isOver = (): boolean => this.#isStopped || isNeedless();
    for (let wanted = this.#wanted; wanted !== undefined && !isOver(); wanted = this.#wanted) {
      // Never back: what this node has said that it has, it has.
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
          this.#wanted = { ...wanted, source: peerAfter(this.#options.link.peers(), wanted.source) };
          await this.#room.pause();
        } else if (error.code === "DISK_FULL") await this.#room.make();
        else throw error;
      }
    }
  }

  async #install(fetched: FetchedSnapshot): Promise<void> {
    const { store, link, clock, failpoint } = this.#options;
    const replication = this.#replication;
    if (replication === undefined) throw new QuipuError("LOG_CORRUPT", "a log on one node has no place for a snapshot");
    const options = {
      ...{ store, member: link.member, replication, clock, settings: this.#settings, room: this.#room, failpoint },
      isStopped: () => this.#isStopped,
    };
    const machine = this.#newMachine();
    await loadSnapshot(fetched, machine, options);
    if (this.#isStopped) return;
    if (!(await installSnapshot(fetched, options))) return;
    this.#snapshotsInstalled += 1;
    this.#installed = machine;
    this.#storedLogStart = fetched.logStart;
  }

  /** Of `atLeast` or later; undefined: not at present. Never rejects. */
  async makeSnapshot(atLeast: number): Promise<OfferedSnapshot | undefined> {
    const checkpointer = this.#checkpointer;
    if (checkpointer === undefined || this.#replication === undefined) return undefined;
    if (this.machine.appliedLsn < atLeast) return undefined;
    const onPosition = (position: Lsn): number => {
      this.#making = { position, recordBytesBefore: this.#recordBytesApplied };
      return this.#recordBytesApplied;
    };
    try {
      return await makeSnapshot({ checkpointer, settings: this.#settings, onPosition });
    } catch (error) {
      // Too large, or a full disk: whoever asks turns to another node. What is fatal the checkpointer meets by itself.
      // In a life that is over meanwhile the store may have been closed under the reader.
      if (!(error instanceof QuipuError) && checkpointer === this.#checkpointer) this.#fail(error);
      return undefined;
    } finally {
      this.#making = undefined;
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
      served: this.#source.served,
      making: this.#making,
      recordBytesApplied: this.#recordBytesApplied,
      heldLogBytesMax: this.#settings.heldLogBytesMax,
      limit: this.#options.trimLimit?.() ?? Number.POSITIVE_INFINITY,
    });
  }
}
