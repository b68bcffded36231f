/**
 * Looks after the files of one shard while its machine runs: compacts them, deletes those whose entries have ended, reads
 * all of them from time to time, so that damage is found before a client or a start needs the block, and repairs them.
 */
import { type Clock, hasCode, QuipuError, sleep } from "@quipu/core";
import { SlotSet } from "@quipu/routing";
import type { CounterMachine } from "@quipu/state";
import type { OpenRetainedFile } from "../files/retained-file.ts";
import type { ScrubPace } from "../files/scrubber.ts";
import type { Pins, StateStore } from "../files/state-store.ts";
import type { FileContent, Horizon } from "../format/jobs.ts";
import { bytesOf, entriesIn, filesOf, type Manifest } from "../format/manifest.ts";
import { intervalOf, isStoreDamage, type StateFile } from "../format/state-file.ts";
import type { Hole } from "../repair/block-file.ts";
import {
  liveEntriesOf,
  compactedBytesOf,
  retainedCompactions,
  type Span,
  stateCompactions,
} from "./compaction-policy.ts";
import { type FetchPatch, fetchPatches, findHoles, writePatched } from "./repair.ts";
import { retainedFilesOf } from "./write.ts";

export interface CompactorOptions {
  readonly store: StateStore;
  readonly shard: number;
  readonly machine: CounterMachine;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Returns true while a split child that is in no store yet may be using the machine's files. */
  readonly isHeld: () => boolean;
  /**
   * Called with a damaged file, and again from time to time while the manifest names it. `file` is undefined for the
   * manifest itself, which is written again at once.
   */
  readonly onDamage: (file: StateFile | undefined, error: QuipuError) => void;
  /** Absent if there are no other replicas. */
  readonly fetchPatch?: FetchPatch | undefined;
  /** Called after each attempt that has left a file of retained entries damaged, with their number in a row. */
  readonly onUnrepaired?: ((attempts: number) => void) | undefined;
  /** Called with any other failure. The work is tried again later. */
  readonly onFailure: (error: unknown) => void;
}

/** One kind of work. The kinds run side by side, so that a long compaction of one does not let files of the other pile up. */
interface Lane {
  /** Does one piece of work. Resolves to false if there was none. */
  readonly step: (manifest: Manifest, pins: Pins) => Promise<boolean>;
  /** How many of the node's {@link compactionsMax} it takes. Work that mostly waits needs none. */
  readonly slots: 0 | 1;
  running: Promise<void> | undefined;
  mayHaveWork: boolean;
  /** True if the last failure was that no compaction fitted on the disk, so that nothing was tried. */
  lacksRoom: boolean;
  failures: number;
  notBeforeMs: number;
}

/** A compaction that is due, with the size of its files and the estimated size of its output. */
interface Compaction {
  readonly inputBytes: number;
  readonly outputBytes: number;
  readonly content: FileContent;
}

class NoRoom extends QuipuError {}

/** The most compactions and checks of a node at the same time. Each compaction needs room for its output. */
const compactionsMax = 3;
const retryMsMin = 1_000;
const retryMsMax = 60_000;
/** The shortest interval between checks that copies of the state ask for. */
const scrubIntervalMsMin = 600_000;
/** The longest pause between two attempts at a repair. */
const repairPauseMsMax = 8_000;
const heldPauseMs = 50;
/** The interval at which lasting damage is reported, so that it stays in the status. */
const damageReportMs = 5_000;

export class Compactor {
  readonly #options: CompactorOptions;
  readonly #abort = new AbortController();
  readonly #checking: Lane;
  readonly #scrubbing: Lane;
  readonly #repairing: Lane;
  readonly #lanes: readonly Lane[];
  /**
   * The horizon of the stored state, or undefined while the store has no state of this machine. The machine's own is
   * later, and would drop entries that a replay needs.
   */
  #horizon: Horizon | undefined;
  /** The names of the files that the present round has not checked yet. */
  #toVerify = new Set<string>();
  /** The names of the files in which damage is suspected, or may be from before the start. They wait for no turn or pause. */
  #suspects: Set<string>;
  #scrubbedMs = -Infinity;
  #nextScrubMs: number;
  #nextReportMs = -Infinity;
  #hasDamage = false;
  /** The holes of the damaged files, by the error that has reported each. */
  readonly #holes = new WeakMap<QuipuError, readonly Hole[]>();
  #failedRepairs = 0;

  constructor(options: CompactorOptions) {
    this.#options = options;
    const lane = (step: Lane["step"], slots: Lane["slots"] = 1): Lane => ({
      step,
      slots,
      running: undefined,
      mayHaveWork: true,
      lacksRoom: false,
      failures: 0,
      notBeforeMs: -Infinity,
    });
    this.#checking = lane((manifest, pins) => this.#verifyNext(this.#suspects, manifest, pins));
    this.#scrubbing = lane((_, pins) => this.#scrub(pins), 0);
    this.#repairing = lane((_, pins) => this.#repair(pins), 0);
    this.#lanes = [
      lane((manifest, pins) => this.#compactState(manifest, pins)),
      lane((_, pins) => this.#compactRetained(pins)),
      this.#checking,
      this.#scrubbing,
      this.#repairing,
    ];
    // The load has read the other files.
    this.#suspects = new Set(retainedFilesOf(options.machine).map(({ file }) => file.name));
    for (const open of retainedFilesOf(options.machine)) open.isUnchecked = true;
    this.#nextScrubMs = options.clock.monotonicMs() + options.store.scrubIntervalMs;
  }

  /** The stored horizon with the slots that the shard has imported since, because the newest file may have those. */
  get #safeHorizon(): Horizon {
    const horizon = this.#horizon as Horizon;
    return {
      ...horizon,
      slots: horizon.slots && [...horizon.slots, ...(this.#options.machine.storedSlots?.ranges ?? [])],
    };
  }

  /** Reports that the store has a state of the machine with this horizon. */
  stored(horizon: Horizon): void {
    this.#horizon = horizon;
    for (const lane of this.#lanes) {
      lane.mayHaveWork = true;
      // Entries may have ended or been deleted, so that a compaction fits now.
      if (lane.lacksRoom) lane.notBeforeMs = -Infinity;
    }
  }

  /** Asks for a check of all files, because the receiver of a copy may have found damage, and does not report it. */
  scrubSoon(): void {
    this.#nextScrubMs = Math.min(this.#nextScrubMs, this.#scrubbedMs + scrubIntervalMsMin);
  }

  /** Starts the work that is due. Call it regularly. */
  poll(): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (this.#horizon === undefined) return;
    this.#checking.mayHaveWork = this.#suspects.size > 0;
    this.#scrubbing.mayHaveWork ||= nowMs >= this.#nextScrubMs;
    const hadDamage = this.#hasDamage;
    this.#repairing.mayHaveWork = this.#hasDamage = this.#report();
    // Compactions have skipped the damaged files.
    if (hadDamage && !this.#hasDamage) this.stored(this.#horizon);
    for (const lane of this.#lanes) {
      if (!lane.mayHaveWork || nowMs < lane.notBeforeMs) continue;
      lane.running ??= this.#run(lane).finally(() => (lane.running = undefined));
    }
  }

  /** Reports a damaged file of retained entries if that is due. Returns true if there is one. */
  #report(): boolean {
    const { machine, clock, onDamage } = this.#options;
    const [first] = damagedFilesOf(machine);
    if (first?.damage === undefined || this.#abort.signal.aborted) return false;
    if (clock.monotonicMs() < this.#nextReportMs) return true;
    this.#nextReportMs = clock.monotonicMs() + damageReportMs;
    onDamage(first.file, first.damage);
    return true;
  }

  /** Resolves when the work in progress has ended. */
  async idle(): Promise<void> {
    for (const { running } of this.#lanes) await running;
  }

  /** Gives up the work in progress, and starts no more. */
  stop(): Promise<void> {
    this.#abort.abort(new QuipuError("SHUTTING_DOWN", "the files of this state are no longer compacted"));
    return this.idle();
  }

  async #run(lane: Lane): Promise<void> {
    const { store, shard, clock, isHeld, onFailure } = this.#options;
    const { signal } = this.#abort;
    while (lane.mayHaveWork) {
      if (store.room !== undefined) await store.room.measure();
      if (signal.aborted || isHeld() || store.compactions + lane.slots > compactionsMax) return;
      const pins = store.pin();
      store.compactions += lane.slots;
      lane.mayHaveWork = false;
      let manifest: Manifest | undefined;
      try {
        manifest = await store.manifest(shard);
        if (manifest !== undefined && (await lane.step(manifest, pins))) lane.mayHaveWork = true;
        lane.failures = 0;
      } catch (error) {
        lane.mayHaveWork = true;
        lane.notBeforeMs = clock.monotonicMs() + Math.min(retryMsMax, retryMsMin * 2 ** lane.failures++);
        lane.lacksRoom = error instanceof NoRoom;
        if (isStoreDamage(error) && manifest !== undefined) this.#suspects = namesIn(manifest);
        if (!hasCode(error, "SHUTTING_DOWN")) onFailure(error);
        return;
      } finally {
        store.compactions -= lane.slots;
        while (isHeld() && !this.#abort.signal.aborted) await sleep(clock, heldPauseMs);
        pins.release();
      }
    }
  }

  async #compactState({ files }: Manifest, pins: Pins): Promise<boolean> {
    const { store, machine } = this.#options;
    const compaction = this.#firstThatFits(stateCompactions(files, store.settings), (span) => {
      const inputs = files.slice(...span);
      const dropsDeletions = span[0] === 0 || store.failpoint === "compaction-drops-deletions";
      const outputBytes = dropsDeletions ? compactedBytesOf(inputs, machine.memoryBytes) : bytesOf(inputs);
      return {
        inputBytes: bytesOf(inputs),
        outputBytes,
        content: { from: inputs, dropsDeletions, interval: intervalOf(inputs) },
      };
    });
    if (compaction === undefined) return false;
    const { span } = compaction;
    const inputs = files.slice(...span);
    pins.add(inputs);
    const output = await this.#write(compaction, pins);
    await this.#update((present) => {
      // A checkpoint may have replaced all files meanwhile.
      const isCurrent = files.every((file, at) => present.files[at] === file);
      return isCurrent ? { files: replaced(present.files, span, output) } : {};
    });
    return true;
  }

  async #compactRetained(pins: Pins): Promise<boolean> {
    const { store, machine } = this.#options;
    const horizon = this.#safeHorizon;
    const files = retainedFilesOf(machine);
    const slots = horizon.slots && SlotSet.of(horizon.slots);
    const compaction = this.#firstThatFits(retainedCompactions(files, horizon, store.settings), (span) => {
      const live = files.slice(...span).filter(({ counts }) => counts.lastEndMs > horizon.nowMs);
      const expected = live.reduce((sum, open) => sum + liveEntriesOf(open, horizon) * open.shareOf(slots), 0);
      const from = live.map(({ file }) => file);
      const outputBytes = (bytesOf(from) * expected) / Math.max(1, entriesIn(from));
      const content = { from, dropsDeletions: true, interval: intervalOf(from), retained: { ...horizon, expected } };
      return { inputBytes: bytesOf(from), outputBytes, content };
    });
    if (compaction === undefined) return false;
    const inputs = files.slice(...compaction.span);
    pins.add(inputs.map(({ file }) => file));
    await this.#replaceRetained(inputs, compaction.inputBytes === 0 ? [] : await this.#write(compaction, pins));
    return true;
  }

  /** Writes damaged files of retained entries again (docs/design/storage.md#repairs). */
  async #repair(pins: Pins): Promise<boolean> {
    const { machine, clock, onUnrepaired } = this.#options;
    const damaged = damagedFilesOf(machine);
    pins.add(damaged.map(({ file }) => file));
    let isRepaired = true;
    for (const open of damaged) if (!(await this.#repairFile(open, pins))) isRepaired = false;
    this.#failedRepairs = isRepaired ? 0 : this.#failedRepairs + 1;
    if (isRepaired) return false;
    const pauseMs = Math.min(repairPauseMsMax, retryMsMin * 2 ** (this.#failedRepairs - 1));
    this.#repairing.notBeforeMs = clock.monotonicMs() + pauseMs;
    this.#repairing.mayHaveWork = false;
    onUnrepaired?.(this.#failedRepairs);
    return false;
  }

  /** Resolves to false if the other replicas cannot fill the holes at present. */
  async #repairFile(open: OpenRetainedFile, pins: Pins): Promise<boolean> {
    const { store, shard, clock, fetchPatch = () => Promise.resolve(undefined) } = this.#options;
    const { file, damage } = open;
    const { signal } = this.#abort;
    if (damage === undefined) return true;
    const options = { store, fetchPatch, pins, signal };
    const holes = this.#holes.get(damage) ?? (await findHoles(store, file, signal));
    this.#holes.set(damage, holes);
    const patches = await fetchPatches(options, file, holes, Number.MAX_SAFE_INTEGER);
    if (patches === undefined) return false;
    // A replay must not find entries of its own future.
    while (((await store.manifest(shard))?.position ?? 0) < patches.position) {
      await sleep(clock, heldPauseMs);
      signal.throwIfAborted();
    }
    // If the rest fails, the file may have further holes.
    this.#holes.delete(damage);
    await this.#replaceRetained([open], await writePatched(options, file, holes, patches.files, this.#safeHorizon));
    store.scrubber.countRepair();
    return true;
  }

  /** Replaces adjacent files by the `written` ones, unless other work has replaced one of them meanwhile. */
  async #replaceRetained(inputs: readonly OpenRetainedFile[], written: readonly StateFile[]): Promise<void> {
    const { store, machine } = this.#options;
    const output = await store.openRetained(written);
    let after: readonly OpenRetainedFile[] = [];
    let dropped = 0;
    const change = (present: Manifest): Partial<Manifest> => {
      const before = retainedFilesOf(machine);
      const from = before.findIndex((_, first) => inputs.every((input, at) => before[first + at] === input));
      after = from < 0 ? before : replaced(before, [from, from + inputs.length], output);
      dropped = entriesIn(before) - entriesIn(after);
      return { dropped: present.dropped + dropped, retained: after.map(({ file }) => file) };
    };
    await this.#update(change, () => machine.retained.setFiles(after, dropped));
  }

  /** Returns undefined if no compaction is due. Throws DISK_FULL if the disk has room for none of them. */
  #firstThatFits(
    due: Iterable<Span>,
    plan: (span: Span) => Compaction,
  ): (Compaction & { readonly span: Span }) | undefined {
    let neededBytes: number | undefined;
    for (const span of due) {
      const compaction = { ...plan(span), span };
      if (
        compaction.inputBytes === 0 ||
        this.#options.store.room?.allows(compaction.inputBytes, compaction.outputBytes) !== false
      )
        return compaction;
      neededBytes ??= Math.ceil(compaction.outputBytes);
    }
    if (neededBytes === undefined) return undefined;
    throw new NoRoom("DISK_FULL", `not enough disk space to compact the state files, which needs ${neededBytes} bytes`);
  }

  #write({ content, outputBytes }: Compaction, pins: Pins): Promise<readonly StateFile[]> {
    const { store } = this.#options;
    const writing = store.write(content, pins, this.#abort.signal);
    return store.room?.claimDuring(writing, Math.ceil(outputBytes)) ?? writing;
  }

  #update(change: (present: Manifest) => Partial<Manifest>, committed?: () => void): Promise<void> {
    const { store, shard } = this.#options;
    const changed = (present: Manifest | undefined): Manifest => {
      this.#abort.signal.throwIfAborted();
      return { ...(present as Manifest), ...change(present as Manifest) };
    };
    return store.update(shard, changed, committed);
  }

  /** Begins a round or checks its next file, when it is this shard's turn. No file is pinned during the wait. */
  async #scrub(pins: Pins): Promise<boolean> {
    const { store, shard, clock } = this.#options;
    if (this.#toVerify.size === 0 && clock.monotonicMs() < this.#nextScrubMs) return false;
    const step = async (pace: ScrubPace): Promise<boolean> => {
      const manifest = await store.manifest(shard);
      if (manifest === undefined) return false;
      if (this.#toVerify.size === 0) return await this.#beginRound(manifest);
      return await this.#verifyNext(this.#toVerify, manifest, pins, pace);
    };
    return await store.scrubber.run(clock, step, this.#abort.signal);
  }

  /** Checks one of the named files, and takes it off the list. Resolves to false if the manifest has none of them. */
  async #verifyNext(names: Set<string>, manifest: Manifest, pins: Pins, pace?: ScrubPace): Promise<boolean> {
    const { store, machine, onDamage } = this.#options;
    const { signal } = this.#abort;
    const file = filesOf(manifest).find(({ name }) => names.has(name));
    if (file === undefined) {
      names.clear();
      return false;
    }
    pins.add([file]);
    await store.verify(file, signal, pace).catch((error: unknown) => {
      if (!isStoreDamage(error)) throw error;
      if (file.index !== undefined) this.#report();
      else if (!signal.aborted) onDamage(file, error);
    });
    names.delete(file.name);
    for (const open of retainedFilesOf(machine)) if (open.file.name === file.name) open.isUnchecked = false;
    return true;
  }

  /** Notes the files to check, and checks the manifest. */
  async #beginRound(manifest: Manifest): Promise<true> {
    const { store, shard, clock, onDamage } = this.#options;
    this.#toVerify = namesIn(manifest);
    this.#scrubbedMs = clock.monotonicMs();
    this.#nextScrubMs = this.#scrubbedMs + store.scrubIntervalMs;
    const damage = await store.checkManifest(shard);
    if (damage === undefined) return true;
    onDamage(undefined, damage);
    await this.#update(() => ({}));
    store.scrubber.countRepair();
    return true;
  }
}

function namesIn(manifest: Manifest): Set<string> {
  return new Set(filesOf(manifest).map(({ name }) => name));
}

/** Returns the machine's files of retained entries that are known to be damaged. */
export function damagedFilesOf(machine: CounterMachine): readonly OpenRetainedFile[] {
  return retainedFilesOf(machine).filter(({ damage }) => damage !== undefined);
}

/** True if a file of retained entries is damaged, or has not been read since the start. */
export function mayHaveDamage(machine: CounterMachine): boolean {
  return retainedFilesOf(machine).some(({ damage, isUnchecked }) => isUnchecked || damage !== undefined);
}

function replaced<Item>(items: readonly Item[], [from, to]: Span, by: readonly Item[]): readonly Item[] {
  return items.toSpliced(from, to - from, ...by);
}
