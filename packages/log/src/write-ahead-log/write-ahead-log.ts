/**
 * The write-ahead log of a node: one writer and one sequence of fsyncs, shared by all groups.
 *
 * The writes of a turn form one frame, with one write and one sync. While a sync runs, those of several turns do.
 * At most one frame is ever unsynced; recovery relies on it.
 */
import { type Disk, type DiskFile, invariant, Listeners, QuipuError, TurnTask } from "@quipu/core";
import { frameKind, type GroupWrite, sectorBytes, writeFrameHeader } from "./format.ts";
import { addGroups, FrameBuilder } from "./frame-builder.ts";
import type { LogTables } from "./log-tables.ts";
import {
  checkLimits,
  reserveBytes,
  type WriteAheadLogLimits,
  writeAheadLogLimits,
  type WriteAheadLogOptions,
} from "./options.ts";
import type { Recovered } from "./recovery.ts";
import { findDamagedFrame, findUnclean, type Pace, wipeUnclean } from "./scrub.ts";
import {
  after,
  diskFull,
  ensureDirectory,
  type Pending,
  type Segment,
  segmentPath,
  writeAllAndSync,
} from "./segment.ts";
import { SegmentIndex } from "./segment-index.ts";
import { makePreparer, type PreparedSegment, type SegmentPreparer } from "./segment-preparer.ts";
import { readGroups, readRecords } from "./segment-reader.ts";
import { recoverForWriting, writeCopy } from "./stop-copy.ts";
import { SyncedEndFile } from "./synced-end.ts";
import {
  appendOf,
  type Completion,
  mayFree,
  type QueuedWrite,
  Refusal,
  removalOf,
  trimOf,
  WriteQueue,
} from "./write-queue.ts";

export type { Completion } from "./write-queue.ts";

const noRecords: readonly Uint8Array[] = [];
/** Stands for the work of a turn, until it is known whether that has to wait for the disk. */
const inProgress = Promise.resolve();

export class WriteAheadLog {
  readonly #options: WriteAheadLogOptions;
  readonly #limits: WriteAheadLogLimits;
  readonly #segmentListeners = new Listeners();
  readonly #tables: LogTables;
  readonly #queue: WriteQueue;
  readonly #preparer: SegmentPreparer;
  #file: DiskFile;
  durableFrames: number;
  #frameChecksum: number;
  /** The frame in flight, and its writes. Swapped with the queue's buffer, so that neither is allocated again. */
  #writing: FrameBuilder = new FrameBuilder();
  #inFlight: readonly QueuedWrite[] = [];
  /** The number of writes of #inFlight that were completed. */
  #published = 0;
  /** Writes refused because the disk is full. Their callers get the error once the frame in flight is durable. */
  #refusal: Refusal | undefined;
  readonly #storing: TurnTask;
  /** Set while the log waits for the disk. It never rejects. */
  #pending: Pending;
  /** The callbacks of {@link WriteAheadLog.collect}. */
  readonly #sources: (() => void)[] = [];
  /** Undefined if the disk had no space for the file. */
  #syncedEnd: SyncedEndFile | undefined;
  #unlinking: Promise<void> = Promise.resolve();
  #state: "open" | "closing" | "failed" = "open";
  #suspension: QuipuError | undefined;
  /** The segments in which a scrub has found a damaged frame, with its description. */
  readonly #damaged = new WeakMap<Segment, string>();
  /** Repairs that run between two frames. */
  readonly #repairs: { readonly repair: () => Promise<void>; readonly resolve: () => void }[] = [];

  private constructor(
    options: WriteAheadLogOptions,
    limits: WriteAheadLogLimits,
    recovered: Recovered,
    preparer: SegmentPreparer,
    file: DiskFile,
  ) {
    this.#options = options;
    this.#limits = limits;
    this.#tables = recovered.tables;
    this.#queue = new WriteQueue(this.#tables, limits);
    this.#storing = new TurnTask(options.clock, "store", () => this.#store());
    this.#preparer = preparer;
    this.#file = file;
    this.durableFrames = recovered.lastFrameNumber;
    this.#frameChecksum = recovered.lastFrameChecksum;
  }

  /**
   * Recovers the log in `directory` (created if absent) and prepares it for appends. Rejects with `LOG_CORRUPT`, naming
   * file and offset, with `DISK_FULL` if there is no space for a new log, or with the disk's error.
   */
  static async open(options: WriteAheadLogOptions): Promise<WriteAheadLog> {
    const limits = { ...writeAheadLogLimits, ...options.limits };
    checkLimits(limits);
    const { disk, directory } = options;
    await ensureDirectory(disk, directory);
    const recovered = await recoverForWriting(disk, directory, limits.frameBytesMax, options.onRestored);
    const active = recovered.tables.segments.at(-1);
    const preparer = await makePreparer(options, limits, (active?.number ?? 0) + 1, recovered.unused);
    if (active === undefined) {
      const first = await preparer.take();
      if (first === undefined) throw diskFull(directory);
      const log = new WriteAheadLog(options, limits, recovered, preparer, first.file);
      await log.#begin(first);
      await log.#ready(options);
      return log;
    }
    const file = await openActive(disk, active, recovered);
    if (recovered.tornBytes > 0) {
      options.onTornTail?.({ path: active.path, offset: active.endPosition, bytes: recovered.tornBytes });
    }
    const log = new WriteAheadLog(options, limits, recovered, preparer, file);
    await log.#ready(options);
    return log;
  }

  async #ready({ disk, directory, clock }: WriteAheadLogOptions): Promise<void> {
    this.#syncedEnd = await SyncedEndFile.open(disk, directory, clock);
    this.#syncedEnd?.advance(this.durableFrames, this.#frameChecksum);
    this.#preparer.begin();
  }

  /** Size of the largest frame, and so of the largest write. */
  get frameBytesMax(): number {
    return this.#limits.frameBytesMax;
  }

  /** Throws OVERLOADED if the log has this share of its maximum number of groups. Call it before planning a new one. */
  requireFewerGroups(shareMax: number): void {
    const { length } = this.groups();
    if (length < this.#limits.groupsMax * shareMax) return;
    throw new QuipuError("OVERLOADED", `the write-ahead log of this node has ${length} groups; retry later`);
  }

  /** Numbers of all groups, ascending. */
  groups(): readonly number[] {
    return [...this.#tables.groups.keys()].sort((left, right) => left - right);
  }

  hardState(group: number): Uint8Array | undefined {
    return this.#tables.groups.get(group)?.hardState;
  }

  /** First index of `group` that is not trimmed. */
  firstIndex(group: number): number {
    return this.#tables.groups.get(group)?.firstIndex ?? 1;
  }

  /** One past the last durable record of `group`. */
  nextIndex(group: number): number {
    return this.#tables.groups.get(group)?.nextIndex ?? 1;
  }

  /**
   * Calls `listener` after the first commit in each new segment: the time to check which groups pin the oldest ones
   * (`pinningGroups`) and to checkpoint, trim or rewrite them. Returns a function that removes it.
   */
  onSegmentBegun(listener: () => void): () => void {
    return this.#segmentListeners.add(listener);
  }

  /** Total size of all segments. */
  get sizeBytes(): number {
    return this.#tables.segments.reduce((sum, segment) => sum + segment.sizeBytes, 0);
  }

  /** Groups whose records keep the oldest segment from being removed: checkpoint and trim these to free space. */
  pinningGroups(): readonly number[] {
    const oldest = this.#tables.segments[0];
    return oldest === undefined || oldest === this.#active() ? [] : this.#tables.neededBy(oldest);
  }

  /**
   * Queues one atomic write: all of it becomes durable, or nothing. Its parts apply in the order of the fields of
   * {@link GroupWrite}, to the group's state after the writes queued before. Throws a definite QuipuError if the write
   * is not accepted (OVERLOADED, VALUE_TOO_LARGE, SHUTTING_DOWN), or DISK_FAILED.
   *
   * `done` is called exactly once, per group in queue order. With DISK_FAILED the outcome is unknown. With DISK_FULL
   * nothing was written; this also applies to all later queued writes of the group, because they depend on it. Their
   * `done` get DISK_FULL in the same turn, before that of any later write, and the group continues after its last
   * durable write. (Only `trim` and `removeGroup` are independent and may be kept.)
   */
  write(group: number, write: GroupWrite, done: Completion): void {
    const { hardState, restartAt, trimUpTo, truncateFrom, records } = write;
    invariant((hardState?.length ?? 0) <= this.#limits.hardStateBytesMax, `hard state of ${hardState?.length} bytes`);
    let firstIndex = restartAt ?? this.#queue.firstIndex(group);
    const nextIndex = restartAt ?? this.#queue.nextIndex(group);
    invariant(Number.isSafeInteger(nextIndex) && nextIndex >= 1, `group ${group} restarts at ${nextIndex}`);
    if (trimUpTo !== undefined) {
      invariant(trimUpTo < nextIndex, `W5: group ${group}: trim to ${trimUpTo} past ${nextIndex - 1}`);
      firstIndex = Math.max(firstIndex, trimUpTo + 1);
    }
    const first = truncateFrom ?? nextIndex;
    invariant(
      first >= firstIndex && first <= nextIndex,
      `W5: group ${group}: cut at ${first} of ${firstIndex}..${nextIndex}`,
    );
    this.#enqueue({
      group,
      independent: false,
      removes: false,
      hardState,
      restartAt,
      firstNeeded: trimUpTo === undefined ? undefined : trimUpTo + 1,
      truncateFrom: first === nextIndex ? undefined : first,
      first,
      records: records ?? noRecords,
      done,
    });
  }

  /** Asks `source` for its write when the next frame is made, or at once if there will be none. */
  collect(source: () => void): void {
    if (this.#state !== "open") return source();
    this.#sources.push(source);
    this.#requestStore();
  }

  #askSources(): void {
    for (const source of this.#sources.splice(0)) source();
  }

  /** Like `write` with only records; returns the index of the first. */
  append(group: number, records: readonly Uint8Array[], done: Completion): number {
    invariant(records.length > 0, "an append of no records");
    const first = this.#queue.nextIndex(group);
    this.#enqueue(appendOf(group, first, records, done));
    return first;
  }

  /** Like `write` with only a hard state. */
  saveHardState(group: number, hardState: Uint8Array, done: Completion): void {
    this.write(group, { hardState }, done);
  }

  /**
   * Trims the records of `group` up to `upTo`. Once the trim is durable, the oldest segments that no group needs are
   * removed. The slowest group determines how many: see `pinningGroups`.
   */
  trim(group: number, upTo: number, done: Completion): void {
    const next = Math.min(this.nextIndex(group), this.#queue.nextIndex(group));
    invariant(upTo < next, `W5: trim of group ${group} to ${upTo} past ${next - 1}`);
    if (upTo < Math.min(this.firstIndex(group), this.#queue.firstIndex(group))) done(undefined);
    else this.#enqueue(trimOf(group, upTo + 1, done));
  }

  /** Removes the group with its records and hard state. */
  removeGroup(group: number, done: Completion): void {
    this.#enqueue(removalOf(group, done));
  }

  /**
   * Returns durable records of `group` from `from` on: at least one, a bounded number, and no overwritten ones. Returns
   * undefined if they were trimmed or overwritten, perhaps during the read. `from` must be below `nextIndex`. A damaged
   * file is fatal, and the promise rejects.
   */
  async read(group: number, from: number): Promise<readonly Uint8Array[] | undefined> {
    invariant(from < this.nextIndex(group), `read of record ${from}, but ${this.nextIndex(group)} is next`);
    try {
      for (;;) {
        const state = this.#tables.groups.get(group);
        if (state === undefined || from < state.firstIndex || from >= state.nextIndex) return undefined;
        const { replacements } = state;
        const segment = this.#tables.segments.find((one) => (one.index.lastIndex(group) ?? 0) >= from);
        invariant(segment !== undefined, `W6: record ${from} of group ${group} is in no segment`);
        const isReplaced = (): boolean =>
          state !== this.#tables.groups.get(group) || replacements !== state.replacements;
        try {
          const records = await readRecords(this.#options.disk, segment, group, from);
          if (!isReplaced()) return records;
        } catch (error) {
          // Records that were overwritten during the read cannot be found. This is not damage.
          if (!isReplaced()) throw error;
        }
      }
    } catch (error) {
      this.fail(error);
      throw error;
    }
  }

  /**
   * Delivers every record of `group` that is not trimmed, in order, in pieces: for an owner that keeps its log in
   * memory, at start, before it writes. The callback may keep the bytes. A damaged file is fatal, as in `read`.
   */
  async readAll(group: number, take: (first: number, records: readonly Uint8Array[]) => void): Promise<void> {
    invariant(!this.#queue.has(group), `group ${group} is being written to`);
    try {
      await readGroups({
        disk: this.#options.disk,
        segments: [...this.#tables.segments],
        ranges: new Map([[group, { from: this.firstIndex(group), to: this.nextIndex(group) }]]),
        onRecords: (_group, first, records) => take(first, records),
      });
    } catch (error) {
      this.fail(error);
      throw error;
    }
  }

  /**
   * Reads all files, and awaits `pace` after each read. Zeroes unused space that is damaged, and resolves to descriptions
   * of that. Damaged frames are left to {@link retireDamaged}.
   */
  async scrub(pace: Pace): Promise<readonly string[]> {
    const disk = this.#options.disk;
    const { segments } = this.#tables;
    const wiped: string[] = [];
    for (const path of [
      ...segments.map((each) => each.path),
      segmentPath(this.#options.directory, this.#active().number + 1),
    ]) {
      const segment = (): Segment | undefined => segments.find((each) => each.path === path);
      const begun = segment();
      const usedBytes = (): number => segment()?.endPosition ?? 0;
      const damage = begun && (await findDamagedFrame(disk, begun, pace));
      if (damage !== undefined) this.#damaged.set(begun as Segment, damage);
      for (const offset of await findUnclean(disk, path, usedBytes, pace)) {
        await this.#betweenFrames(async () => {
          // A segment that is being deleted has no used bytes any more.
          if (begun !== undefined && segment() === undefined) return;
          wiped.push(...[(await wipeUnclean(disk, path, offset, usedBytes())) ?? []].flat());
        });
      }
    }
    return wiped;
  }

  /**
   * Takes a step toward deleting the segments with damaged frames: begins a new segment, whose head has all hard states,
   * and lets the owners of the groups write their records again. Returns the damage that is left. Call it until none is.
   */
  retireDamaged(): readonly string[] {
    const damage = this.#tables.segments.flatMap((segment) => this.#damaged.get(segment) ?? []);
    if (damage.length === 0) return damage;
    void this.#betweenFrames(async () => {
      if (this.#damaged.has(this.#active()) && !(await this.#beginNext())) return;
      this.#unlinking = this.#unlinking.then(() => this.#unlinkUnneeded());
      if (this.#state === "open") this.#segmentListeners.notify();
    });
    return damage;
  }

  /** Resolves when the repair has run, or the log cannot be written any more. */
  #betweenFrames(repair: () => Promise<void>): Promise<void> {
    if (this.#state !== "open" || this.#suspension !== undefined) return Promise.resolve();
    return new Promise((resolve) => {
      this.#repairs.push({ repair, resolve });
      this.#requestStore();
    });
  }

  /**
   * Stops the log: it accepts no more writes, waiting callers get an unknown outcome, and `onFatal` is called. Also
   * used if a reader above threw, because its state is broken.
   */
  fail(error: unknown): void {
    if (this.#state === "failed") return;
    this.#state = "failed";
    for (const { resolve } of this.#repairs.splice(0)) resolve();
    const inProgress = this.#inFlight.slice(this.#published);
    const waiters = [...inProgress, ...(this.#refusal?.writes ?? []), ...this.#queue.clear()];
    this.#inFlight = [];
    this.#refusal = undefined;
    this.#options.onFatal(error);
    const failure = new QuipuError("DISK_FAILED", `the write-ahead log failed: ${String(error)}`, { cause: error });
    for (const waiter of waiters) waiter.done(failure);
    this.#askSources();
  }

  /**
   * Refuses every write with `reason`, a definite error, until it is called with undefined. Use it when the files would
   * accept writes, but no later start would find them. Reads still work.
   */
  suspend(reason: QuipuError | undefined): void {
    this.#suspension = reason;
  }

  /** Completes the queued writes, then closes the files. */
  async close(): Promise<void> {
    if (this.#state === "open") this.#state = "closing";
    while (this.#pending !== undefined || this.#hasWork) {
      await this.#pending;
      this.#store();
    }
    await this.#unlinking;
    await this.#preparer.close();
    await this.#syncedEnd?.close(this.#state === "closing");
    await this.#file.close();
  }

  /** Closes the log, and leaves a copy of what it still needs, in case it is damaged before the next start. */
  async closeWithCopy(): Promise<void> {
    const wasOpen = this.#state === "open";
    await this.close();
    if (!wasOpen || this.#state === "failed" || this.#suspension !== undefined) return;
    const end = { frameNumber: this.durableFrames, frameChecksum: this.#frameChecksum };
    await writeCopy({
      disk: this.#options.disk,
      directory: this.#options.directory,
      limits: this.#limits,
      tables: this.#tables,
      ...end,
    });
  }

  #enqueue(write: QueuedWrite): void {
    if (this.#state === "failed") throw new QuipuError("DISK_FAILED", "the log has failed and accepts no more writes");
    if (this.#state !== "open") throw new QuipuError("SHUTTING_DOWN", "the log is closing");
    if (this.#suspension !== undefined) throw this.#suspension;
    this.#queue.push(write);
    this.#requestStore();
  }

  get #hasWork(): boolean {
    return !this.#queue.empty || this.#sources.length > 0 || this.#repairs.length > 0;
  }

  #requestStore(): void {
    if (this.#pending === undefined && this.#hasWork) this.#storing.request();
  }

  /** The log's stage of a turn: one frame, and then one repair. */
  #store(): void {
    if (this.#pending !== undefined) return;
    // The writes of the sources join this frame, and need no turn of their own.
    this.#pending = inProgress;
    try {
      this.#askSources();
      this.#pending = after(this.#commit(), () => this.#repair())
        ?.catch((error: unknown) => this.fail(error))
        .then(() => {
          this.#pending = undefined;
          this.#requestStore();
        });
    } catch (error) {
      this.#pending = undefined;
      this.fail(error);
    }
    this.#requestStore();
  }

  #repair(): Pending {
    const next = this.#repairs.shift();
    return next?.repair().finally(next.resolve);
  }

  #commit(): Pending {
    if (this.#queue.empty) return undefined;
    return this.#fits(this.#active()) ? this.#commitQueue() : this.#commitInNextSegment();
  }

  async #commitInNextSegment(): Promise<void> {
    const hasBegun = await this.#beginNext();
    if (!hasBegun) this.#refuse();
    if (!this.#queue.empty) await this.#commitQueue();
    if (this.#refusal !== undefined) this.#failRefused(this.#refusal);
    if (hasBegun && this.#state === "open") this.#segmentListeners.notify();
  }

  #commitQueue(): Pending {
    invariant(this.#inFlight.length === 0, "W3: a frame is begun while another is unsynced");
    const active = this.#active();
    const position = active.endPosition;
    const { frame, writes } = this.#queue.take(this.#writing);
    this.#writing = frame;
    this.#inFlight = writes;
    // A write without any effect still waits for its turn.
    return after(frame.empty ? undefined : this.#write(frame, frameKind.entries, active), () => {
      this.#publish(active, position);
      frame.reset();
    });
  }

  #write(frame: FrameBuilder, kind: number, segment: Segment): Pending {
    const { bytes, checksum } = frame.close(kind, this.durableFrames + 1, this.#frameChecksum, segment);
    const write = this.#options.failpoint === "acknowledge-before-sync" ? writeWithoutSync : writeAllAndSync;
    return after(write(this.#file, segment.path, bytes, segment.endPosition), () => {
      segment.endPosition += bytes.length;
      this.durableFrames++;
      this.#frameChecksum = checksum;
      this.#syncedEnd?.advance(this.durableFrames, checksum);
    });
  }

  /** Updates the tables after the frame at `position` has become durable, and completes its writes in order. */
  #publish(segment: Segment, position: number): void {
    let freed = false;
    // One write at a time, so that a caller that asks for the tail during a delivery gets the position right after that
    // record. If a reader throws, the rest stays in #inFlight, and fails.
    for (;;) {
      const write = this.#inFlight[this.#published];
      if (write === undefined) break;
      this.#published++;
      this.#apply(write, segment, position);
      this.#queue.settled(write);
      freed ||= mayFree(write);
      write.done(undefined);
    }
    this.#inFlight = [];
    this.#published = 0;
    if (freed) this.#unlinking = this.#unlinking.then(() => this.#unlinkUnneeded());
  }

  #apply(write: QueuedWrite, segment: Segment, position: number): void {
    const { group, first, records } = write;
    const tables = this.#tables;
    if (write.removes) tables.remove(group);
    if (write.hardState !== undefined) tables.saveHardState(group, write.hardState);
    if (write.restartAt !== undefined) tables.restart(group, write.restartAt);
    if (write.firstNeeded !== undefined) tables.trim(group, write.firstNeeded);
    if (write.truncateFrom !== undefined) tables.truncate(group, write.truncateFrom);
    if (records.length > 0) tables.append(group, first, first + records.length - 1, segment, position);
  }

  /** Resolves to false if the disk has no room for another segment. */
  async #beginNext(): Promise<boolean> {
    const next = await this.#preparer.take();
    if (next === undefined) return false;
    await this.#begin(next);
    this.#preparer.begin();
    return true;
  }

  /** Makes a prepared segment the active one. Its head holds everything that a later start must know. */
  async #begin(next: PreparedSegment): Promise<void> {
    const head = this.#writing;
    invariant(head.empty, "W3: a new segment while a frame is being written");
    addGroups(head, this.#tables.groups);
    const segment: Segment = {
      number: next.number,
      path: next.path,
      sizeBytes: next.sizeBytes,
      salt: this.#options.random.uint32(),
      index: new SegmentIndex(),
      endPosition: 0,
    };
    if (this.#file !== next.file) await this.#file.close();
    this.#file = next.file;
    await this.#write(head, frameKind.head, segment);
    head.reset();
    this.#tables.segments.push(segment);
  }

  #active(): Segment {
    const active = this.#tables.segments.at(-1);
    invariant(active !== undefined, "an open log has an active segment");
    return active;
  }

  #fits(active: Segment): boolean {
    const reserve = this.#queue.hasRecords ? reserveBytes(active.sizeBytes) : 0;
    return this.#queue.sizeBytes <= active.sizeBytes - active.endPosition - reserve;
  }

  /**
   * Refuses queued writes because the disk is full. Nothing of the next frame was written, so the error is definite.
   * Writes without records are kept if they fit into the reserve, because trims free space.
   */
  #refuse(): void {
    const refusal = new Refusal();
    const all = this.#queue.writes;
    this.#queue.refuse(refusal, (write) => write.records.length > 0);
    if (!this.#fits(this.#active())) {
      this.#queue.refuse(refusal, () => true);
      refusal.writes = [...all];
    }
    this.#refusal = refusal;
  }

  /**
   * Fails the refused writes once the kept ones are durable. Writes queued since then that depend on the refused ones
   * are refused too.
   */
  #failRefused(refusal: Refusal): void {
    this.#queue.refuse(refusal, () => false);
    this.#queue.forget(refusal);
    const error = diskFull(this.#options.directory);
    while (this.#refusal === refusal) {
      const write = refusal.writes.shift();
      if (write === undefined) this.#refusal = undefined;
      else write.done(error);
    }
  }

  async #unlinkUnneeded(): Promise<void> {
    try {
      await removeUnneeded(this.#options.disk, this.#options.directory, this.#tables, () =>
        this.#preparer.roomWasMade(),
      );
    } catch (error) {
      this.fail(error);
    }
  }
}

async function writeWithoutSync(file: DiskFile, _path: string, bytes: Uint8Array, position: number): Promise<void> {
  for (let at = 0; at < bytes.length;) at += await file.write(bytes.subarray(at), position + at);
}

/**
 * Removes the segments in which no group needs anything, oldest first. Never removes the last one, which is being
 * written.
 */
async function removeUnneeded(disk: Disk, directory: string, tables: LogTables, onRemoved: () => void): Promise<void> {
  for (;;) {
    const { segments } = tables;
    const oldest = segments[0];
    if (oldest === undefined || segments.length === 1) return;
    if (tables.neededBy(oldest).length > 0) return;
    segments.shift();
    await disk.remove(segmentPath(directory, oldest.number));
    // Sync after each removal: if two names were removed and only the later removal reached the disk, a gap would
    // remain.
    await disk.syncDirectory(directory);
    onRemoved();
  }
}

/**
 * Opens the segment that new frames are appended to, and makes its whole content durable before anything relies on it.
 *
 * A start reads through the page cache, which may return bytes that are not on the disk: those of a process that was
 * killed before its sync returned, and those whose sync failed. After a failed sync the kernel marks the pages as clean
 * (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020), so another sync writes nothing and
 * succeeds, and the next power failure loses the bytes. Only writing the bytes again ensures that they reach the disk.
 *
 * This concerns every byte written since the last successful sync. At most one frame is unsynced at any time, so these
 * are the last frame, or the sectors of a torn frame that an earlier start wiped. Nothing before the last frame needs
 * to be written again.
 */
async function openActive(disk: Disk, segment: Segment, recovered: Recovered): Promise<DiskFile> {
  const file = await disk.open(segment.path, { create: "no" });
  if (recovered.tornBytes > 0) await wipeTorn(file, segment, recovered);
  else await writeAgain(file, segment, recovered.unprovenFrame);
  return file;
}

/**
 * Rewrites the last frame, unless it is known to have been synced, and the sector after it, which {@link wipeTorn}
 * wipes last.
 */
async function writeAgain(file: DiskFile, segment: Segment, frame: Uint8Array = new Uint8Array()): Promise<void> {
  const { path, endPosition, sizeBytes } = segment;
  const bytes = new Uint8Array(frame.length + (endPosition < sizeBytes ? sectorBytes : 0));
  bytes.set(frame);
  if (bytes.length > 0) await writeAllAndSync(file, path, bytes, endPosition - frame.length);
}

/**
 * Zeroes the sectors of a torn frame: otherwise they could mix with those of the next frame, if that is torn too. The
 * first sector is wiped last: until all others are zero on disk, it holds a header that marks the torn frame. So if
 * the power or a sync fails here, the next start finds a torn frame again, or only has to wipe one sector again.
 */
async function wipeTorn(file: DiskFile, segment: Segment, recovered: Recovered): Promise<void> {
  const { path, endPosition, sizeBytes, salt } = segment;
  const { tornBytes } = recovered;
  if (tornBytes > sectorBytes) {
    const bytes = new Uint8Array(tornBytes);
    writeFrameHeader(bytes, new DataView(bytes.buffer), 0, {
      kind: frameKind.torn,
      lengthBytes: tornBytes,
      number: recovered.lastFrameNumber + 1,
      previousChecksum: recovered.lastFrameChecksum,
      salt,
      mask: 0,
      bodyChecksum: 0,
      segmentBytes: sizeBytes,
    });
    await writeAllAndSync(file, path, bytes, endPosition);
  }
  await writeAllAndSync(file, path, new Uint8Array(sectorBytes), endPosition);
}
