/**
 * Writes checkpoints. The changes since the last checkpoint go to the state store in one atomic batch, together with
 * their log position. Then the log is trimmed up to that position.
 *
 * The set of changed entries is frozen in one step. The batch is filled in short slices, between which the replica
 * keeps working (a later change of a frozen entry copies it first). A hot counter is written once per checkpoint.
 *
 * A full disk does not end the process here: the checkpoint is given up, its entries stay dirty, the log is not
 * trimmed, and the next checkpoint comes an interval later. Any other failure of the store or the log is fatal.
 */
import {
  type Clock,
  type KeyValueBatch,
  type KeyValueStore,
  type KeyValueView,
  lsn,
  type Lsn,
  QuipuError,
  sleep,
} from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { CounterMachine, FrozenChanges } from "@quipu/state";
import type { CheckpointerFailpoint } from "../common/failpoint.ts";
import { isForOperator, isTemporary } from "../common/log-errors.ts";
import { putLogStart, putStateHash, stateRange } from "./state-keys.ts";

export interface CheckpointerOptions {
  readonly store: KeyValueStore;
  readonly machine: CounterMachine;
  readonly log: Pick<VirtualLog, "trim">;
  readonly clock: Clock;
  readonly onFatal: (error: unknown) => void;
  /**
   * Returns true while the store's files are not where the next start would look for them. No checkpoint starts
   * automatically then.
   */
  readonly isStoreMissing?: (() => boolean) | undefined;
  /** Returns true while no newer state may be written: after a split, until the split child is in the store. */
  readonly isHeld?: (() => boolean) | undefined;
  /**
   * Called when a checkpoint is given up because the disk is full or the data directory is lost. The next one tries
   * again.
   */
  readonly onGivenUp?: ((error: QuipuError) => void) | undefined;
  readonly settings?: Partial<CheckpointSettings> | undefined;
  /** The position of the state in the store. Default: the machine's applied position. */
  readonly storedUpTo?: Lsn;
  /** Returns the highest position to which the log may be trimmed at present, even if the checkpoint is further. */
  readonly trimLimit?: () => number;
  /** For a replicated log: the log start (state-keys.ts), which is written beside each state. */
  readonly logStart?:
    | {
        readonly member: number;
        readonly at: (position: Lsn) => Uint8Array | undefined;
        /** The log start that is in the store at present. */
        readonly stored: Uint8Array | undefined;
      }
    | undefined;
  /** Tests only. */
  readonly failpoint?: CheckpointerFailpoint | undefined;
}

export interface CheckpointSettings {
  /** The pause between two checkpoints while the state changes. It bounds the log that a restart replays. */
  readonly intervalMs: number;
  /**
   * The number of dirty entries that starts a checkpoint at once. It keeps batches small: LevelDB grows a batch by
   * doubling, and copying the 10 MB of some 200,000 entries is a pause of 6 to 10 ms (measured).
   */
  readonly dirtyEntriesSoon: number;
  /** The longest time for which one slice of a checkpoint may block the event loop. */
  readonly sliceMs: number;
  /**
   * Replaces `sliceMs` while the newly dirty entries are at least half of {@link CheckpointSettings.dirtyEntriesSoon}.
   */
  readonly hurriedSliceMs: number;
  /** Pause between slices: the share of the loop that a checkpoint takes is slice / (slice + pause). */
  readonly pauseMs: number;
}

export const defaultCheckpointSettings: CheckpointSettings = {
  intervalMs: 5_000,
  dirtyEntriesSoon: 120_000,
  sliceMs: 2,
  hurriedSliceMs: 6,
  pauseMs: 2,
};

/** A readable view of the state in the store, at one position. */
export interface ViewedState {
  readonly position: Lsn;
  /** The state hash at that position. */
  readonly stateHash: string;
  /** The data that the log needs to continue after that position. Undefined if the log provided none. */
  readonly logStart: Uint8Array | undefined;
  /** A view of the store at that position, unaffected by later checkpoints. The caller closes it. */
  readonly view: KeyValueView;
}

/** Like {@link ViewedState}, but read once from start to end. */
export interface StoredState extends Omit<ViewedState, "view"> {
  /** All entries of the state, in key order. The caller must read to the end, or call `return()`. */
  readonly pages: AsyncIterableIterator<Page>;
}

/** Error codes after which a checkpoint is tried again later. The cause may pass, and the log still has all changes. */
const forLater: ReadonlySet<string> = new Set(["DISK_FULL", "DATA_DIRECTORY_LOST"]);
/** The number of entries put into the batch between two checks of the clock: about a tenth of a millisecond. */
const entriesPerClockCheck = 64;
/**
 * The interval between checks for a due checkpoint. A shard without changes uses {@link idleCheckIntervalMs}, because
 * there may be hundreds of them.
 */
const checkIntervalMs = 250;
/** The interval at which a checkpoint that waits for a split checks if it may continue. */
const heldPauseMs = 10;
const idleCheckIntervalMs = 1_000;
/** The number of entries hashed in one slice: about a millisecond. */
const backlogEntriesPerSlice = 10_000;

export class Checkpointer {
  readonly #options: CheckpointerOptions;
  readonly #machine: CounterMachine;
  readonly #settings: CheckpointSettings;
  #storedLogStart: Uint8Array | undefined;
  /** Resolves when the checkpoint in progress is over, however it ended. */
  #running: Promise<void> | undefined;
  #lastMs: number;
  #cancelTimer: (() => void) | undefined;
  #stopped = false;
  #isRetired = false;
  #isAbandoned = false;
  #checkpointedUpTo: Lsn;
  #trimmedUpTo: Lsn;
  /** True if the last batch failed. The store must be reopened before it accepts another. */
  #storeFailed = false;
  #timesReopened = 0;
  #longestSliceMs = 0;
  #checkpoints = 0;
  /** The wall-clock time at which the last checkpoint ended. */
  #checkpointedAtMs: number | undefined;
  #hasEndedTrims = false;
  #endTrims = (): void => undefined;
  readonly #trimsEnded: Promise<void>;

  constructor(options: CheckpointerOptions) {
    this.#trimsEnded = new Promise((resolve) => {
      this.#endTrims = (): void => {
        this.#hasEndedTrims = true;
        resolve();
      };
    });
    this.#options = options;
    this.#machine = options.machine;
    this.#storedLogStart = options.logStart?.stored;
    this.#settings = { ...defaultCheckpointSettings, ...options.settings };
    this.#lastMs = options.clock.monotonicMs();
    this.#checkpointedUpTo = options.storedUpTo ?? options.machine.appliedLsn;
    this.#trimmedUpTo = this.#checkpointedUpTo;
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
    this.#cancelTimer = this.#options.clock.setTimer(isIdle ? idleCheckIntervalMs : checkIntervalMs, () => {
      if (this.#machine.hasBacklog) this.#machine.workOffBacklog(backlogEntriesPerSlice);
      if (this.#isDue()) this.#runInBackground();
      if (!this.#stopped) this.start();
    });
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
   * that shard is stopping too. Unless `isAlone`, the log is no longer trimmed, because a trim may wait for other
   * nodes.
   */
  async lastCheckpoint(isAlone = false): Promise<void> {
    if (!isAlone) this.#endTrims();
    if (!this.#isHeld()) await this.checkpoint();
  }

  /**
   * Writes a checkpoint of the present state and opens it for reading. Snapshots are made this way, without a second
   * copy of the state and without blocking the machine. For `pageLength`, see {@link KeyValueView.entries}.
   */
  async openState(pageLength?: () => number): Promise<StoredState> {
    const { view, ...state } = await this.viewState();
    return { ...state, pages: pagesOf(view, pageLength) };
  }

  /** Like {@link Checkpointer.openState}, for a caller that reads parts of the state more than once. */
  async viewState(): Promise<ViewedState> {
    try {
      return await this.#viewState();
    } catch (error) {
      // A disk failure is fatal for the node, not only for this reader.
      if (!(error instanceof QuipuError) && !this.#isRetired) this.#options.onFatal(error);
      throw error;
    }
  }

  async #viewState(): Promise<ViewedState> {
    await this.#hashChanges();
    while (this.#running !== undefined) await this.#running;
    return await this.#exclusively(async () => {
      const isStored = this.#machine.appliedLsn === this.#checkpointedUpTo && !this.#lacksLogStart;
      const stateHash = isStored ? this.#machine.stateHash() : await this.#writeChanges();
      // Take the view before another checkpoint can begin.
      const view = this.#options.store.view();
      const logStart = this.#storedLogStart;
      const timesReopened = this.#timesReopened;
      const isReopened = (): boolean => this.#timesReopened !== timesReopened;
      return { position: this.#checkpointedUpTo, stateHash, logStart, view: usableView(view, isReopened) };
    });
  }

  /**
   * A state at the end of a sealed segment is stored without a log start if the next segment is not open yet. If no
   * record comes after it, no later checkpoint adds it.
   */
  get #lacksLogStart(): boolean {
    return this.#storedLogStart === undefined && this.#options.logStart?.at(this.#checkpointedUpTo) !== undefined;
  }

  /** Stops periodic checkpoints, and waits for the one in progress. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#cancelTimer?.();
    await this.#running;
  }

  /**
   * Like {@link Checkpointer.stop}, but also refuses explicit checkpoints. After it resolves, nothing of this machine
   * is written to the store.
   */
  async retire(): Promise<void> {
    this.#isRetired = true;
    await this.stop();
    while (this.#running !== undefined) await this.#running;
  }

  /** Stops at once, because the state is wrong. An unfinished checkpoint does not become durable. */
  abandon(): void {
    this.#isAbandoned = true;
    this.#isRetired = true;
    this.#stopped = true;
    this.#cancelTimer?.();
  }

  #isHeld(): boolean {
    return this.#machine.isSplitting || this.#options.isHeld?.() === true;
  }

  #isDue(): boolean {
    if (this.#running !== undefined || this.#stopped) return false;
    if (this.#machine.appliedLsn === this.#trimmedUpTo || this.#options.isStoreMissing?.() === true || this.#isHeld())
      return false;
    return (
      this.#machine.dirtyCount >= this.#settings.dirtyEntriesSoon ||
      this.#options.clock.monotonicMs() - this.#lastMs >= this.#settings.intervalMs
    );
  }

  #runInBackground(): void {
    this.#run().catch((error: unknown) => {
      if (error instanceof QuipuError && error.code === "STATE_DIVERGED") return;
      const isForLater = error instanceof QuipuError && forLater.has(error.code);
      if (isForLater) this.#options.onGivenUp?.(error);
      else this.#options.onFatal(error);
    });
  }

  #run(): Promise<void> {
    return this.#exclusively(() => this.#write());
  }

  #exclusively<Result>(action: () => Promise<Result>): Promise<Result> {
    if (this.#isRetired) return Promise.reject(retired());
    const run = action().finally(() => {
      this.#running = undefined;
      this.#lastMs = this.#options.clock.monotonicMs();
    });
    this.#running = run.then(nothing, nothing);
    return run;
  }

  async #write(): Promise<void> {
    if (this.#machine.appliedLsn !== this.#checkpointedUpTo) await this.#writeChanges();
    const position = lsn(Math.min(this.#checkpointedUpTo, this.#options.trimLimit?.() ?? Infinity));
    if (position <= this.#trimmedUpTo || this.#hasEndedTrims) return;
    try {
      const trim = this.#options.log.trim(position);
      // The race below reports a failure, unless the last checkpoint has stopped waiting for the trim.
      trim.catch(() => undefined);
      await Promise.race([trim, this.#trimsEnded]);
      if (!this.#hasEndedTrims) this.#trimmedUpTo = position;
    } catch (error) {
      // If the storage of the log or of its chain is unreachable or refuses this node, the next checkpoint trims
      // instead.
      if (!isTemporary(error) && !isForOperator(error)) throw error;
    }
  }

  /** Returns the hash of the state that is written. */
  async #writeChanges(): Promise<string> {
    if (this.#storeFailed) {
      this.#timesReopened += 1;
      await this.#options.store.reopen?.();
    }
    this.#storeFailed = false;
    await this.#hashChanges();
    while (this.#isHeld()) {
      if (this.#isRetired) throw retired();
      await sleep(this.#options.clock, heldPauseMs);
      // A split leaves entries to sweep.
      if (!this.#machine.isSplitting) await this.#hashChanges();
    }
    const batch =
      this.#options.failpoint === "position-not-atomic-with-state" ? this.#tornBatch() : this.#options.store.batch();
    const frozen = this.#machine.freezeChanges();
    const stateHash = this.#machine.stateHash();
    const logStart = this.#options.logStart?.at(frozen.position);
    let written = false;
    try {
      await this.#fill(frozen, batch);
      if (this.#options.failpoint !== "no-state-hash") putStateHash(batch, frozen.position, stateHash);
      if (this.#options.logStart !== undefined) putLogStart(batch, this.#options.logStart.member, logStart, true);
      if (this.#isAbandoned) {
        await batch.abandon();
        throw new QuipuError("STATE_DIVERGED", "this state is not to be stored");
      }
      if (this.#options.failpoint === "trim-before-store-sync") await this.#options.log.trim(frozen.position);
      // Sync before the log is trimmed: afterwards, only the store has the trimmed changes.
      await batch.write({ sync: true });
      written = true;
    } finally {
      this.#storeFailed = !written;
      // If the write failed, the entries stay dirty.
      frozen.release(written);
    }
    this.#checkpointedUpTo = frozen.position;
    this.#storedLogStart = logStart;
    this.#checkpoints += 1;
    this.#checkpointedAtMs = this.#options.clock.wallMs();
    while (!this.#stopped && frozen.freeDeleted()) await this.#pause();
    return stateHash;
  }

  /**
   * Hashes the loaded entries and the changes so far in slices, so that hashing the whole state causes no pause
   * afterwards.
   */
  async #hashChanges(): Promise<void> {
    for (; this.#machine.hasBacklog; await this.#pause()) this.#machine.workOffBacklog(backlogEntriesPerSlice);
    for (let left = this.#machine.hashPendingCount; left > backlogEntriesPerSlice; left -= backlogEntriesPerSlice) {
      this.#machine.hashChanges(backlogEntriesPerSlice);
      await this.#pause();
    }
  }

  /** Tests only: a batch whose position and record ids become durable before its entries. */
  #tornBatch(): KeyValueBatch {
    const [entries, position] = [this.#options.store.batch(), this.#options.store.batch()];
    const of = (key: Uint8Array): KeyValueBatch =>
      key[0] === "m".charCodeAt(0) || key[0] === "w".charCodeAt(0) ? position : entries;
    return {
      put: (key, value) => of(key).put(key, value),
      delete: (key) => of(key).delete(key),
      write: async (options) => {
        await position.write(options);
        await entries.write(options);
      },
      abandon: async () => {
        await position.abandon();
        await entries.abandon();
      },
    };
  }

  async #fill(frozen: FrozenChanges, batch: KeyValueBatch): Promise<void> {
    let more = true;
    while (more) {
      const startMs = this.#options.clock.monotonicMs();
      let elapsedMs = 0;
      const sliceMs = this.#isPressed ? this.#settings.hurriedSliceMs : this.#settings.sliceMs;
      while (more && elapsedMs < sliceMs) {
        more = frozen.next(entriesPerClockCheck, batch);
        elapsedMs = this.#options.clock.monotonicMs() - startMs;
      }
      this.#longestSliceMs = Math.max(this.#longestSliceMs, elapsedMs);
      if (more) await this.#pause();
    }
  }

  /**
   * True if entries change faster than a checkpoint at the normal pace writes them, so that the next one would be even
   * larger.
   */
  get #isPressed(): boolean {
    return this.#machine.dirtyCount * 2 >= this.#settings.dirtyEntriesSoon;
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#isPressed) this.#options.clock.endOfTurn(resolve);
      else this.#options.clock.setTimer(this.#settings.pauseMs, resolve);
    });
  }
}

function retired(): QuipuError {
  return new QuipuError("SHUTTING_DOWN", "this state is written no more");
}

function nothing(): void {
  // Ignore the result. The caller that asked for the checkpoint sees any failure.
}

type Page = readonly (readonly [Uint8Array, Uint8Array])[];

/**
 * Wraps a view so that it fails with OVERLOADED if the store was reopened after a full disk. That ends the read, but is
 * not damage.
 */
function usableView(view: KeyValueView, isReopened: () => boolean): KeyValueView {
  async function* entries(from: Uint8Array, to: Uint8Array, pageLength?: () => number): AsyncIterable<Page> {
    try {
      yield* view.entries(from, to, pageLength);
    } catch (cause) {
      if (!isReopened()) throw cause;
      throw new QuipuError("OVERLOADED", "the state store was reopened under its reader", { cause });
    }
  }
  return { entries, close: () => view.close() };
}

/**
 * Iterates over the whole state. Closes the view at the end, also if the reader calls `return()` before the first page.
 */
function pagesOf(view: KeyValueView, pageLength: (() => number) | undefined): AsyncIterableIterator<Page> {
  const pages = view.entries(...stateRange, pageLength)[Symbol.asyncIterator]();
  const close = async (): Promise<IteratorResult<Page>> => {
    await pages.return?.();
    await view.close();
    return { done: true, value: undefined };
  };
  return {
    next: async () => {
      try {
        const page = await pages.next();
        return page.done === true ? await close() : page;
      } catch (error) {
        await view.close();
        throw error;
      }
    },
    return: close,
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}
