/**
 * Keeps a standby up to date (docs/design/backup.md#standby): polls the logs of the primary cluster's shards, applies
 * them, and stores them like an archive.
 *
 * Clients read through {@link StandbyFollower.clientsHandler}. The standby has the same shards as the primary cluster,
 * and repeats its splits and merges.
 */
import { fromStoredMap } from "@quipu/cluster";
import { type Clock, hasCode, invariant, type Lineage, lsn, type Lsn, QuipuError, type Random } from "@quipu/core";
import type { ShardMap, ShardMerge } from "@quipu/routing";
import {
  Applier,
  type Caller,
  Controller,
  type ControllerMonitor,
  type HandlerRequest,
  HeldReads,
  ReadQueue,
  type ReplicaHandler,
  type RequestHandler,
  Router,
  type ShardSet,
  type ReturnedRequest,
} from "@quipu/shard";
import { type CounterMachine, isRead, mergeIn } from "@quipu/state";
import { type StateStore, Workspace } from "@quipu/store";
import type { ArchivedPiece, ArchiveReach, ArchiveSink } from "../archive/archiver.ts";
import { type Chunks, type FollowedCluster, lastPositionOf, type StoredBackup } from "../format/backup.ts";
import type { Replay, ReplayStop } from "../replay/replay.ts";
import { claimIn, mapOfReplayed, replayed } from "../restore/restored-machine.ts";
import { lineageOf, refusalIfReplaced } from "./promotion-watch.ts";

/** The shortest pause between two requests for the log of a shard. The pause doubles while no records arrive. */
const pauseMsMin = 20;
const pauseMsMax = 250;
/**
 * One request in this interval goes through a quorum, because a node that is cut off from its cluster looks like an
 * idle one.
 */
const confirmMs = 400;
const awayPauseMs = 1_000;
/** The interval at which fetched records are stored. */
const storeMs = 1_000;
/** The disk counts as hung if storing them takes this long. */
const hungMs = 4_000;
/** Fetched records beyond this size are stored immediately. This happens when the standby is far behind. */
const fetchedBytesMax = 8 * 1024 * 1024;

export interface StandbyFollowerOptions {
  readonly source: Omit<FollowedCluster, "openState">;
  readonly sink: ArchiveSink;
  /** The store for the files of the machines. If absent, retained entries stay in memory. */
  readonly store?: StateStore;
  readonly clock: Clock;
  readonly random: Random;
  /** Returns the error for clients that try to write. */
  readonly readOnly: () => QuipuError;
  /** Returns the setting for the steps of a read, or undefined for the default. */
  readonly stepsMax?: (() => number | undefined) | undefined;
  /** Called after a split, with the request handler that clients must use from then on. */
  readonly onHandler: (handler: RequestHandler) => void;
  /** Called with the error each time the primary cluster cannot be reached, and with `undefined` when it answers. */
  readonly onAway: (error: QuipuError | undefined) => void;
  /**
   * Called when the follower stops because it cannot apply or store any more: the log was trimmed too early, or the
   * disk is full.
   */
  readonly onStopped: (error: unknown) => void;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

/** Replicates all shards of a primary cluster to a standby, and serves reads from them. */
export class StandbyFollower implements ShardSet {
  readonly #options: StandbyFollowerOptions;
  readonly #cluster: string;
  readonly #shards = new Map<number, StandbyShard>();
  readonly #workspace: Workspace | undefined;
  readonly #fetched: FetchedLogs;
  /** The fetch in progress, by shard. Each shard has one at a time. */
  readonly #fetching = new Map<number, Promise<void>>();
  /** By shard: everything that the primary cluster had acknowledged at this time, by our clock, is applied. */
  readonly #upToDateMs = new Map<number, number>();
  /**
   * By shard: the log that was acknowledged at `atMs` ends at `position`. The position is Infinity until the answer
   * arrives.
   */
  readonly #confirmations = new Map<number, { readonly atMs: number; readonly position: number }>();
  /** The last reaches of the shards that merges have ended, until they are stored. */
  readonly #ended = new Set<ArchiveReach>();
  readonly #cancels = new Set<() => void>();
  /** Settles when the last fetches of the ended shards are over, and their files are dropped. */
  #dropping: Promise<void> = Promise.resolve();
  #map: ShardMap;
  #router: Router | undefined;
  /** The task that stores fetched records. Undefined before {@link start}. */
  #storing: Controller | undefined;
  /** All shards have everything up to this log time. */
  #completeMs: number;
  #isStopped = false;
  /** True if a machine has applied a part of a chunk that is not stored, so that its position must not be stored either. */
  #hasFailedInChunk = false;

  private constructor(options: StandbyFollowerOptions, { description }: StoredBackup) {
    this.#options = options;
    this.#cluster = description.cluster;
    this.#workspace = options.store && new Workspace(options.store, options.clock);
    this.#fetched = new FetchedLogs({
      write: (...piece) => options.sink.write(...piece),
      reaches: async (reaches) => {
        await options.sink.reaches(reaches);
        for (const reach of reaches) this.#ended.delete(reach);
      },
    });
    this.#map = fromStoredMap(description.map);
    this.#completeMs = description.cutMs;
  }

  /** Creates a follower from the locally stored state and logs. Rejects with BACKUP_CORRUPT. */
  static async load(backup: StoredBackup, options: StandbyFollowerOptions): Promise<StandbyFollower> {
    const { clock } = options;
    const follower = new StandbyFollower(options, backup);
    // The primary cluster kept running while this process was down.
    const upToDateMs = clock.monotonicMs() - Math.max(0, clock.wallMs() - backup.description.cutMs);
    for await (const { replay } of replayed({ backup, clock, workspace: follower.#workspace }, Infinity))
      follower.#add(replay, upToDateMs);
    const { shards } = follower;
    const claims = shards.map(({ replay }) => claimIn(backup, replay));
    const map = (follower.#map = mapOfReplayed(backup, claims));
    const isPresent = ({ shard }: StandbyShard): boolean => map.shards.includes(shard);
    const latestMs = Math.max(...shards.filter(isPresent).map(({ machine }) => machine.logTimeMs));
    for (const shard of shards) if (!isPresent(shard)) follower.#remove(shard, latestMs);
    return follower;
  }

  /** Starts polling the primary cluster. */
  start(): void {
    const { clock, random } = this.#options;
    for (const shard of this.shards) this.#poll(shard, pauseMsMin);
    this.#storing = new Controller(
      { clock, random, monitor: this.#options.monitor },
      { name: "standby log", intervalMs: storeMs, reconcile: () => this.#storeChanges() },
    );
  }

  /** Stops following, and stores the fetched records. The state can still be read, but becomes stale. */
  async stop(): Promise<void> {
    this.#stop();
    await Promise.allSettled([...this.#fetching.values(), this.#dropping]);
    await this.#storing?.close();
    await this.#store();
  }

  /** Stops like {@link stop}, and then refuses reads with `error`. */
  async close(error: QuipuError): Promise<void> {
    try {
      await this.stop();
    } finally {
      for (const shard of this.#shards.values()) shard.close(error);
      await this.#workspace?.close();
    }
  }

  /**
   * Applies and stores everything that was acknowledged before the call, on all shards. Rejects with CONNECTION_LOST
   * and other errors of the source.
   */
  async finish(): Promise<void> {
    let known: ShardMap;
    do {
      known = this.#map;
      // The moment that is made complete is the time of the latest local record, so fetch the records first.
      if (this.#shards.size > 1) await this.#catchUpAll(0);
      await this.#complete();
    } while (this.#map !== known);
    await this.#store();
  }

  /** The lineage of the primary cluster. */
  get lineage(): Lineage {
    return lineageOf(this.#cluster, this.handler(0).machine);
  }

  /** The error for clients once a standby has replaced the primary cluster. */
  get replaced(): QuipuError | undefined {
    return refusalIfReplaced(this.#cluster, this.handler(0).machine);
  }

  get shards(): readonly StandbyShard[] {
    return [...this.#shards.values()];
  }

  /**
   * All shards have everything up to this log time. A promotion goes back to this moment. It is stored when `finish` or
   * `stop` has resolved.
   */
  get completeMs(): number {
    return this.#completeMs;
  }

  /** True if no shard has a change that is newer than {@link completeMs}. */
  get hasOnlyComplete(): boolean {
    return this.shards.every(({ changedMs }) => changedMs <= this.#completeMs);
  }

  /** Size of the records that were stored since the start. */
  get storedBytes(): number {
    return this.#fetched.storedBytes;
  }

  /** An upper bound of how far any shard is behind the primary cluster. */
  get lagMs(): number {
    return this.#options.clock.monotonicMs() - Math.min(...this.shards.map((shard) => this.#upToDateOf(shard)));
  }

  /** The current request handler for clients. It changes at a split: see {@link StandbyFollowerOptions.onHandler}. */
  get clientsHandler(): RequestHandler {
    const [only] = this.#shards.values();
    return this.#shards.size === 1 && this.#map.isUndivided && only !== undefined ? only : this.#routerNow();
  }

  #routerNow(): Router {
    const { clock, readOnly } = this.#options;
    this.#router ??= new Router({
      shards: this,
      clock,
      transactions: {
        run: (command, settle) =>
          queueMicrotask(() => settle("database" in command && isRead(command) ? notOneMoment() : readOnly())),
      },
    });
    return this.#router;
  }

  // ShardSet

  get map(): ShardMap {
    return this.#map;
  }

  handler(shard: number): StandbyShard {
    const found = this.#shards.get(shard);
    invariant(found !== undefined, `B8: the standby has no shard ${shard}`);
    return found;
  }

  /** Returns the state of a shard. Undefined once a merge has frozen or ended it. */
  machineOf(shard: number): CounterMachine | undefined {
    const machine = this.#shards.get(shard)?.machine;
    return machine?.isFrozen === true ? undefined : machine;
  }

  // Reading

  #add(replay: Replay, upToDateMs: number): void {
    const { shard, machine } = replay;
    invariant(!this.#shards.has(shard), `B8: the standby has shard ${shard} already`);
    const { clock, readOnly } = this.#options;
    const catchUp = async (): Promise<void> => {
      // The first shard says if the primary cluster still has the latest values.
      const needed = [...new Set([followed, this.handler(0)])];
      await Promise.all(needed.map((each) => this.#catchUp(each, 0))).catch((error: unknown) => {
        throw error instanceof QuipuError ? (this.replaced ?? notTheLatest(error)) : error;
      });
      const { replaced } = this;
      if (replaced !== undefined) throw replaced;
    };
    machine.stepsOfReads = () => this.#options.stepsMax?.() ?? machine.limits.requestStepsMax;
    const followed = new StandbyShard({ replay, clock, catchUp, readOnly });
    this.#shards.set(shard, followed);
    this.#upToDateMs.set(shard, upToDateMs);
  }

  /** Removes a shard whose target has taken over by the log time `atMs`. The rest of its log is not needed. */
  #remove(source: StandbyShard, atMs: number): void {
    const { shard, machine } = source;
    const { epoch, isFrozen, logTimeMs } = machine;
    const merged = [{ shard, epoch: isFrozen ? epoch : epoch + 1, atMs }];
    this.#ended.add({ ...reachOf(source, Math.min(this.#completeMs, logTimeMs)), merged });
    this.#shards.delete(shard);
    source.close(stopped());
    // Files that stay do no harm, and the next start deletes them.
    const drop = (): Promise<void> | undefined => this.#workspace?.drop(machine).catch(() => undefined);
    this.#dropping = Promise.allSettled([this.#dropping, this.#fetching.get(shard)]).then(drop);
  }

  #hasEnded({ shard }: StandbyShard): boolean {
    return !this.#shards.has(shard);
  }

  #poll(shard: StandbyShard, pauseMs: number): void {
    this.#after(pauseMs, () => {
      if (this.#hasEnded(shard)) return;
      const { onAway } = this.#options;
      const before = shard.machine.appliedLsn;
      this.#fetchNew(shard, pauseMs >= pauseMsMax).then(
        () => {
          onAway(undefined);
          this.#poll(shard, shard.machine.appliedLsn > before ? pauseMsMin : Math.min(2 * pauseMs, pauseMsMax));
        },
        (error: unknown) => {
          if (this.#isStopped) return;
          if (!mayAnswerLater(error)) return this.#fail(error);
          onAway(error);
          this.#poll(shard, awayPauseMs);
        },
      );
    });
  }

  /** Fetches the shard's new records. `isQuiet` is true if no record has arrived for a while. */
  async #fetchNew(shard: StandbyShard, isQuiet: boolean): Promise<void> {
    const { source, clock } = this.#options;
    await this.#fetch(shard, (after) => source.readApplied(shard.shard, after));
    const confirmed = this.#confirmations.get(shard.shard);
    if (confirmed !== undefined && confirmed.position <= shard.machine.appliedLsn) {
      this.#confirmations.delete(shard.shard);
      this.#upToDateMs.set(shard.shard, Math.max(confirmed.atMs, this.#upToDateOf(shard)));
    }
    if (clock.monotonicMs() - this.#upToDateOf(shard) < confirmMs) return;
    if (isQuiet) await this.#catchUp(shard, 0);
    else if (!this.#confirmations.has(shard.shard)) void this.#confirm(shard);
  }

  /** Finds out how far the log is acknowledged. Under load that takes a while, so new records do not wait for it. */
  async #confirm({ shard, machine }: StandbyShard): Promise<void> {
    const { source, clock } = this.#options;
    const atMs = clock.monotonicMs();
    this.#confirmations.set(shard, { atMs, position: Infinity });
    try {
      let position: number = machine.appliedLsn;
      for await (const chunk of source.readLog(shard, position, 0)) position = lastPositionOf(chunk);
      this.#confirmations.set(shard, { atMs, position });
    } catch {
      // The lag grows. If the cause lasts, records stop coming, and the next request reports it.
      this.#confirmations.delete(shard);
    }
  }

  #upToDateOf({ shard }: StandbyShard): number {
    return this.#upToDateMs.get(shard) ?? -Infinity;
  }

  /**
   * Applies everything that was acknowledged before the call, and continues until the shard has passed the log time
   * `pastMs`.
   */
  #catchUp(shard: StandbyShard, pastMs: number): Promise<void> {
    const { source, clock } = this.#options;
    const beganMs = clock.monotonicMs();
    return this.#fetch(shard, (after) => source.readLog(shard.shard, after, pastMs)).then(
      () => void this.#upToDateMs.set(shard.shard, beganMs),
    );
  }

  /** Applies what `read` returns. If the shard was merged, the log of its target takes the place of its own. */
  async #fetch(shard: StandbyShard, read: (after: number) => Chunks): Promise<void> {
    try {
      await this.#fetchInTurn(shard, read);
    } catch (error) {
      if (hasCode(error, "NOT_FOUND") && !this.#isStopped) await this.#findTakeover(shard);
      if (!this.#hasEnded(shard)) throw error;
    }
  }

  /** Fetches the logs of the other shards until one has taken over. Rejects if one that does not answer may have. */
  async #findTakeover(merged: StandbyShard): Promise<void> {
    const { source } = this.#options;
    const failures: unknown[] = [];
    // This loop also visits the shards that are split off meanwhile.
    for (const shard of this.#shards.values()) {
      if (shard === merged || this.#hasEnded(merged)) continue;
      await this.#fetchInTurn(shard, (after) => source.readLog(shard.shard, after, 0)).catch((error: unknown) => {
        if (!hasCode(error, "NOT_FOUND")) failures.push(error);
      });
    }
    if (failures.length === 0 || this.#hasEnded(merged)) return;
    // If the log was only trimmed, waiting does not help. The map is asked last, since its node may be behind.
    const { map } = await source.cluster();
    if (fromStoredMap(map).hasEnded(merged.shard)) throw failures[0];
  }

  /** Applies what `read` returns, when earlier requests for the shard are done. */
  #fetchInTurn(shard: StandbyShard, read: (after: number) => Chunks): Promise<void> {
    const before = this.#fetching.get(shard.shard) ?? Promise.resolve();
    const fetch = async (): Promise<void> => {
      if (this.#isStopped) throw stopped();
      while (!this.#hasEnded(shard) && (await this.#applyUpToChange(shard, read(shard.machine.appliedLsn))));
    };
    const fetching = before.then(fetch, fetch);
    this.#fetching.set(shard.shard, fetching);
    return fetching;
  }

  /** Applies chunks. Resolves to true if it stopped at a split or a takeover, so that more records may follow. */
  async #applyUpToChange(shard: StandbyShard, chunks: Chunks): Promise<boolean> {
    for await (const chunk of chunks) {
      do await shard.replay.readAhead(chunk);
      while (shard.machine.mustReadAheadAgain);
      if (this.#isStopped) throw stopped();
      if (this.#hasEnded(shard)) return false;
      const after = shard.machine.appliedLsn;
      let isBuffered = false;
      try {
        const { applied, stop } = shard.apply(chunk, this.#map);
        // The splits that came before a takeover must be on the disk before it.
        if (stop?.type === "takeover") this.#fetched.closePieces();
        if (applied.length > 0) this.#fetched.add(shard.shard, after, applied);
        isBuffered = true;
        if (stop?.type === "paused") throw missedChange(shard.shard);
        if (stop?.type === "takeover") this.#join(stop.merge);
        else if (stop?.type === "split") await this.#divide(shard);
        if (stop !== undefined) return true;
        await this.#workspace?.maintain(shard.machine);
      } catch (error) {
        this.#hasFailedInChunk ||= !isBuffered;
        // Unlike an error of the source, this one would come again at each attempt.
        this.#fail(error);
        throw error;
      }
      if (this.#fetched.bytes > fetchedBytesMax) await this.#store();
    }
    return false;
  }

  async #divide(shard: StandbyShard): Promise<void> {
    const slots = this.#map.slotsOf(shard.shard);
    shard.hold();
    const child = await shard.replay.divide();
    this.#add(child, this.#upToDateOf(shard));
    this.#map = this.#map.learn({ past: [], splits: [child.origin] }).divide(child.shard);
    // Later records of both shards may have the same log time as this one.
    this.#completeMs = Math.min(this.#completeMs, shard.machine.logTimeMs - 1);
    const router = this.#routerNow();
    this.#options.onHandler(router);
    router.sendAgain(shard.release(), slots);
    if (this.#storing !== undefined) this.#poll(this.handler(child.shard), pauseMsMin);
  }

  #join(merge: ShardMerge): void {
    const [source, target] = [this.handler(merge.source), this.handler(merge.target)];
    source.hold();
    const [ofSource, ofTarget] = [source.release(), target.release()];
    this.#map = this.#map.learnMerges([merge]).join(merge.id);
    this.#remove(source, target.machine.logTimeMs);
    const router = this.#routerNow();
    router.sendAgain(ofTarget, merge.targetSlots);
    router.sendAgain(ofSource, merge.sourceSlots);
    // If the primary cluster is away, the next merge makes up for it.
    this.#forget().catch((error: unknown) => error instanceof QuipuError || this.#fail(error));
  }

  /** Forgets the merged shards that the primary cluster has forgotten. */
  async #forget(): Promise<void> {
    const primary = fromStoredMap((await this.#options.source.cluster()).map);
    // A shard whose split was not read yet would count as forgotten, along with one that has a higher number.
    const unread = Math.min(...[...primary.remembered].filter((shard) => !this.#map.remembered.has(shard)));
    for (const { source } of this.#map.merged)
      if (source < unread && primary.isForgotten(source)) this.#map = this.#map.forget(source);
    this.#map.prune(this.#fetching, this.#upToDateMs, this.#confirmations);
  }

  // Storing

  async #storeChanges(): Promise<void> {
    try {
      // Transactions over several shards are atomic only up to a log time that all shards have passed.
      if (this.shards.length > 1 && !this.hasOnlyComplete) await this.#complete();
    } catch (error) {
      // If the primary cluster is only unreachable, the fetched records are still stored.
      if (!mayAnswerLater(error)) return this.#fail(error);
    }
    await this.#store().catch((error: unknown) => this.#fail(error));
  }

  async #complete(): Promise<void> {
    const { shards, map } = this;
    const timeMs = Math.max(...shards.map(({ machine }) => machine.logTimeMs));
    const pastMs = shards.length === 1 ? 0 : timeMs;
    await this.#catchUpAll(pastMs);
    // A primary shard may have forgotten a decision before that time, while the finish reached another shard only after
    // we read that shard (docs/design/backup.md#backups).
    if (shards.length > 1) await this.#catchUpAll(0);
    // If a shard was split or merged meanwhile, the next call advances the moment.
    if (this.#map === map) this.#completeMs = timeMs;
  }

  async #catchUpAll(pastMs: number): Promise<void> {
    await Promise.all(this.shards.map((shard) => this.#catchUp(shard, pastMs)));
  }

  #store(): Promise<void> {
    const { clock } = this.#options;
    const text = "the disk has not finished storing the changes that a promotion needs: check that disk";
    const alarm = (): void => {
      this.#storing?.alarm(text);
      cancel = clock.setTimer(storeMs, alarm);
    };
    let cancel = clock.setTimer(hungMs, alarm);
    return this.#fetched.store(() => (this.#hasFailedInChunk ? undefined : this.#reaches())).finally(() => cancel());
  }

  #reaches(): readonly ArchiveReach[] {
    const [only, another] = this.shards;
    // A single shard is always complete up to its own log time, because no transaction spans other shards.
    if (only !== undefined && another === undefined) this.#completeMs = only.machine.logTimeMs;
    return [...this.shards.map((shard) => reachOf(shard, this.#completeMs)), ...this.#ended];
  }

  #after(delayMs: number, callback: () => void): void {
    if (this.#isStopped) return;
    const cancel = this.#options.clock.setTimer(delayMs, () => {
      this.#cancels.delete(cancel);
      callback();
    });
    this.#cancels.add(cancel);
  }

  #fail(error: unknown): void {
    if (this.#isStopped) return;
    this.#stop();
    this.#options.onStopped(error);
  }

  #stop(): void {
    this.#isStopped = true;
    for (const cancel of this.#cancels) cancel();
  }
}

function reachOf({ shard, machine }: StandbyShard, untilMs: number): ArchiveReach {
  return { shard, position: machine.appliedLsn, epoch: machine.epoch, untilMs, isPassed: true };
}

function missedChange(target: number): QuipuError {
  return new QuipuError("NOT_FOUND", `shard ${target} has taken over a shard whose last split or merge was not read`);
}

function notOneMoment(): QuipuError {
  const text = "a standby cannot read several keys at a single point in time: read them one by one";
  return new QuipuError("READ_ONLY", `${text}, or with Q.READMODE session or stale`);
}

function notTheLatest(cause: QuipuError): QuipuError {
  const text = "only the primary cluster knows the latest value, and it is not responding";
  return new QuipuError("NOT_READY", `${text}; use Q.READMODE stale to read this standby's copy`, { cause });
}

function stopped(): QuipuError {
  return new QuipuError("NOT_READY", "this standby is not currently following the other cluster; retry");
}

/**
 * True if the primary cluster may answer later. Whatever it or a proxy in front of it reports, the standby must stay up,
 * so that it can be promoted. NOT_FOUND means that the log was trimmed, so that the standby needs a new copy.
 */
function mayAnswerLater(error: unknown): error is QuipuError {
  return error instanceof QuipuError && error.code !== "NOT_FOUND";
}

interface Fetched extends ArchivedPiece {
  readonly chunks: readonly Uint8Array[];
}

/**
 * Buffers the records fetched from the primary cluster, and stores them with the moment up to which they are complete.
 */
class FetchedLogs {
  readonly #sink: ArchiveSink;
  /** The pieces that still receive records, by shard. */
  #pieces = new Map<number, Fetched>();
  /**
   * Pieces that get no more records, oldest first, with their shards. One stays here until it is stored, so a failed
   * write leaves no gap.
   */
  readonly #closed: (readonly [number, Fetched])[] = [];
  /** The last call of {@link store}. */
  #storing: Promise<void> = Promise.resolve();
  /** The reaches that were stored last, as JSON. */
  #storedReaches = "";
  /** The size of the records that are not stored yet. */
  bytes = 0;
  /** The size of the records that were stored since the start. */
  storedBytes = 0;

  constructor(sink: ArchiveSink) {
    this.#sink = sink;
  }

  /**
   * Adds a chunk of records. `after` is the position up to which the log was already fetched; not every position has a
   * record.
   */
  add(shard: number, after: number, chunk: Uint8Array): void {
    const present = this.#pieces.get(shard);
    invariant(
      after === (present?.end ?? after),
      `B7: the log of shard ${shard} jumps from ${present?.end} to ${after}`,
    );
    this.#pieces.set(shard, {
      after: present?.after ?? after,
      end: lastPositionOf(chunk),
      chunks: [...(present?.chunks ?? []), chunk],
    });
    this.bytes += chunk.length;
  }

  /**
   * Stores the added records, and then the result of `reaches`. Calls run one at a time: otherwise an older moment
   * could replace a newer one, or a moment could be stored before its records. Rejects with the errors of the sink; the
   * next call tries again.
   */
  store(reaches: () => readonly ArchiveReach[] | undefined): Promise<void> {
    const store = (): Promise<void> => this.#store(reaches());
    this.#storing = this.#storing.then(store, store);
    return this.#storing;
  }

  /** Makes sure that the records added so far are stored before any later ones. */
  closePieces(): void {
    this.#closed.push(...this.#pieces);
    this.#pieces = new Map();
  }

  async #store(reaches: readonly ArchiveReach[] | undefined): Promise<void> {
    this.closePieces();
    this.storedBytes += this.bytes;
    this.bytes = 0;
    for (let next = this.#closed[0]; next !== undefined; next = this.#closed[0]) {
      const [shard, { after, end, chunks }] = next;
      await this.#sink.write(shard, { after, end }, chunks);
      this.#closed.shift();
    }
    // The moment can change without a new record.
    // The report of an ended shard comes only once, along with a change of the others.
    const text = JSON.stringify(reaches?.filter(({ merged }) => merged === undefined));
    if (reaches === undefined || text === this.#storedReaches) return;
    await this.#sink.reaches(reaches);
    this.#storedReaches = text;
  }
}

/** The deadline of a read. It is longer than an election in the primary cluster. */
const readDeadlineMs = 5_000;

/** The number of entries left over from a split that are swept with each chunk: about a millisecond of work. */
const backlogPerChunk = 10_000;

export interface FollowedShardOptions {
  readonly replay: Replay;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Applies everything that was acknowledged before the call. Rejects if the primary cluster cannot be reached. */
  readonly catchUp: () => Promise<void>;
  readonly readOnly: () => QuipuError;
}

/**
 * A standby's copy of one shard of the primary cluster. It is also the shard's request handler, and answers only reads.
 */
class StandbyShard implements ReplicaHandler {
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly replay: Replay;
  readonly #options: FollowedShardOptions;
  readonly #applier: Applier;
  readonly #reads: ReadQueue;
  /** The requests that wait while the state is being split, or is frozen. Undefined at other times. */
  #held: ReturnedRequest[] | undefined;
  /** Cancels the deadline of the requests that wait for a takeover. */
  #cancelDeadline: (() => void) | undefined;
  /** The log time of the last record that had commands. */
  changedMs: number;

  constructor(options: FollowedShardOptions) {
    const { replay, clock, catchUp } = options;
    const { shard, machine } = replay;
    this.#options = options;
    this.replay = replay;
    this.shard = shard;
    this.machine = machine;
    this.changedMs = machine.logTimeMs;
    // As long as the primary cluster doubts the time, so does its copy.
    machine.setClock(
      () => 0,
      () => machine.doubtedMs,
    );
    const tail = async (): Promise<{ readonly tail: Lsn }> => {
      await catchUp();
      return { tail: lsn(machine.appliedLsn + 1) };
    };
    const late = (text: string): QuipuError => new QuipuError("NOT_READY", text);
    const heldReads = new HeldReads(machine, clock, () => undefined);
    this.#applier = new Applier(machine, () => clock.monotonicMs(), undefined, undefined, heldReads);
    this.#reads = new ReadQueue(this.#applier, machine, clock, tail, readDeadlineMs, late);
    if (machine.isFrozen) this.hold();
  }

  /**
   * Applies the chunk's new records, and returns it up to the last of them. The replay ends before the takeover of a source
   * that the standby does not know with its last slots.
   */
  apply(chunk: Uint8Array, map: ShardMap): { readonly applied: Uint8Array; readonly stop: ReplayStop | undefined } {
    const { machine } = this;
    let length = 0;
    const stop = this.replay.advance(chunk, (position, record, { commandCount }) => {
      if (machine.hasImported && this.#takesUnknownShard(record, map)) return false;
      machine.apply(position, record);
      length = record.byteOffset + record.length - chunk.byteOffset;
      if (commandCount > 0) this.changedMs = machine.logTimeMs;
      return true;
    });
    if (machine.isFrozen || stop?.type === "takeover") this.hold();
    if (!machine.isSplitting) this.#applier.owed.releaseReads();
    this.#reads.advance(machine.appliedLsn + 1);
    if (machine.hasBacklog) machine.workOffBacklog(backlogPerChunk);
    return { applied: chunk.subarray(0, length), stop };
  }

  #takesUnknownShard(record: Uint8Array, map: ShardMap): boolean {
    const command = mergeIn(record);
    if (command?.step.type !== "import" || !command.step.isLast) return false;
    const { source, sourceEpoch, targetEpoch } = command.merge;
    return targetEpoch > this.machine.epoch && map.epochOf(source) !== sourceEpoch - 1;
  }

  /** Makes requests wait while the shard's slots change. */
  hold(): void {
    this.#held ??= [...this.#applier.owed.returnAll(), ...this.#reads.returnAll()];
    if (!this.machine.isFrozen || this.#held.length === 0) return;
    // The takeover never comes if the primary cluster is lost.
    this.#cancelDeadline ??= this.#options.clock.setTimer(readDeadlineMs, () =>
      this.#refuseHeld(new QuipuError("NOT_READY", `shard ${this.shard} is being merged in the other cluster; retry`)),
    );
  }

  /** Returns the requests that waited. The caller must route them again. */
  release(): readonly ReturnedRequest[] {
    const held = this.#held ?? [];
    this.#held = undefined;
    return held;
  }

  #refuseHeld(error: QuipuError): void {
    this.#cancelDeadline?.();
    this.#cancelDeadline = undefined;
    for (const { caller, tag, request } of this.#held?.splice(0) ?? []) {
      if (request.type === "localReply") caller.localReply(tag);
      else caller.fail(tag, error);
      caller.flush();
    }
  }

  close(error: QuipuError): void {
    this.#refuseHeld(error);
    this.#applier.owed.giveUp(Infinity, error, error);
    this.#reads.close(error);
  }

  // ReplicaHandler

  submit(caller: Caller, tag: number, request: HandlerRequest<Lsn>): void {
    if (this.#held !== undefined) {
      this.#held.push({ caller, tag, request });
      return this.hold();
    }
    switch (request.type) {
      case "read":
      case "readInOrder":
        return this.#reads.add(caller, tag, request);
      case "readAfter":
        return this.#reads.addAfter(caller, tag, request.position, request.operation);
      case "localReply":
        caller.localReply(tag);
        break;
      default:
        caller.fail(tag, this.#options.readOnly());
    }
    caller.flush();
  }

  /** Always undefined: only the primary cluster knows the latest value. */
  readableNow(): undefined {
    return undefined;
  }

  get deliveringLsn(): Lsn {
    return this.machine.appliedLsn;
  }

  readonly overloaded = false;

  stampNowMs(): number {
    return this.machine.logTimeMs;
  }
}
