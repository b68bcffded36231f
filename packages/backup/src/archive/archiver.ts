/**
 * Archives the logs of a node's shards, a few seconds after they are written (docs/design/backup.md#backups,
 * docs/design/backup.md#log-retention).
 *
 * The leader of a shard stores its new records. But a leader that started from a snapshot lacks the earlier records. So
 * every replica keeps its log until it sees the records in the archive, and stores those that stay missing. Pieces may
 * overlap.
 */
import { isLogBeginning, type NodeShards } from "@quipu/cluster";
import { type Clock, type Frozen, invalidConfiguration, lsn, QuipuError, withTimeout } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import { type ClusterFailpoint, Controller, type ControllerMonitor } from "@quipu/shard";
import { type EndHash, readRecordId } from "@quipu/state";
import { z } from "zod";
import { ChunkBuilder } from "../format/backup.ts";
import { type LogPiece, prepareEndHash, readSome } from "./log-reader.ts";

const count = z.number().int().min(0);

export type MergedShard = Frozen<z.infer<typeof mergedShard>>;
const mergedShard = z.object({
  shard: count,
  /** The epoch that it has once it is frozen. */
  epoch: count,
  /** A log time by which its target has taken over. */
  atMs: count,
});

/** Distinguishes a record from any other record that a copy of the same log may have at the same position. */
export type RecordTag = Frozen<z.infer<typeof recordTag>>;
const recordTag = z.object({ position: count, tag: z.string() });

/**
 * A node's report of how far a shard is archived: the archive has all records that were written before `untilMs`, by
 * the node's clock. The last one is at `position`.
 */
export type ArchiveReach = Frozen<z.infer<typeof reachSchema>>;
export const reachSchema = z.object({
  shard: count,
  position: count,
  untilMs: count,
  /** True if the log time of the shard has passed `untilMs`. Then it does not matter if clocks differ. */
  isPassed: z.boolean().optional(),
  /**
   * The ranges that no replica needs to keep any more, as far as the node knows: they are archived, or were reported as
   * a gap.
   */
  ranges: z.array(z.object({ after: count, end: count })).optional(),
  /** The last record that the node has stored. The sink adds it. */
  last: recordTag.optional(),
  /** The epoch of the shard at `position`. */
  epoch: count.optional(),
  /** Shards that merges have ended. The sink keeps the first report of each, which has the earliest time. */
  merged: z.array(mergedShard).optional(),
});

export function tagOf(position: number, record: Uint8Array): RecordTag {
  const id = readRecordId(record);
  return { position, tag: [id?.node, id?.incarnation, id?.number, id?.stampMs].join() };
}

/** The write side of an archive. Its methods reject if the archive cannot be reached; the caller retries. */
export interface ArchiveSink {
  /**
   * Stores a range of a shard's log. `last` is the tag of the last record in the chunks, for {@link ArchiveReach.last}.
   */
  write(shard: number, piece: ArchivedPiece, chunks: readonly Uint8Array[], last?: RecordTag): Promise<void>;
  /** Stores the node's reports for these shards. Its earlier reports for other shards stay valid. */
  reaches(reaches: readonly ArchiveReach[]): Promise<void>;
}

/** The archive to which all nodes of a cluster write. */
export interface SharedArchive extends ArchiveSink {
  /** Returns the latest report of each node for each shard. */
  readReaches(): Promise<readonly ArchiveReach[]>;
}

export interface LogArchiverOptions {
  readonly shards: NodeShards;
  readonly logOf: (shard: number) => VirtualLog;
  readonly leads: (shard: number) => boolean;
  /** Resolves when this node has applied everything that was acknowledged before the call, as a quorum confirms. */
  readonly catchUp: (shard: number) => Promise<unknown>;
  readonly sink: SharedArchive;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly times?: ArchiveTimes | undefined;
  /** Gets the failures of rounds. */
  readonly monitor?: ControllerMonitor | undefined;
  /** Receives every error, also unexpected ones: a failing archive must not stop a server that is serving clients. */
  readonly onFailure: (error: unknown) => void;
  /**
   * Called if records are missing from the archive and no replica has them. Restoring a later moment needs a new
   * backup.
   */
  readonly onGap: (shard: number) => void;
  /**
   * Called if the archive begins in the middle of a log. Its records are usable only with a backup made from this
   * moment on.
   */
  readonly onLateBeginning?: (shard: number) => void;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

export interface ArchiveTimes {
  /**
   * The pause between two rounds. It sets how much is lost if the whole cluster is lost, and how often the store gets
   * requests.
   */
  readonly intervalMs: number;
  /**
   * The time for which a leader waits for other replicas to store records that it lacks. They must check the archive
   * twice in it.
   */
  readonly gapMs: number;
  /**
   * The longest time that a move waits for the archive. After that, it matters more that the cluster can repair itself.
   */
  readonly handOverMs: number;
}

export const defaultTimes: ArchiveTimes = { intervalMs: 5_000, gapMs: 120_000, handOverMs: 300_000 };
/** Followers check the archive only once in this many rounds, because a check costs one request for each node. */
const roundsPerCheck = 6;
/**
 * The timeout of the final archiving at shutdown. It normally takes milliseconds, and supervisors kill a server that
 * stops too slowly.
 */
const closeMsMax = 5_000;
/** The timeout for a quorum to confirm a leader. A leader that has its quorum needs one round trip. */
const confirmMsMax = 1_000;
/** The timeout for reading the log. A log that is closed, or does not know yet what is committed, delivers nothing. */
const readMsMax = 5_000;
/**
 * A move asks twice a second whether a replica may be removed. A call after a longer pause than this belongs to another
 * move.
 */
const askedAgainMsMax = 2_000;
/**
 * An idle log gets an empty record this often. After a restart, log time continues from the last record
 * (docs/design/state-machine.md#clocks), and a restore cannot go beyond the log time of any shard.
 */
const idleMsMax = 20_000;
/** The maximum size of the records that are in memory at a time. */
const pieceBytesMax = 8 * 1024 * 1024;

/** This node's progress in archiving one shard. It outlives the replica, because the replica may come back. */
interface Progress {
  /** The merged ranges that need not be kept: see {@link ArchiveReach.ranges}. */
  ranges: readonly ArchivedPiece[];
  /** The log is kept above this position. */
  kept: { readonly position: number; readonly release: () => void };
  /** Up to this position, the archive has every record that this replica has. */
  offeredUpTo: number;
  /** The position that the replica had applied when it last checked the archive. */
  appliedAtCheck: number;
  /** True if this node led the shard in its last round. */
  hasLed: boolean;
  /** True once the log is known to match the archive, and not to be an older copy that has diverged. */
  isSameLog?: boolean;
  /** Everything that was acknowledged before this time is applied here. */
  confirmedMs?: number;
  /** Set while records up to `upTo` are missing and the leader waits for other replicas to store them. */
  awaited?: { readonly upTo: number; sinceMs: number } | undefined;
  /**
   * Set while the replica waits to be removed, until its log is archived up to `upTo`. `upTo` is undefined until its
   * state is loaded.
   */
  leaving?: { upTo: number | undefined; readonly sinceMs: number; askedMs: number } | undefined;
}

interface Round {
  /** In a `check` round, followers also check the archive. In the `last` round, they store everything that it lacks. */
  readonly kind: "plain" | "check" | "last";
  /** The reports of all nodes. They are read at most once in a round, when needed. */
  reaches?: readonly ArchiveReach[];
  /** By shard: the new {@link Progress.offeredUpTo}, once the round is stored. */
  readonly offered: Map<number, number>;
  /**
   * True if, for the shards that this node leads, the archive will have everything that was acknowledged before the
   * round.
   */
  isComplete: boolean;
}

/** Copies the logs of a node's shards to the archive, and keeps them from being trimmed until they are there. */
export class LogArchiver {
  readonly #options: LogArchiverOptions;
  readonly #times: ArchiveTimes;
  readonly #progress = new Map<number, Progress>();
  /** The reports that are not yet stored in the archive, by shard. */
  readonly #unsaid = new Map<number, ArchiveReach>();
  readonly #controller: Controller;
  #running: Promise<void> = Promise.resolve();
  #ticks = 0;
  #isGivenUp = false;
  /** Everything that this node acknowledged before this time is archived. */
  #archivedMs: number;
  /** The time since which every round has failed. Undefined if the last round succeeded. */
  #failingSinceMs: number | undefined;
  /** The time at which a piece was last stored. Those of failing rounds don't count, because they free nothing. */
  progressMs: number | undefined;
  gaps = 0;

  constructor(options: LogArchiverOptions) {
    this.#options = options;
    this.#times = options.times ?? defaultTimes;
    this.#archivedMs = options.clock.monotonicMs();
    options.shards.archiveWith(this);
    for (const [shard] of options.shards.entries()) this.#progressOf(shard);
    const reconcile = (): Promise<void> => this.#enqueue(this.#ticks++ % roundsPerCheck === 0 ? "check" : "plain");
    const { clock, monitor } = options;
    const { intervalMs } = this.#times;
    this.#controller = new Controller({ clock, monitor }, { name: "archive", intervalMs, reconcile });
  }

  /** The age of the oldest change that may not be archived yet, and would be lost with the cluster. */
  get lagMs(): number {
    return this.#options.clock.monotonicMs() - this.#archivedMs;
  }

  /** True if a sealed segment that ends at `upTo` may be deleted on all nodes. */
  mayDrop(shard: number, upTo: number): boolean {
    if (this.#options.failpoint === "segment-dropped-before-archived") return true;
    return upTo <= this.#progressOf(shard).kept.position || this.#isOverdue(this.#failingSinceMs);
  }

  /**
   * True if the replica may be removed, because the archive has what it had applied at the first call. Otherwise this
   * starts archiving, and the caller asks again later.
   */
  requestLeave(shard: number): boolean {
    const { clock, shards } = this.#options;
    if (shards.find(shard) === undefined) return true;
    const progress = this.#progressOf(shard);
    const nowMs = clock.monotonicMs();
    const before = nowMs - (progress.leaving?.askedMs ?? -Infinity) <= askedAgainMsMax ? progress.leaving : undefined;
    const leaving = before ?? { upTo: undefined, sinceMs: nowMs, askedMs: nowMs };
    leaving.upTo ??= this.#appliedOf(shard)?.position;
    leaving.askedMs = nowMs;
    const isArchived = progress.offeredUpTo >= (leaving.upTo ?? Infinity);
    const mayLeave = isArchived || this.#isOverdue(leaving.sinceMs) || this.#isOverdue(this.#failingSinceMs);
    progress.leaving = mayLeave ? undefined : leaving;
    if (!mayLeave && before === undefined) void this.archiveNow();
    return mayLeave;
  }

  #isOverdue(sinceMs: number | undefined): boolean {
    return sinceMs !== undefined && this.#options.clock.monotonicMs() - sinceMs >= this.#times.handOverMs;
  }

  /** Archives everything written so far. Resolves even if the archive cannot be reached. */
  archiveNow(): Promise<void> {
    return this.#enqueue("plain");
  }

  /**
   * Archives the last records and stops. If the archive cannot be reached, the log is kept and archived after the next
   * start.
   */
  async close(): Promise<void> {
    // `finish` waits for a round in progress, with a timeout.
    void this.#controller.close();
    const finish = async (): Promise<void> => {
      await this.#running;
      await this.#archive("plain");
      // This node may never come back, so it also stores what the archive lacks of the shards that it does not lead.
      if (this.#failingSinceMs === undefined) await this.#archive("last");
    };
    await withTimeout(this.#options.clock, closeMsMax, finish());
    this.#isGivenUp = true;
    // If the node keeps running without an archive, its moves must not wait forever.
    this.#failingSinceMs ??= this.#options.clock.monotonicMs();
  }

  #enqueue(kind: Round["kind"]): Promise<void> {
    this.#running = this.#running.then(() => (this.#controller.isClosed ? undefined : this.#archive(kind)));
    return this.#running;
  }

  async #archive(kind: Round["kind"]): Promise<void> {
    const { shards, clock, sink, onFailure } = this.#options;
    const beganMs = clock.monotonicMs();
    try {
      const round: Round = { kind, offered: new Map(), isComplete: await this.#confirmAll() };
      for (const [shard] of shards.entries()) {
        if (this.#isGivenUp) return;
        await this.#archiveShard(shard, round);
      }
      await sink.reaches([...this.#unsaid.values()]);
      this.#unsaid.clear();
      // Release the log only after the reports are stored: after a restart, they are all that this node knows.
      for (const shard of this.#progress.keys()) {
        if (shards.map.isForgotten(shard) && shards.find(shard) === undefined) this.#progress.delete(shard);
        else this.#release(shard, round);
      }
      if (round.isComplete) this.#archivedMs = beganMs;
      this.#failingSinceMs = undefined;
    } catch (error) {
      this.#failingSinceMs ??= beganMs;
      // Other replicas cannot store anything either, so the wait for them starts again.
      for (const { awaited } of this.#progress.values()) if (awaited) awaited.sinceMs = clock.monotonicMs();
      this.#controller.failed(error);
      onFailure(error);
    }
  }

  /**
   * Asks a quorum to confirm each shard that this node leads, and resolves to true if all are confirmed. A node that
   * was paused or cut off may believe that it leads while another node has acknowledged changes. So it must not report
   * the archive as up to date without a confirmation.
   */
  async #confirmAll(): Promise<boolean> {
    const { shards, catchUp } = this.#options;
    const led = [...shards.entries()].flatMap(([shard, { parts }]) => {
      const replica = this.#leads(shard) ? parts.replica : undefined;
      return replica === undefined ? [] : [{ shard, replica, nowMs: replica.stampNowMs() }];
    });
    for (const { replica, nowMs } of led) if (nowMs - replica.machine.logTimeMs > idleMsMax) replica.moveTime();
    let unconfirmed = led.length;
    const confirmed = led.map(async ({ shard, nowMs }) => {
      await catchUp(shard);
      const progress = this.#progressOf(shard);
      progress.confirmedMs = Math.max(nowMs, progress.confirmedMs ?? 0);
      unconfirmed -= 1;
    });
    await withTimeout(this.#options.clock, confirmMsMax, Promise.allSettled(confirmed));
    return unconfirmed === 0;
  }

  /** A merged shard needs no leader: it gets no more changes, and each replica stores what is missing before it leaves. */
  #leads(shard: number): boolean {
    const { shards, leads } = this.#options;
    return !shards.map.hasEnded(shard) && leads(shard) && shards.find(shard)?.isServing === true;
  }

  #progressOf(shard: number): Progress {
    const known = this.#progress.get(shard);
    if (known !== undefined) return known;
    const kept = { position: 0, release: this.#options.shards.keepLog(shard, 0, "archiver") };
    const progress = { ranges: [], kept, offeredUpTo: 0, appliedAtCheck: 0, hasLed: false };
    this.#progress.set(shard, progress);
    return progress;
  }

  /**
   * Returns how far the replica has applied its log. Undefined if the node has no replica of the shard, or has not
   * loaded its state yet.
   */
  #appliedOf(
    shard: number,
  ): { readonly position: number; readonly timeMs: number; readonly epoch: number } | undefined {
    const found = this.#options.shards.find(shard);
    if (found === undefined) return undefined;
    // A failed replica offers nothing, because the outcome of its last record is not known yet.
    if (found.failure !== undefined) return { position: 0, timeMs: 0, epoch: 0 };
    if (found.status.phase === "loading") return undefined;
    return { position: found.machine.appliedLsn, timeMs: found.machine.logTimeMs, epoch: found.machine.epoch };
  }

  async #archiveShard(shard: number, round: Round): Promise<void> {
    const { shards, sink } = this.#options;
    const progress = this.#progressOf(shard);
    if (this.#leads(shard)) await prepareEndHash(shards.find(shard));
    const applied = this.#appliedOf(shard);
    if (applied === undefined) return;
    const endHash = shards.find(shard)?.parts.replica?.endHash();
    const { confirmedMs, hasLed, appliedAtCheck } = progress;
    const isLeader = this.#leads(shard);
    const isLeaving = progress.offeredUpTo < (progress.leaving?.upTo ?? 0);
    const isDue = isLeader || hasLed || isLeaving || round.kind === "last";
    if (!isLeader) progress.awaited = undefined;
    if (!isDue && (round.kind !== "check" || applied.position <= progress.kept.position)) return;
    if (!isLeader || !hasLed || progress.awaited !== undefined) {
      round.reaches ??= await sink.readReaches();
      const reported = round.reaches.filter((reach) => reach.shard === shard);
      const [last] = reported
        .flatMap((reach) => reach.last ?? [])
        .sort((left, right) => right.position - left.position);
      progress.isSameLog ||= last === undefined || (await this.#compare(shard, last, isLeader));
      if (isLeader && !progress.isSameLog) {
        round.isComplete = false;
        return;
      }
      // A follower that is behind keeps the record that it will later compare with the archive.
      const endMax = progress.isSameLog ? Infinity : applied.position;
      const ranges = reported
        .flatMap((reach) => reach.ranges ?? [])
        .flatMap(({ after, end }) => (after > endMax ? [] : [{ after, end: Math.min(end, endMax) }]));
      progress.ranges = mergeRanges([...progress.ranges, ...ranges]);
    }
    const missing = firstMissing(progress.ranges, 0);
    progress.appliedAtCheck = applied.position;
    // A follower leaves the newest records to the leader, unless the leader has not stored them since the last check.
    if (!isDue && missing.end === Infinity && missing.after >= appliedAtCheck) return;
    const rangesBefore = progress.ranges;
    const isRead = await this.#storeMissing(shard, applied.position, isLeader, endHash);
    if (isLeader) this.#awaitOthers(shard, round);
    if (!isRead) {
      if (isLeader) round.isComplete = false;
      return;
    }
    progress.hasLed = isLeader;
    round.offered.set(shard, applied.position);
    const { ranges } = progress;
    // With nothing new to report, keep the earlier report of the shard, which may reach further.
    if (ranges === rangesBefore && !(isLeader && confirmedMs !== undefined)) return;
    const untilMs = Math.max(confirmedMs ?? 0, applied.timeMs);
    const { position, epoch, timeMs } = applied;
    const merged = [...shards.map.merged, ...shards.map.merges]
      .filter(({ target, targetEpoch }) => target === shard && targetEpoch <= epoch)
      .map(({ source, sourceEpoch }) => ({ shard: source, epoch: sourceEpoch, atMs: timeMs }));
    this.#unsaid.set(shard, { shard, position, untilMs, ranges, epoch, merged });
  }

  /**
   * Checks that the log has the same record at `position` as the archive. If the disks of all nodes or the
   * datastore were rolled back, the log diverges from the archive, and a restore would mix the two. Rejects in that case,
   * and resolves to false if this replica cannot know yet.
   */
  async #compare(shard: number, { position, tag }: RecordTag, isLeader: boolean): Promise<boolean> {
    const { logOf, catchUp, clock } = this.#options;
    const isApplied = (): boolean => position <= (this.#appliedOf(shard)?.position ?? 0);
    if (!isApplied()) {
      let isConfirmed = false;
      const confirm = (): void => void (isConfirmed = true);
      if (isLeader)
        await withTimeout(this.#options.clock, confirmMsMax, Promise.allSettled([catchUp(shard).then(confirm)]));
      if (!isConfirmed) return false;
      if (!isApplied()) throw setBack(shard, position);
    }
    const read = await readSome(logOf(shard), position, lsn(position), 1, { clock, msMax: readMsMax });
    if (read === undefined) return false;
    const [delivery] = read.deliveries;
    // If the log is trimmed beyond the archive, there is a gap between the two, and a new backup follows.
    if (delivery === undefined) return true;
    if (tagOf(position, delivery.records[position - delivery.first] ?? new Uint8Array()).tag === tag) return true;
    throw setBack(shard, position);
  }

  /**
   * Stores the records up to `upTo` that the log has and the archive lacks. Resolves to false if the log does not
   * deliver them.
   */
  async #storeMissing(shard: number, upTo: number, isLeader: boolean, endHash: EndHash | undefined): Promise<boolean> {
    const { shards, logOf, sink, clock } = this.#options;
    const progress = this.#progressOf(shard);
    const note = (range: ArchivedPiece): void => void (progress.ranges = mergeRanges([...progress.ranges, range]));
    for (let missing = firstMissing(progress.ranges, 0); missing.after < upTo;) {
      const { after } = missing;
      const end = Math.min(missing.end, upTo);
      // A merged shard may have been deleted during this round.
      if (shards.find(shard) === undefined) return false;
      let read = await readSome(logOf(shard), after + 1, lsn(end), pieceBytesMax, { clock, msMax: readMsMax });
      if (read === undefined) return false;
      if (read.trimmedUpTo !== undefined) read = shards.readReplaced(shard, after + 1, read.trimmedUpTo, pieceBytesMax);
      let last: number | undefined = read.trimmedUpTo;
      if (last === undefined) {
        const piece = chunksOf(read.deliveries, end, endHash, (at, record) => shards.markVoided(shard, at, record));
        last = piece.last;
        await sink.write(shard, { after, end: last }, piece.chunks, piece.tag);
        if (this.#isGivenUp) throw new QuipuError("SHUTTING_DOWN", "the server is stopping");
        note({ after, end: last });
        if (this.#failingSinceMs === undefined) this.progressMs = clock.monotonicMs();
      } else if (after === 0 && isLogBeginning(last)) note({ after, end: last });
      // An empty range shows the other replicas what the leader lacks, also if no record follows.
      else if (isLeader && last <= end) note({ after: last, end: last });
      missing = firstMissing(progress.ranges, last);
    }
    return true;
  }

  /**
   * Waits for other replicas to store the records that both the leader and the archive lack. Reports a gap if none does
   * so in time.
   */
  #awaitOthers(shard: number, round: Round): void {
    const { shards, clock, onGap, onLateBeginning } = this.#options;
    const progress = this.#progressOf(shard);
    const missing = firstMissing(progress.ranges, 0);
    if (missing.after >= (progress.awaited?.upTo ?? 0) || missing.end === Infinity) progress.awaited = undefined;
    if (missing.end === Infinity) return;
    if (progress.awaited === undefined && missing.after === 0) onLateBeginning?.(shard);
    progress.awaited ??= { upTo: progress.ranges.at(-1)?.after ?? 0, sinceMs: clock.monotonicMs() };
    const { upTo, sinceMs } = progress.awaited;
    // Records before the beginning of the archive do not count as a gap.
    const isGap = missing.after > 0 || missing.end < upTo;
    if (isGap) round.isComplete = false;
    if (!shards.isAlone && clock.monotonicMs() - sinceMs < this.#times.gapMs) return;
    progress.ranges = mergeRanges([...progress.ranges, { after: 0, end: upTo }]);
    progress.awaited = undefined;
    if (!isGap) return;
    this.gaps += 1;
    onGap(shard);
  }

  /** Lets the log be trimmed as far as the archive has it without a gap. */
  #release(shard: number, { offered }: Round): void {
    const progress = this.#progressOf(shard);
    const position = firstMissing(progress.ranges, 0).after;
    progress.offeredUpTo = Math.max(progress.offeredUpTo, offered.get(shard) ?? 0, position);
    if (position <= progress.kept.position) return;
    progress.kept.release();
    progress.kept = { position, release: this.#options.shards.keepLog(shard, position, "archiver") };
  }
}

function setBack(shard: number, position: number): QuipuError {
  return invalidConfiguration(
    `this cluster's data was rolled back to an older copy: the archive has changes to shard ${shard}, up to position ${position}, that the cluster lacks. ` +
      "Archiving has stopped because a restore would mix the two histories. To get these changes back, use quipu restore. " +
      "To continue without them, restart a node with a different --archive location and --change-settings archive",
  );
}

/** Packs the records up to `end` into chunks. `last` is the position up to which no record is missing. */
function chunksOf(
  deliveries: LogPiece["deliveries"],
  end: number,
  endHash: EndHash | undefined,
  markVoided: (position: number, record: Uint8Array) => Uint8Array,
): { readonly last: number; readonly tag: RecordTag | undefined; readonly chunks: readonly Uint8Array[] } {
  const chunks: Uint8Array[] = [];
  const chunk = new ChunkBuilder();
  let last = 0;
  let stored: readonly [position: number, record: Uint8Array] | undefined;
  for (const { first, records } of deliveries) {
    for (const [index, record] of records.entries()) {
      last = Math.min(first + index, end);
      if (first + index > end) break;
      stored = [last, record];
      chunk.record(lsn(last), markVoided(last, record), endHash);
      if (chunk.isFull) chunks.push(chunk.take());
    }
  }
  if (!chunk.isEmpty) chunks.push(chunk.take());
  return { last, tag: stored && tagOf(...stored), chunks };
}

// Arithmetic on the ranges of a log that are in the archive.

/** A range of a log: the records above position `after`, up to and including `end`. */
export interface ArchivedPiece {
  readonly after: number;
  readonly end: number;
}

/** Returns the same positions as ascending ranges that neither touch nor overlap. */
export function mergeRanges(ranges: readonly ArchivedPiece[]): readonly ArchivedPiece[] {
  const merged: ArchivedPiece[] = [];
  for (const { after, end } of ranges.toSorted((left, right) => left.after - right.after)) {
    const last = merged.at(-1);
    if (last === undefined || last.end < after) merged.push({ after, end });
    else merged[merged.length - 1] = { after: last.after, end: Math.max(last.end, end) };
  }
  return merged;
}

/**
 * Returns the first range above `position` that the merged `ranges` do not cover. After the last range, its end is
 * Infinity.
 */
export function firstMissing(ranges: readonly ArchivedPiece[], position: number): ArchivedPiece {
  const after = ranges.find((range) => range.after <= position && position <= range.end)?.end ?? position;
  return { after, end: ranges.find((range) => range.after > after)?.after ?? Infinity };
}
