/**
 * Archives the logs of a node's shards, a few seconds after they are written (decisions 0045, 0071).
 *
 * The leader of a shard stores its new records. But a leader may have begun with a snapshot, and then it lacks the records before. So every replica
 * keeps its log until it has read in the archive that the records are there, and stores what stays missing. Pieces may overlap.
 */
import { isLogBeginning, type NodeShards } from "@quipu/cluster";
import { type Clock, lsn, QuipuError } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ArchiveFailpoint } from "@quipu/shard";
import { readRecordId } from "@quipu/state";
import { ChunkBuilder } from "../format/content.ts";
import { type ArchivedPiece, firstMissing, mergeRanges } from "./archived-ranges.ts";
import { type LogPiece, readSome } from "./log-reader.ts";

/**
 * The archive has all records of the shard that were written before `untilMs`, by the clock of the node. The last one is at `position`.
 */
export interface ArchiveReach {
  readonly shard: number;
  readonly position: number;
  readonly untilMs: number;
  /** True if the log time of the shard has passed `untilMs`. Then it does not matter if clocks differ. */
  readonly isPassed?: boolean | undefined;
  /** What no replica needs to keep any more, as far as the node knows: it is archived, or has been reported as a gap. */
  readonly ranges?: readonly ArchivedPiece[] | undefined;
  /** The last record that the node has stored. The sink adds it. */
  readonly last?: RecordTag | undefined;
}

/** Tells a record from any other one that a copy of the same log may have at its position. */
export interface RecordTag {
  readonly position: number;
  readonly tag: string;
}

function tagOf(position: number, record: Uint8Array): RecordTag {
  const id = readRecordId(record);
  return { position, tag: [id?.node, id?.incarnation, id?.number, id?.stampMs].join() };
}

/** Rejects if the place cannot be reached; it is tried again. */
export interface ArchiveSink {
  /** `last`: of the last record in the chunks, for {@link ArchiveReach.last}. */
  write(shard: number, piece: ArchivedPiece, chunks: readonly Uint8Array[], last?: RecordTag): Promise<void>;
  /** What the node has said of other shards before stays true. */
  reaches(reaches: readonly ArchiveReach[]): Promise<void>;
}

/** The archive to which all nodes of a cluster write. */
export interface SharedArchive extends ArchiveSink {
  /** What each node has said last of each shard. */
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
  readonly times?: ArchiveTimes;
  /** Gets every error, also unexpected ones: an archive that fails must not end a server that counts. */
  readonly onFailure: (error: unknown) => void;
  /** No replica has records that the archive lacks: only a new backup goes beyond this. */
  readonly onGap: (shard: number) => void;
  /** The archive begins in the middle of a log: only a backup from now on leads to what it has. */
  readonly onLateBeginning?: (shard: number) => void;
  /** Tests only. */
  readonly failpoint?: ArchiveFailpoint | undefined;
}

export interface ArchiveTimes {
  /** Between two rounds: what can be lost with the whole cluster, and how often a store is asked. */
  readonly intervalMs: number;
  /** How long a leader waits for other replicas to store records that it lacks. They need two looks. */
  readonly gapMs: number;
  /** How long a move waits for the archive. After that, a cluster that can repair itself matters more. */
  readonly handOverMs: number;
}

const defaultTimes: ArchiveTimes = { intervalMs: 5_000, gapMs: 120_000, handOverMs: 300_000 };
/** Followers look at the archive in one of so many rounds: it takes a request for each node. */
const roundsPerLook = 6;
/** The last changes are archived in milliseconds, unless the place does not answer. Supervisors kill a server that stops for too long. */
const closeMsMax = 5_000;
/** A leader that has its quorum needs one round trip. */
const confirmMsMax = 1_000;
/** A log that is closed, or does not know yet what is committed, delivers nothing. */
const readMsMax = 5_000;
/** A move asks twice a second whether a replica may go. After a longer pause, it is another move. */
const askedAgainMsMax = 2_000;
/**
 * After a restart, the time of a log goes on from its last record (decision 0025), and a restore cannot go beyond the time of any shard. So an idle
 * log gets an empty record this often.
 */
const idleMsMax = 20_000;
/** Records in memory at a time. */
const pieceBytesMax = 8 * 1024 * 1024;

/** How far this node is with one shard. It stays if the replica goes, because it may come back. */
interface Progress {
  /** As in {@link ArchiveReach}; merged. */
  ranges: readonly ArchivedPiece[];
  /** The log is kept above this position. */
  kept: { readonly position: number; readonly release: () => void };
  /** Of the records up to here, the archive has all that this replica has. */
  offeredUpTo: number;
  /** What the replica had applied at its last look as a follower. */
  appliedAtLook: number;
  /** This node led the shard in its last round. */
  hasLed: boolean;
  /** The log is the one that the archive has, and not an older copy that has gone on in another way. */
  isSameLog?: boolean;
  /** Everything that was acknowledged before this time is applied here. */
  confirmedMs?: number;
  /** Records up to `upTo` are missing, and the leader waits for other replicas to store them. */
  awaited?: { readonly upTo: number; sinceMs: number } | undefined;
  /** The replica is to go as soon as its log is archived up to `upTo`. Undefined there: its state is not loaded yet. */
  leaving?: { upTo: number | undefined; readonly sinceMs: number; askedMs: number } | undefined;
}

interface Round {
  /** `look`: followers look at the archive too. `last`: they store all that is missing there. */
  readonly kind: "plain" | "look" | "last";
  /** What all nodes have said; read once, if it is needed. */
  said?: readonly ArchiveReach[];
  /** By shard: the new {@link Progress.offeredUpTo}, once the round is stored. */
  readonly offered: Map<number, number>;
  /** The archive will have everything that was acknowledged before the round, of the shards that this node leads. */
  isComplete: boolean;
}

export class LogArchiver {
  readonly #options: LogArchiverOptions;
  readonly #times: ArchiveTimes;
  readonly #progress = new Map<number, Progress>();
  /** By shard: what the other nodes cannot read yet. */
  readonly #unsaid = new Map<number, ArchiveReach>();
  #cancelTimer: (() => void) | undefined;
  #running: Promise<void> = Promise.resolve();
  #ticks = 0;
  #isClosed = false;
  #isGivenUp = false;
  /** Everything that was acknowledged here before is archived. */
  #archivedMs: number;
  /** Since then, every round has failed. */
  #failingSinceMs: number | undefined;
  gaps = 0;

  constructor(options: LogArchiverOptions) {
    this.#options = options;
    this.#times = options.times ?? defaultTimes;
    this.#archivedMs = options.clock.monotonicMs();
    options.shards.archiveWith(this);
    for (const [shard] of options.shards.entries()) this.#progressOf(shard);
    this.#tickLater();
  }

  /** How much would be lost with the cluster now. */
  get lagMs(): number {
    return this.#options.clock.monotonicMs() - this.#archivedMs;
  }

  /** Whether a sealed segment that ends at `upTo` may be deleted on all nodes. */
  mayDrop(shard: number, upTo: number): boolean {
    if (this.#options.failpoint === "segment-dropped-before-archived") return true;
    return upTo <= this.#progressOf(shard).kept.position || this.#isOverdue(this.#failingSinceMs);
  }

  /** Whether the replica may go, because the archive has what it had applied at the first call. If not, that is stored now: ask again. */
  mayLeave(shard: number): boolean {
    const { clock, shards, failpoint } = this.#options;
    if (failpoint === "only-leaders-archive" || shards.find(shard) === undefined) return true;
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

  /** Archives what was written until now. Resolves also if the place cannot be reached. */
  archiveNow(): Promise<void> {
    return this.#enqueue("plain");
  }

  /** Archives what was written last. If the place cannot be reached, the log stays, and the next start does it. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#cancelTimer?.();
    const finish = async (): Promise<void> => {
      await this.#running;
      await this.#archive("plain");
      // The node may never come back.
      if (this.#failingSinceMs === undefined) await this.#archive("last");
    };
    await this.#within(closeMsMax, finish());
    this.#isGivenUp = true;
    // If the node goes on without an archive, its moves must not wait for ever.
    this.#failingSinceMs ??= this.#options.clock.monotonicMs();
  }

  #enqueue(kind: Round["kind"]): Promise<void> {
    this.#running = this.#running.then(() => (this.#isClosed ? undefined : this.#archive(kind)));
    return this.#running;
  }

  #tickLater(): void {
    this.#cancelTimer = this.#options.clock.setTimer(this.#times.intervalMs, () => {
      void this.#enqueue(this.#ticks++ % roundsPerLook === 0 ? "look" : "plain").then(() => {
        if (!this.#isClosed) this.#tickLater();
      });
    });
  }

  /** Resolves after `ms` at the latest. */
  async #within(ms: number, action: Promise<unknown>): Promise<void> {
    let cancel = (): void => undefined;
    await Promise.race([action, new Promise<void>((resolve) => (cancel = this.#options.clock.setTimer(ms, resolve)))]);
    cancel();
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
      // Only now: after a restart, this node knows no more than what it has said.
      for (const shard of this.#progress.keys()) this.#release(shard, round);
      if (round.isComplete) this.#archivedMs = beganMs;
      this.#failingSinceMs = undefined;
    } catch (error) {
      this.#failingSinceMs ??= beganMs;
      // Other replicas cannot store anything either.
      for (const { awaited } of this.#progress.values()) if (awaited) awaited.sinceMs = clock.monotonicMs();
      onFailure(error);
    }
  }

  /**
   * A node that was paused or cut off may believe that it leads, while another one has acknowledged changes. So it says that the archive is
   * complete up to now only if a quorum confirms that. Resolves to whether all shards have their confirmation.
   */
  async #confirmAll(): Promise<boolean> {
    const { shards, leads, catchUp } = this.#options;
    const led = [...shards.entries()].flatMap(([shard, { isServing, parts }]) => {
      const replica = leads(shard) && isServing ? parts.replica : undefined;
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
    await this.#within(confirmMsMax, Promise.allSettled(confirmed));
    return unconfirmed === 0;
  }

  #progressOf(shard: number): Progress {
    const known = this.#progress.get(shard);
    if (known !== undefined) return known;
    const kept = { position: 0, release: this.#options.shards.keepLog(shard, 0) };
    const progress = { ranges: [], kept, offeredUpTo: 0, appliedAtLook: 0, hasLed: false };
    this.#progress.set(shard, progress);
    return progress;
  }

  /** Undefined: the node has no replica of the shard, or has not loaded its state yet. */
  #appliedOf(shard: number): { readonly position: number; readonly timeMs: number } | undefined {
    const found = this.#options.shards.find(shard);
    if (found === undefined) return undefined;
    // The fate of its last record is not known yet, so it has nothing to give.
    if (found.failure !== undefined) return { position: 0, timeMs: 0 };
    if (found.status.phase === "loading") return undefined;
    return { position: found.machine.appliedLsn, timeMs: found.machine.logTimeMs };
  }

  async #archiveShard(shard: number, round: Round): Promise<void> {
    const { shards, leads, sink, failpoint } = this.#options;
    const progress = this.#progressOf(shard);
    const applied = this.#appliedOf(shard);
    if (applied === undefined) return;
    const { confirmedMs, hasLed, appliedAtLook } = progress;
    const isLeader = leads(shard) && shards.find(shard)?.isServing === true;
    const isLeaving = progress.offeredUpTo < (progress.leaving?.upTo ?? 0);
    const isDue = isLeader || hasLed || isLeaving || round.kind === "last";
    if (!isLeader) progress.awaited = undefined;
    if (!isDue && (round.kind !== "look" || applied.position <= progress.kept.position)) return;
    if (!isLeader || !hasLed || progress.awaited !== undefined) {
      round.said ??= await sink.readReaches();
      const said = round.said.filter((reach) => reach.shard === shard);
      const [last] = said.flatMap((reach) => reach.last ?? []).sort((left, right) => right.position - left.position);
      progress.isSameLog ||= last === undefined || (await this.#compare(shard, last, isLeader));
      if (isLeader && !progress.isSameLog) {
        round.isComplete = false;
        return;
      }
      // A follower that is behind keeps the record with which it compares later.
      const endMax = progress.isSameLog ? Infinity : applied.position;
      const ranges = said
        .flatMap((reach) => reach.ranges ?? [])
        .flatMap(({ after, end }) => (after > endMax ? [] : [{ after, end: Math.min(end, endMax) }]));
      progress.ranges = mergeRanges([...progress.ranges, ...ranges]);
    }
    const missing = firstMissing(progress.ranges, 0);
    progress.appliedAtLook = applied.position;
    // The leader stores the newest records, unless it has not done so since the last look.
    if (!isDue && missing.end === Infinity && missing.after >= appliedAtLook) return;
    if (!isLeader && failpoint === "only-leaders-archive") return;
    const rangesBefore = progress.ranges;
    const isRead = await this.#storeMissing(shard, applied.position, isLeader);
    if (isLeader) this.#awaitOthers(shard, round);
    if (!isRead) {
      if (isLeader) round.isComplete = false;
      return;
    }
    progress.hasLed = isLeader;
    round.offered.set(shard, applied.position);
    const { ranges } = progress;
    // Otherwise what was said of the shard before may be later.
    if (ranges === rangesBefore && !(isLeader && confirmedMs !== undefined)) return;
    const untilMs = Math.max(confirmedMs ?? 0, applied.timeMs);
    this.#unsaid.set(shard, { shard, position: applied.position, untilMs, ranges });
  }

  /**
   * If the disks of all nodes were set back, or the service that stores the log, the log goes on with other records than the archive has. A restore
   * would then mix the two. Rejects in that case, and resolves to false if this replica cannot know yet.
   */
  async #compare(shard: number, { position, tag }: RecordTag, isLeader: boolean): Promise<boolean> {
    const { logOf, catchUp, clock } = this.#options;
    const isApplied = (): boolean => position <= (this.#appliedOf(shard)?.position ?? 0);
    if (!isApplied()) {
      let isConfirmed = false;
      const confirm = (): void => void (isConfirmed = true);
      if (isLeader) await this.#within(confirmMsMax, Promise.allSettled([catchUp(shard).then(confirm)]));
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

  /** Stores the records up to `upTo` that the log has and the archive lacks. Resolves to false if the log does not deliver them. */
  async #storeMissing(shard: number, upTo: number, isLeader: boolean): Promise<boolean> {
    const { shards, logOf, sink, clock } = this.#options;
    const progress = this.#progressOf(shard);
    const note = (range: ArchivedPiece): void => void (progress.ranges = mergeRanges([...progress.ranges, range]));
    for (let missing = firstMissing(progress.ranges, 0); missing.after < upTo;) {
      const { after } = missing;
      const end = Math.min(missing.end, upTo);
      const read = await readSome(logOf(shard), after + 1, lsn(end), pieceBytesMax, { clock, msMax: readMsMax });
      if (read === undefined) return false;
      let last: number | undefined = read.trimmedUpTo;
      if (last === undefined) {
        const piece = chunksOf(read.deliveries, end, (at, record) => shards.markVoided(shard, at, record));
        last = piece.last;
        await sink.write(shard, { after, end: last }, piece.chunks, piece.tag);
        if (this.#isGivenUp) throw new QuipuError("SHUTTING_DOWN", "the server is stopping");
        note({ after, end: last });
      } else if (after === 0 && isLogBeginning(last)) note({ after, end: last });
      // An empty range shows the other replicas what the leader lacks, also if no record follows.
      else if (isLeader && last <= end) note({ after: last, end: last });
      missing = firstMissing(progress.ranges, last);
    }
    return true;
  }

  /** If the leader lacks records that are not archived, it waits for the other replicas. What none of them stores in time is a gap. */
  #awaitOthers(shard: number, round: Round): void {
    const { shards, clock, onGap, onLateBeginning } = this.#options;
    const progress = this.#progressOf(shard);
    const missing = firstMissing(progress.ranges, 0);
    if (missing.after >= (progress.awaited?.upTo ?? 0) || missing.end === Infinity) progress.awaited = undefined;
    if (missing.end === Infinity) return;
    if (progress.awaited === undefined && missing.after === 0) onLateBeginning?.(shard);
    progress.awaited ??= { upTo: progress.ranges.at(-1)?.after ?? 0, sinceMs: clock.monotonicMs() };
    const { upTo, sinceMs } = progress.awaited;
    // Nothing is lost before the beginning of the archive.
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
    progress.kept = { position, release: this.#options.shards.keepLog(shard, position) };
  }
}

function setBack(shard: number, position: number): QuipuError {
  return new QuipuError(
    "INVALID_CONFIGURATION",
    `the data of this cluster was set back to an older copy: the archive has changes of shard ${shard}, up to position ${position}, that the cluster lacks. ` +
      "Nothing is archived, because a restore would mix the two. To get these changes back, use quipu restore. " +
      "To go on without them, restart a node with another place in --archive, and --change-settings archive",
  );
}

/** The records up to `end`. `last`: up to where none is missing. */
function chunksOf(
  deliveries: LogPiece["deliveries"],
  end: number,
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
      chunk.record(lsn(last), markVoided(last, record));
      if (chunk.isFull) chunks.push(chunk.take());
    }
  }
  if (!chunk.isEmpty) chunks.push(chunk.take());
  return { last, tag: stored && tagOf(...stored), chunks };
}
