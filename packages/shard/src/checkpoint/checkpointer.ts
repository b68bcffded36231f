/**
 * Checkpoints: what changed since the last one goes to the state store in one atomic batch together with the
 * position it stands for, and the log below that position is trimmed.
 *
 * The set of changed entries is frozen in one step; the batch is filled in short slices between which the replica
 * works on (later changes of a frozen entry copy it first). A hot counter is written once per checkpoint.
 *
 * A full disk ends no process here: the checkpoint is given up, its entries count as changed still, the log stays as it
 * is, and the next one comes an interval later. Any other failure of the store or the log is fatal.
 */
import {
  type Clock,
  type KeyValueBatch,
  type KeyValueStore,
  type KeyValueView,
  lsn,
  type Lsn,
  QuipuError,
} from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { CounterMachine, FrozenChanges } from "@quipu/state";
import { isForOperator, isTemporary } from "../common/log-errors.ts";
import type { CheckpointerFailpoint } from "../common/failpoint.ts";
import { putLogStart } from "./log-start.ts";
import { putStateHash, stateRange } from "./state-keys.ts";

export interface CheckpointerOptions {
  readonly store: KeyValueStore;
  readonly machine: CounterMachine;
  readonly log: Pick<VirtualLog, "trim">;
  readonly clock: Clock;
  readonly onFatal: (error: unknown) => void;
  /** True while the store's files are not where the next start looks for them: no checkpoint begins by itself. */
  readonly isStoreMissing?: () => boolean;
  /** True while nothing newer than what the store has may be written: after a split, until the other half is in the store. */
  readonly isHeld?: () => boolean;
  /** A checkpoint met a full disk; the next one tries again. */
  readonly onGivenUp?: (error: QuipuError) => void;
  readonly settings?: Partial<CheckpointSettings>;
  /** Where the state in the store stands. Absent: where the machine stands now. */
  readonly storedUpTo?: Lsn;
  /** The log is not trimmed above this for now, though the store has what stands there. */
  readonly trimLimit?: () => number;
  /** Of a log that is kept on several nodes: how it goes on above the state is written beside it. */
  readonly logStart?: {
    readonly member: number;
    readonly at: (position: Lsn) => Uint8Array | undefined;
    /** What the store has now. */
    readonly stored: Uint8Array | undefined;
  };
  /** Tests only. */
  readonly failpoint?: CheckpointerFailpoint;
}

export interface CheckpointSettings {
  /** Pause between two checkpoints while anything changes: bounds the log that a restart replays. */
  readonly intervalMs: number;
  /**
   * Changed entries that start one at once, so that a batch stays small: LevelDB grows it by doubling, and copying the
   * 10 MB of some 200,000 entries in one go is a pause of 6 to 10 ms (measured).
   */
  readonly dirtyEntriesSoon: number;
  /** Longest a slice may hold the event loop, in CPU time of ours. */
  readonly sliceMs: number;
  /** The same while more changes than {@link CheckpointSettings.dirtyEntriesSoon} pile up behind the checkpoint. */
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

/** What the state store holds: the state at one position. */
export interface ViewedState {
  readonly position: Lsn;
  /** Of the machine at that position. */
  readonly stateHash: string;
  /** How the log goes on above it; undefined where the log did not say. */
  readonly logStart: Uint8Array | undefined;
  /** The store as of then; later checkpoints are not seen. The caller closes it. */
  readonly view: KeyValueView;
}

/** The same, to be read once. */
export interface StoredState extends Omit<ViewedState, "view"> {
  /** Everything in the store as of then, in key order. To be read, or to be returned. */
  readonly pages: AsyncIterableIterator<Page>;
}

/** What keeps a checkpoint from being written may pass, and nothing is lost: the log still has it all. */
const forLater: ReadonlySet<string> = new Set(["DISK_FULL", "DATA_DIRECTORY_LOST"]);
/** Entries put between two looks at the clock: about a tenth of a millisecond. */
const entriesPerLook = 64;
/** How often the need for an early checkpoint is looked at; and where nothing has changed, as in most of hundreds of shards. */
const lookIntervalMs = 250;
/** How often a checkpoint that somebody waits for looks whether it may go on. */
const heldPauseMs = 10;
const idleLookIntervalMs = 1_000;
/** Loaded entries hashed per look: about a millisecond. */
const backlogEntriesPerLook = 10_000;

export class Checkpointer {
  readonly #store: KeyValueStore;
  readonly #machine: CounterMachine;
  readonly #log: Pick<VirtualLog, "trim">;
  readonly #clock: Clock;
  readonly #onFatal: (error: unknown) => void;
  readonly #isStoreMissing: () => boolean;
  readonly #isHeld: () => boolean;
  readonly #onGivenUp: (error: QuipuError) => void;
  readonly #settings: CheckpointSettings;
  readonly #failpoint: CheckpointerFailpoint | undefined;
  readonly #trimLimit: () => number;
  readonly #logStart: CheckpointerOptions["logStart"];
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
  /** The last batch failed: the store takes no other before it was reopened. */
  #storeFailed = false;
  #timesReopened = 0;
  #longestSliceMs = 0;
  #checkpoints = 0;
  /** By the wall clock. */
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
    this.#store = options.store;
    this.#machine = options.machine;
    this.#log = options.log;
    this.#clock = options.clock;
    this.#onFatal = options.onFatal;
    this.#isStoreMissing = options.isStoreMissing ?? ((): boolean => false);
    const { isHeld } = options;
    this.#isHeld = (): boolean => options.machine.isDividing || isHeld?.() === true;
    this.#onGivenUp = options.onGivenUp ?? ((): void => {});
    this.#logStart = options.logStart;
    this.#storedLogStart = options.logStart?.stored;
    this.#failpoint = options.failpoint;
    this.#trimLimit = options.trimLimit ?? ((): number => Number.POSITIVE_INFINITY);
    this.#settings = { ...defaultCheckpointSettings, ...options.settings };
    this.#lastMs = options.clock.monotonicMs();
    this.#checkpointedUpTo = options.storedUpTo ?? options.machine.appliedLsn;
    this.#trimmedUpTo = this.#checkpointedUpTo;
  }

  get statistics(): {
    readonly checkpoints: number;
    readonly checkpointedUpTo: number;
    readonly longestSliceMs: number;
    /** When the last one ended, by the wall clock; undefined: there was none in this life. */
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
    this.#cancelTimer = this.#clock.setTimer(isIdle ? idleLookIntervalMs : lookIntervalMs, () => {
      if (this.#machine.hasBacklog) this.#machine.workOffBacklog(backlogEntriesPerLook);
      if (this.#isDue()) this.#runInBackground();
      if (!this.#stopped) this.start();
    });
  }

  /** A checkpoint of the state as of now (or the one in progress, and then another). Durable when it resolves. */
  async checkpoint(): Promise<void> {
    while (this.#running !== undefined) await this.#running;
    await this.#run();
  }

  /**
   * As {@link Checkpointer.checkpoint}, at an orderly stop. It is left out while the other half of a split is not in the store,
   * because that shard stops too. Unless `isAlone`, the log is not trimmed any more, since that may take an answer of other nodes.
   */
  async lastCheckpoint(isAlone = false): Promise<void> {
    if (!isAlone) this.#endTrims();
    if (!this.#isHeld()) await this.checkpoint();
  }

  /**
   * A checkpoint of the state as of now, opened for reading: how snapshots are made without a second copy of the state,
   * and without holding up the machine. `pageLength`: see {@link KeyValueView.entries}.
   */
  async openState(pageLength?: () => number): Promise<StoredState> {
    const { view, ...state } = await this.viewState();
    return { ...state, pages: pagesOf(view, pageLength) };
  }

  /** As {@link Checkpointer.openState}, for who reads parts of it again. */
  async viewState(): Promise<ViewedState> {
    try {
      return await this.#viewState();
    } catch (error) {
      // A disk that fails concerns the node, not only who reads the state.
      if (!(error instanceof QuipuError) && !this.#isRetired) this.#onFatal(error);
      throw error;
    }
  }

  async #viewState(): Promise<ViewedState> {
    await this.#hashChanges();
    while (this.#running !== undefined) await this.#running;
    return await this.#exclusively(async () => {
      const isStored = this.#machine.appliedLsn === this.#checkpointedUpTo && !this.#lacksLogStart;
      const stateHash = isStored ? this.#machine.stateHash() : await this.#writeChanges();
      // Before another checkpoint can begin.
      const view = this.#store.view();
      const logStart = this.#storedLogStart;
      const timesReopened = this.#timesReopened;
      const isReopened = (): boolean => this.#timesReopened !== timesReopened;
      return { position: this.#checkpointedUpTo, stateHash, logStart, view: usableView(view, isReopened) };
    });
  }

  /**
   * A state at the end of a sealed segment is stored without a log start if the next segment is not open yet. If no record comes after it,
   * no later checkpoint adds it.
   */
  get #lacksLogStart(): boolean {
    return this.#storedLogStart === undefined && this.#logStart?.at(this.#checkpointedUpTo) !== undefined;
  }

  /** Waits for a checkpoint in progress; begins none. */
  async stop(): Promise<void> {
    this.#stopped = true;
    this.#cancelTimer?.();
    await this.#running;
  }

  /** As {@link Checkpointer.stop}, for good: nothing of this machine goes to the store after this resolves. */
  async retire(): Promise<void> {
    this.#isRetired = true;
    await this.stop();
    while (this.#running !== undefined) await this.#running;
  }

  /** Stops at once if the state is wrong; the unfinished checkpoint does not become durable. */
  abandon(): void {
    this.#isAbandoned = true;
    this.#isRetired = true;
    this.#stopped = true;
    this.#cancelTimer?.();
  }

  #isDue(): boolean {
    if (this.#running !== undefined || this.#stopped) return false;
    if (this.#machine.appliedLsn === this.#trimmedUpTo || this.#isStoreMissing() || this.#isHeld()) return false;
    return (
      this.#machine.dirtyCount >= this.#settings.dirtyEntriesSoon ||
      this.#clock.monotonicMs() - this.#lastMs >= this.#settings.intervalMs
    );
  }

  #runInBackground(): void {
    this.#run().catch((error: unknown) => {
      if (error instanceof QuipuError && error.code === "STATE_DIVERGED") return;
      const isForLater = error instanceof QuipuError && forLater.has(error.code);
      if (isForLater) this.#onGivenUp(error);
      else this.#onFatal(error);
    });
  }

  #run(): Promise<void> {
    return this.#exclusively(() => this.#write());
  }

  #exclusively<Result>(action: () => Promise<Result>): Promise<Result> {
    if (this.#isRetired) return Promise.reject(retired());
    const run = action().finally(() => {
      this.#running = undefined;
      this.#lastMs = this.#clock.monotonicMs();
    });
    this.#running = run.then(nothing, nothing);
    return run;
  }

  async #write(): Promise<void> {
    if (this.#machine.appliedLsn !== this.#checkpointedUpTo) await this.#writeChanges();
    const position = lsn(Math.min(this.#checkpointedUpTo, this.#trimLimit()));
    if (position <= this.#trimmedUpTo || this.#hasEndedTrims) return;
    try {
      const trim = this.#log.trim(position);
      // Seen here, unless the last checkpoint does not wait for it any more.
      trim.catch(() => undefined);
      await Promise.race([trim, this.#trimsEnded]);
      if (!this.#hasEndedTrims) this.#trimmedUpTo = position;
    } catch (error) {
      // What keeps the log, or its chain, is out of reach, or refuses this node: the next checkpoint trims as well.
      if (!isTemporary(error) && !isForOperator(error)) throw error;
    }
  }

  /** Returns the hash of the state that is written. */
  async #writeChanges(): Promise<string> {
    if (this.#storeFailed) {
      this.#timesReopened += 1;
      await this.#store.reopen?.();
    }
    this.#storeFailed = false;
    await this.#hashChanges();
    while (this.#isHeld()) {
      if (this.#isRetired) throw retired();
      await new Promise<void>((resolve) => void this.#clock.setTimer(heldPauseMs, resolve));
      // A split leaves entries to sweep.
      if (!this.#machine.isDividing) await this.#hashChanges();
    }
    const batch = this.#failpoint === "position-not-atomic-with-state" ? this.#tornBatch() : this.#store.batch();
    const frozen = this.#machine.freezeChanges();
    const stateHash = this.#machine.stateHash();
    const logStart = this.#logStart?.at(frozen.position);
    let written = false;
    try {
      await this.#fill(frozen, batch);
      if (this.#failpoint !== "no-state-hash") putStateHash(batch, frozen.position, stateHash);
      if (this.#logStart !== undefined) putLogStart(batch, this.#logStart.member, logStart, true);
      if (this.#isAbandoned) {
        await batch.abandon();
        throw new QuipuError("STATE_DIVERGED", "this state is not to be stored");
      }
      if (this.#failpoint === "trim-before-store-sync") await this.#log.trim(frozen.position);
      // Synced before the log is cut: the store is then the only place that holds what was cut.
      await batch.write({ sync: true });
      written = true;
    } finally {
      this.#storeFailed = !written;
      // What a failed write may have lost counts as changed still.
      frozen.release(written);
    }
    this.#checkpointedUpTo = frozen.position;
    this.#storedLogStart = logStart;
    this.#checkpoints += 1;
    this.#checkpointedAtMs = this.#clock.wallMs();
    while (!this.#stopped && frozen.freeDeleted()) await this.#pause();
    return stateHash;
  }

  /** In slices, what has changed so far, and what was loaded: the hash of the whole state is then no pause. */
  async #hashChanges(): Promise<void> {
    for (; this.#machine.hasBacklog; await this.#pause()) this.#machine.workOffBacklog(backlogEntriesPerLook);
    for (let left = this.#machine.hashPendingCount; left > backlogEntriesPerLook; left -= backlogEntriesPerLook) {
      this.#machine.hashChanges(backlogEntriesPerLook);
      await this.#pause();
    }
  }

  /** Tests only: a batch whose position and record ids become durable before the entries that they stand for. */
  #tornBatch(): KeyValueBatch {
    const [entries, position] = [this.#store.batch(), this.#store.batch()];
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
      const startMs = this.#clock.monotonicMs();
      let elapsedMs = 0;
      const sliceMs = this.#isPressed ? this.#settings.hurriedSliceMs : this.#settings.sliceMs;
      while (more && elapsedMs < sliceMs) {
        more = frozen.next(entriesPerLook, batch);
        elapsedMs = this.#clock.monotonicMs() - startMs;
      }
      this.#longestSliceMs = Math.max(this.#longestSliceMs, elapsedMs);
      if (more) await this.#pause();
    }
  }

  /** More is changing than a leisurely checkpoint keeps up with: the next one would be larger still. */
  get #isPressed(): boolean {
    return this.#machine.dirtyCount * 2 >= this.#settings.dirtyEntriesSoon;
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => {
      if (this.#isPressed) this.#clock.endOfTurn(resolve);
      else this.#clock.setTimer(this.#settings.pauseMs, resolve);
    });
  }
}

function retired(): QuipuError {
  return new QuipuError("SHUTTING_DOWN", "this state is written no more");
}

function nothing(): void {
  // The state is not looked at; a failure is seen by whoever asked for the checkpoint.
}

type Page = readonly (readonly [Uint8Array, Uint8Array])[];

/** A full disk may have the store opened anew while it is read: the reading is over then, and nothing is broken. */
function usableView(view: KeyValueView, isReopened: () => boolean): KeyValueView {
  async function* entries(from: Uint8Array, to: Uint8Array, pageLength?: () => number): AsyncIterable<Page> {
    try {
      yield* view.entries(from, to, pageLength);
    } catch (cause) {
      if (!isReopened()) throw cause;
      throw new QuipuError("OVERLOADED", "the state store was opened anew under its reader", { cause });
    }
  }
  return { entries, close: () => view.close() };
}

/** All of the state. Closes the view at the end, also where a reader leaves before it has begun. */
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
