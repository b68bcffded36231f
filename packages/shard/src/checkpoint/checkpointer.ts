/**
 * Decides when a shard writes a checkpoint, trims the log up to it, and keeps the files of the store compacted.
 *
 * A full disk does not end the process here: the checkpoint is given up, its entries stay dirty, the log is not
 * trimmed, and the next checkpoint comes an interval later. Any other failure of the store or the log is fatal.
 */
import { type Clock, invariant, lsn, type Lsn, QuipuError, sleep } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { CounterMachine } from "@quipu/state";
import {
  Compactor,
  type CompactorOptions,
  horizonOf,
  type Manifest,
  pausesOf,
  type Pins,
  retainedFilesOf,
  type StateFile,
  type StateStore,
  writeCheckpoint,
} from "@quipu/store";
import { isForOperator, isTemporary } from "../common/log-errors.ts";

export interface CheckpointerOptions {
  readonly store: StateStore;
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly log: Pick<VirtualLog, "trim">;
  readonly clock: Clock;
  readonly onFatal: (error: unknown) => void;
  /**
   * Returns true while the store's files are not where the next start would look for them. No checkpoint starts
   * automatically then.
   */
  readonly isStoreMissing?: (() => boolean) | undefined;
  /** Called when a checkpoint or a compaction is given up for a reason that may pass, such as a full disk. */
  readonly onGivenUp?: ((error: QuipuError) => void) | undefined;
  /** Called from time to time while a file of retained entries is damaged. Only another replica has them. */
  readonly onDamage?: (() => void) | undefined;
  readonly fetchPatch?: CompactorOptions["fetchPatch"];
  readonly onUnrepaired?: CompactorOptions["onUnrepaired"];
  readonly settings?: Partial<CheckpointSettings> | undefined;
  /** The position of the state in the store. Default: the machine's applied position. */
  readonly storedUpTo?: Lsn;
  /** Returns the highest position to which the log may be trimmed at present, even if the checkpoint is further. */
  readonly trimLimit?: () => number;
  /** Returns the size of the records that the machine has applied. */
  readonly recordBytes?: () => number;
  /** For a replicated log: the log start, which is written beside each state. */
  readonly logStart?:
    | {
        readonly member: number;
        readonly at: (position: Lsn) => Uint8Array | undefined;
        /** The log start that is in the store at present. */
        readonly stored: Uint8Array | undefined;
      }
    | undefined;
}

export interface CheckpointSettings {
  /** The pause between two checkpoints while the state changes. It bounds the log that a restart replays. */
  readonly intervalMs: number;
  /** The number of dirty entries that starts a checkpoint at once. It bounds the memory of new retained entries. */
  readonly dirtyEntriesSoon: number;
  /** The growth of the state that does the same. Long entries that change during a checkpoint are in memory twice. */
  readonly grownBytesSoon: number;
  /** The bytes of records that do the same. They are in memory until the log is trimmed, even if they change little. */
  readonly recordBytesSoon: number;
  /** The longest time for which one slice of a checkpoint may block the event loop. */
  readonly sliceMs: number;
  /**
   * Replaces `sliceMs` while the newly dirty entries are at least half of {@link CheckpointSettings.dirtyEntriesSoon}.
   */
  readonly hurriedSliceMs: number;
}

export const defaultCheckpointSettings: CheckpointSettings = {
  intervalMs: 5_000,
  dirtyEntriesSoon: 120_000,
  grownBytesSoon: 16 * 1024 * 1024,
  recordBytesSoon: 64 * 1024 * 1024,
  sliceMs: 0.25,
  hurriedSliceMs: 2,
};

/** The state in the store at one position. Its files stay until `release` is called. */
export interface PinnedState {
  readonly store: StateStore;
  readonly manifest: Manifest;
  readonly release: () => void;
}

/** Error codes after which a checkpoint is tried again later. The cause may pass, and the log still has all changes. */
const forLater: ReadonlySet<string> = new Set(["DISK_FULL", "DATA_DIRECTORY_LOST", "STORE_CORRUPT"]);
/**
 * The most checkpoints that the quiet shards of a node write in one interval, because each takes four syncs. A shard is
 * quiet while a start would replay its new records in a moment.
 */
const quietCheckpointsMax = 16;
const quietRecordsMax = 1_000;
/**
 * The interval between checks for a due checkpoint. A shard without changes uses {@link idleCheckIntervalMs}, because
 * there may be hundreds of them.
 */
const checkIntervalMs = 250;
/** The interval at which a checkpoint that waits for a split checks if it may continue. */
const heldPauseMs = 10;
/** A checkpoint that has taken this long goes on without pauses. */
const calmMsMax = 2_000;
/** The factor by which the slices grow at most while the changes outrun a checkpoint. */
const sliceGrowthMax = 64;
/** From this pressure on, entries change faster than a checkpoint at the normal pace writes them. */
const pressedMin = 1 / 2;
const idleCheckIntervalMs = 1_000;
/** After a smaller split, the next checkpoint comes at its usual time, so that a node that is away still finds the log. */
const unfreedBytesSoon = 4 * 1024 * 1024;
/** The number of entries hashed in one slice: about a millisecond. */
const backlogEntriesPerSlice = 10_000;
/** The number of entries hashed between two checks of the clock. */
const entriesPerStep = 256;

/** The life of a checkpointer. It only moves down this list. */
type Phase =
  | { readonly type: "running" }
  /** The last checkpoint was asked for. A trim may wait for other nodes, so only a node that is alone still trims. */
  | { readonly type: "stopping"; readonly isAlone: boolean }
  /** No checkpoint or trim begins any more. */
  | { readonly type: "retired" };

export class Checkpointer {
  readonly #options: CheckpointerOptions;
  readonly #machine: CounterMachine;
  readonly #settings: CheckpointSettings;
  #storedLogStart: Uint8Array | undefined;
  /** Resolves when the checkpoint in progress is over, however it ended. */
  #running: Promise<void> | undefined;
  /** The end of the last regular checkpoint. Those for backups and snapshots do not count, because they trim nothing. */
  #lastMs: number;
  /** The size of the state when the last checkpoint began. */
  #lastBytes: number;
  #lastRecordBytes = 0;
  #cancelTimer: (() => void) | undefined;
  #phase: Phase = { type: "running" };
  readonly #abandoned = new AbortController();
  readonly #compactor: Compactor;
  /** The files that a split child shares with its parent, until it has a manifest. */
  readonly #inherited: Pins;
  /** The shards that the machine has split off since its last checkpoint. */
  #children: readonly number[] = [];
  /** True if a file is damaged whose entries are all in memory. The next checkpoint writes them again. */
  #mustRewrite = false;
  #checkpointedUpTo: Lsn;
  /** Begins at 0, because a crash may have come between the last checkpoint and its trim. */
  #trimmedUpTo: Lsn = lsn(0);
  /** True if the last checkpoint has failed. The next one then waits for its interval, however much has changed. */
  #hasFailed = false;
  #longestSliceMs = 0;
  #checkpoints = 0;
  /** The wall-clock time at which the last checkpoint ended. */
  #checkpointedAtMs: number | undefined;
  /** Ends the wait for the trim in progress. */
  #leaveTrim: (() => void) | undefined;

  constructor(options: CheckpointerOptions) {
    this.#options = options;
    this.#machine = options.machine;
    this.#storedLogStart = options.logStart?.stored;
    this.#settings = { ...defaultCheckpointSettings, ...options.settings };
    this.#lastMs = options.clock.monotonicMs();
    this.#lastBytes = options.machine.memoryBytes;
    this.#checkpointedUpTo = options.storedUpTo ?? options.machine.appliedLsn;
    const { store, shard, machine, clock, fetchPatch, onUnrepaired } = options;
    this.#compactor = new Compactor({
      ...{ store, shard, machine, clock, fetchPatch, onUnrepaired },
      isHeld: () => this.#isHeld(),
      onDamage: (file, error) => this.#damaged(file, error),
      onFailure: (error) => this.#failed(error),
    });
    const isStored = this.#checkpointedUpTo === machine.appliedLsn;
    this.#inherited = store.pin(isStored ? [] : retainedFilesOf(machine).map(({ file }) => file));
    if (isStored) this.#compactor.stored(horizonOf(machine));
  }

  get statistics(): {
    readonly checkpoints: number;
    readonly checkpointedUpTo: number;
    readonly longestSliceMs: number;
    /** The wall-clock time at which the last checkpoint ended. Undefined if this checkpointer has written none. */
    readonly checkpointedAtMs: number | undefined;
  } {
    return {
      checkpointedAtMs: this.#checkpointedAtMs,
      checkpoints: this.#checkpoints,
      checkpointedUpTo: this.#checkpointedUpTo,
      longestSliceMs: this.#longestSliceMs,
    };
  }

  start(): void {
    const isIdle = this.#machine.dirtyCount === 0 && !this.#machine.hasBacklog;
    this.#cancelTimer = this.#options.clock.setTimer(
      isIdle ? idleCheckIntervalMs : checkIntervalMs,
      () => {
        if (this.#machine.hasBacklog) this.#machine.workOffBacklog(backlogEntriesPerSlice);
        if (this.#isDue()) this.#run().catch((error: unknown) => this.#failed(error));
        if (this.#options.isStoreMissing?.() !== true) this.#compactor.poll();
        if (!this.#isRetired) this.start();
      },
      "periodic",
    );
  }

  /**
   * Writes a checkpoint of the present state, after any checkpoint in progress. It is durable when the promise
   * resolves.
   */
  async checkpoint(): Promise<void> {
    while (this.#running !== undefined) await this.#running;
    await this.#run();
  }

  /**
   * Like {@link Checkpointer.checkpoint}, for an orderly stop. Skipped while a split child is not in the store, because
   * that shard is stopping too.
   */
  async lastCheckpoint(isAlone = false): Promise<void> {
    if (this.#phase.type === "running") this.#phase = { type: "stopping", isAlone };
    if (!isAlone) this.#leaveTrim?.();
    if (!this.#isHeld()) await this.checkpoint();
  }

  /** Reads the stored counters. If they are damaged, the next checkpoint writes them again from memory. */
  async verifyCounters(): Promise<void> {
    const { store, shard } = this.#options;
    if (!(await store.has(shard))) return;
    const pins = store.pin();
    try {
      for (const file of (await store.pinManifest(shard, pins)).files) {
        await store.verify(file, this.#abandoned.signal).catch((error: unknown) => {
          if (!(error instanceof QuipuError) || error.code !== "STORE_CORRUPT") throw error;
          this.#damaged(file, error);
        });
      }
    } finally {
      pins.release();
    }
  }

  /** Writes a checkpoint of the present state, and pins its files. Snapshots and backups begin this way. */
  async pinState(): Promise<PinnedState> {
    const { store, shard, onFatal } = this.#options;
    const pins = store.pin();
    const release = (): void => {
      pins.release();
      this.#compactor.scrubSoon();
    };
    try {
      while (this.#running !== undefined) await this.#running;
      return await this.#exclusively(async () => {
        if (!(await store.has(shard)) || !this.#isStored || this.#lacksLogStart) await this.#writeChanges();
        return { store, manifest: await store.pinManifest(shard, pins), release };
      });
    } catch (error) {
      // A disk failure is fatal for the node, not only for this reader.
      if (!(error instanceof QuipuError) && !this.#isRetired) onFatal(error);
      throw error;
    }
  }

  get #isStored(): boolean {
    return this.#machine.appliedLsn === this.#checkpointedUpTo && !this.#mustRewrite;
  }

  /**
   * A state at the end of a sealed segment is stored without a log start if the next segment is not open yet. If no
   * record comes after it, no later checkpoint adds it.
   */
  get #lacksLogStart(): boolean {
    return this.#storedLogStart === undefined && this.#options.logStart?.at(this.#checkpointedUpTo) !== undefined;
  }

  /** Refuses further checkpoints, and waits for the one in progress. Then nothing of this machine is written to the store. */
  async retire(): Promise<void> {
    this.#phase = { type: "retired" };
    this.#cancelTimer?.();
    this.#leaveTrim?.();
    await this.#compactor.stop();
    while (this.#running !== undefined) await this.#running;
    this.#inherited.release();
  }

  /** Stops at once, because the state is wrong. An unfinished checkpoint does not become durable. */
  abandon(): void {
    this.#abandoned.abort(new QuipuError("STATE_DIVERGED", "this state must not be stored"));
    void this.#compactor.stop();
    this.#phase = { type: "retired" };
    this.#cancelTimer?.();
  }

  get #isRetired(): boolean {
    return this.#phase.type === "retired";
  }

  /** Notes that the machine has given keys to a split child. The next checkpoint waits until that is stored. */
  addChild(child: number): void {
    this.#children = [...this.#children, child];
  }

  #isHeld(): boolean {
    return this.#machine.isSplitting || this.#children.some((child) => this.#options.store.awaits(child));
  }

  #isDue(): boolean {
    if (this.#running !== undefined || this.#isRetired) return false;
    const { store, clock, isStoreMissing } = this.#options;
    const { appliedLsn } = this.#machine;
    if ((appliedLsn === this.#trimmedUpTo && !this.#mustRewrite) || isStoreMissing?.() === true || this.#isHeld())
      return false;
    // The keys that have left in a split take memory until their deletion is stored.
    if (this.#machine.unfreedBytes >= unfreedBytesSoon && !this.#hasFailed) return true;
    const intervals = (clock.monotonicMs() - this.#lastMs) / this.#settings.intervalMs;
    if (intervals < 1) return !this.#hasFailed && this.#pressure >= 1;
    const isQuiet =
      !this.#isStored && appliedLsn - this.#checkpointedUpTo < quietRecordsMax && this.#pressure < pressedMin;
    return !isQuiet || intervals >= store.shardCount / quietCheckpointsMax;
  }

  #failed(error: unknown): void {
    const { onGivenUp, onFatal } = this.#options;
    if (!(error instanceof QuipuError)) onFatal(error);
    else if (forLater.has(error.code)) onGivenUp?.(error);
    else if (error.code !== "STATE_DIVERGED" && !(error.code === "SHUTTING_DOWN" && this.#isRetired)) onFatal(error);
  }

  #damaged(file: StateFile | undefined, error: QuipuError): void {
    if (file?.index !== undefined) return this.#options.onDamage?.();
    if (file !== undefined) this.#mustRewrite = true;
    this.#options.onGivenUp?.(new QuipuError("STORE_CORRUPT", `${error.message}. Rewriting it from memory`));
  }

  #run(): Promise<void> {
    return this.#exclusively(async () => {
      try {
        await this.#write();
      } finally {
        this.#lastMs = this.#options.clock.monotonicMs();
      }
    });
  }

  #exclusively<Result>(action: () => Promise<Result>): Promise<Result> {
    if (this.#isRetired) return Promise.reject(retired());
    invariant(this.#running === undefined, `F3: shard ${this.#options.shard} begins a second checkpoint`);
    const run = action().finally(() => (this.#running = undefined));
    this.#running = run.then(
      () => void (this.#hasFailed = false),
      () => void (this.#hasFailed = true),
    );
    return run;
  }

  async #write(): Promise<void> {
    if (!this.#isStored) await this.#writeChanges();
    const position = lsn(Math.min(this.#checkpointedUpTo, this.#options.trimLimit?.() ?? Infinity));
    const phase = this.#phase;
    const mayTrim = phase.type === "running" || (phase.type === "stopping" && phase.isAlone);
    if (position <= this.#trimmedUpTo || !mayTrim) return;
    try {
      this.#trimmedUpTo = await new Promise<Lsn>((resolve, reject) => {
        this.#leaveTrim = (): void => resolve(this.#trimmedUpTo);
        this.#options.log.trim(position).then(() => resolve(position), reject);
      });
    } catch (error) {
      // If the storage of the log or of its chain is unreachable or refuses this node, the next checkpoint trims
      // instead.
      if (!isTemporary(error) && !isForOperator(error)) throw error;
    }
  }

  async #writeChanges(): Promise<void> {
    const { store, shard, machine, clock, logStart: starts } = this.#options;
    // Before the freeze, the dirty entries are those of a whole interval, a split or a flush, so they say less.
    const [pause, growingPause] = [this.#pauses(1, 1), this.#pauses(sliceGrowthMax, pressedMin)];
    await this.#hashChanges(pause);
    while (this.#isHeld()) {
      // The split child is stopping too, and may never be stored.
      if (this.#phase.type === "stopping") this.#phase = { type: "retired" };
      if (this.#isRetired) throw retired();
      await sleep(clock, heldPauseMs);
      // A split leaves entries to sweep.
      if (!machine.isSplitting) await this.#hashChanges(pause);
    }
    const { signal } = this.#abandoned;
    signal.throwIfAborted();
    const rewrites = this.#mustRewrite;
    if (rewrites) machine.markUnstored();
    const [position, horizon, bytes] = [machine.appliedLsn, horizonOf(machine), starts?.at(machine.appliedLsn)];
    const logStart = starts && bytes && { member: starts.member, isOwn: true, bytes };
    this.#lastBytes = machine.memoryBytes;
    this.#lastRecordBytes = this.#options.recordBytes?.() ?? 0;
    const children = this.#children;
    await writeCheckpoint(store, shard, machine, { logStart, children, pause: growingPause, signal });
    if (rewrites) {
      this.#mustRewrite = false;
      store.scrubber.countRepair();
    }
    this.#children = this.#children.slice(children.length);
    this.#inherited.release();
    this.#compactor.stored(horizon);
    this.#checkpointedUpTo = position;
    this.#storedLogStart = bytes;
    this.#checkpoints += 1;
    this.#checkpointedAtMs = clock.wallMs();
  }

  /** Hashes the changes so far in slices, so that a hash of the state is cheap afterwards. */
  prepareHash(): Promise<void> {
    return this.#hashChanges(this.#pauses(1, 1));
  }

  /** Hashes the backlog and the changes so far in slices, so that the state hash causes no pause afterwards. */
  async #hashChanges(pause: () => Promise<void> | undefined): Promise<void> {
    for (; this.#machine.hasBacklog; await pause()) this.#machine.workOffBacklog(entriesPerStep);
    for (let left = this.#machine.hashPendingCount; left > entriesPerStep; left -= entriesPerStep) {
      this.#machine.hashChanges(entriesPerStep);
      await pause();
    }
  }

  /** Returns the pauses of a checkpoint. It hurries when the pressure reaches `pressureMax`. */
  #pauses(growthMax: number, pressureMax: number): () => Promise<void> | undefined {
    const { sliceMs, hurriedSliceMs } = this.#settings;
    // With pauses, the process stays mostly idle, and the operating system runs it at once when a request comes.
    const calm = { sliceMs, pauseMs: 1 };
    // With a fixed share of the time, each checkpoint could be larger than the last, until the log refuses writes.
    const hurried = (): typeof calm => ({
      sliceMs: hurriedSliceMs * Math.min(growthMax, Math.max(1, this.#pressure ** 2 / 2)),
      pauseMs: 0,
    });
    const calmUntilMs = this.#options.clock.monotonicMs() + calmMsMax;
    const isCalm = (): boolean => this.#pressure < pressureMax && this.#options.clock.monotonicMs() < calmUntilMs;
    return pausesOf(
      this.#options.clock,
      () => (isCalm() ? calm : hurried()),
      (tookMs) => (this.#longestSliceMs = Math.max(this.#longestSliceMs, tookMs)),
    );
  }

  /** The new changes, as a fraction of those that start a checkpoint at once. */
  get #pressure(): number {
    const { dirtyCount, memoryBytes } = this.#machine;
    const { dirtyEntriesSoon, grownBytesSoon, recordBytesSoon } = this.#settings;
    const ofLog = ((this.#options.recordBytes?.() ?? 0) - this.#lastRecordBytes) / recordBytesSoon;
    return Math.max(dirtyCount / dirtyEntriesSoon, (memoryBytes - this.#lastBytes) / grownBytesSoon, ofLog);
  }
}

function retired(): QuipuError {
  return new QuipuError("SHUTTING_DOWN", "this state is no longer written");
}
