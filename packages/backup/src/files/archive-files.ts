/**
 * Reads and writes the archived logs of a cluster, which are stored beside its backups:
 *
 *     log/CLUSTER/shard-N/AFTER-END   a piece: the records above position AFTER, up to END. Pieces may overlap
 *     log/CLUSTER/reach/MEMBER        a reach file: up to when the shards that this member has archived are complete
 *     log/CLUSTER/trimmed             the shard map of the oldest backup, once that map has forgotten a shard
 */
import { fromStoredMap, isStoredMap } from "@quipu/cluster";
import { hasCode, QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import { firstEpoch } from "@quipu/routing";
import { readRecordId } from "@quipu/state";
import {
  type ArchivedPiece,
  type ArchiveReach,
  type MergedShard,
  reachSchema,
  type RecordTag,
  type SharedArchive,
} from "../archive/archiver.ts";
import { type BackupLocation, timeText } from "../common/context.ts";
import {
  type BackupDescription,
  type Chunks,
  lastPositionOf,
  logName,
  logPieces,
  recordsOf,
  type StoredBackup,
} from "../format/backup.ts";
import { chunksOfPart, damaged, isEncrypted, jsonOf, putPart } from "../format/part-format.ts";
import { BackupFiles } from "./backup-files.ts";

/** Positions in file names are padded to this many digits, so that names sort by position. */
const positionDigits = 16;
const piecePattern = /\/shard-(\d+)\/(\d{16})-(\d{16})$/;

/**
 * The assumed maximum clock difference within a cluster. Within this margin, the records of another shard may depend on
 * records of this shard that are not archived yet.
 */
const clockDifferenceMsMax = 1_000;

/** A shard that lags the others by more than this is no longer being archived. Nodes archive every five seconds. */
const behindMsMax = 60_000;

/**
 * The maximum number of pieces fetched in parallel. A store may take 50 ms for each, and a server writes 17,000 per
 * day. The S3 client has 50 connections.
 */
const readAheadMax = 48;
/** The maximum number of bytes to read ahead, which matters when pieces are large. */
const readAheadBytes: number = 32 * 1024 * 1024;
/** The number of pieces to read ahead until the size of a piece is known. */
const firstReadAhead = 4;
export interface ArchiveFilesOptions extends BackupLocation {
  /** The id of the cluster. */
  readonly cluster: string;
}

export interface ArchivedSince {
  /**
   * The backup, extended by the archive up to the requested moment or the latest possible one. Undefined if the archive
   * adds nothing.
   */
  readonly later: StoredBackup | undefined;
  /** Descriptions of missing or damaged data. The changes after such a point cannot be restored. */
  readonly problems: readonly string[];
  /** The shards that appear in the backup or in the archive. */
  readonly shards: ReadonlySet<number>;
}

/** The archive of one cluster in a directory or bucket. */
export class ArchiveFiles {
  readonly #options: ArchiveFilesOptions;
  readonly #prefix: string;
  /** The damage found while reading, by file name. A damaged file counts as missing from then on. */
  readonly #damages = new Map<string, string>();
  /**
   * Log times of splits whose new shards turned out to have nothing in the archive yet. The archive ends before them.
   */
  readonly #unarchivedSplitsMs = new Set<number>();

  readonly #plain = new Set<string>();

  constructor(options: ArchiveFilesOptions) {
    this.#options = options;
    this.#prefix = `log/${options.cluster}/`;
  }

  /** The number of files found damaged or missing so far. If it has grown, {@link since} returns a different result. */
  get damageCount(): number {
    return this.#damages.size + this.#unarchivedSplitsMs.size;
  }

  /**
   * The number of pieces read so far that are not encrypted although a key is set. Anyone with write access to the store
   * may have created them.
   */
  get plainCount(): number {
    return this.#plain.size;
  }

  /**
   * Returns the interface through which the node with the id `member` writes to the archive. Without a key, it stores no
   * records beside encrypted backups.
   */
  sink(member: number): SharedArchive {
    // The reaches by shard, including shards that this node no longer leads: no other node may have reported them yet.
    let reported: Map<number, ArchiveReach> | undefined;
    const stored = new Map<number, RecordTag>();
    const backups = new BackupFiles(this.#options);
    // Once between two reports is enough, however many shards the node has.
    let isKeyChecked = false;
    return {
      write: async (shard, { after, end }, chunks, last) => {
        if (!isKeyChecked) await backups.requireKeyIfUsed("--archive-key-file and --change-settings archive");
        isKeyChecked = true;
        const position = (number: number): string => String(number).padStart(positionDigits, "0");
        await putPart(this.#options, `${this.#prefix}shard-${shard}/${position(after)}-${position(end)}`, chunks);
        if (last !== undefined && last.position > (stored.get(shard)?.position ?? 0)) stored.set(shard, last);
      },
      reaches: async (reaches) => {
        isKeyChecked = false;
        if (reaches.length === 0) return;
        reported ??= await this.#reportedBefore(this.#reachName(member));
        let hasGrown = false;
        for (const reach of reaches) {
          const before = reported.get(reach.shard);
          const merged = [...mergedIn([before ?? reach, reach]).values()];
          hasGrown ||= merged.length !== before?.merged?.length;
          reported.set(reach.shard, { ...reach, last: stored.get(reach.shard) ?? before?.last, merged });
        }
        if (hasGrown) await this.#dropForgotten(reported, stored);
        await putPart(this.#options, this.#reachName(member), [Buffer.from(JSON.stringify([...reported.values()]))]);
      },
      readReaches: () => this.#reaches(),
    };
  }

  #reachName(member: number): string {
    return `${this.#prefix}reach/${member}`;
  }

  *#chunksOf(name: string, bytes: Uint8Array | undefined): Generator<Uint8Array, void> {
    try {
      if (bytes === undefined) throw new QuipuError("BACKUP_CORRUPT", `${name} is missing`);
      const { key, onRead } = this.#options;
      // Servers may have been started without the key of the backups.
      if (key !== undefined && !isEncrypted(bytes) && piecePattern.test(name)) this.#plain.add(name);
      yield* chunksOfPart(name, bytes, isEncrypted(bytes) ? key : undefined, { onRead });
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      // Servers may have been given a key later. The archive up to that point is usable without the key, as it is
      // before a key change.
      const isKeyMissing = error.code === "INVALID_CONFIGURATION";
      const unread = isKeyMissing ? new QuipuError("BACKUP_CORRUPT", `${name} is encrypted, but no key is set`) : error;
      if (unread.code === "BACKUP_CORRUPT") this.#damages.set(name, unread.message);
      throw unread;
    }
  }

  /**
   * Reads the reaches that an earlier incarnation of the node stored. If they cannot be read, restores report the
   * shards that have no reach.
   */
  async #reportedBefore(name: string): Promise<Map<number, ArchiveReach>> {
    const bytes = await this.#options.blobs.get(name);
    if (bytes === undefined) return new Map();
    try {
      return new Map(this.#reachesIn(name, bytes).map((reach) => [reach.shard, reach]));
    } catch (error) {
      // The file is damaged or has another key. The new file replaces it.
      if (!(error instanceof QuipuError)) throw error;
      this.#damages.delete(name);
      return new Map();
    }
  }

  #reachesIn(name: string, bytes: Uint8Array | undefined): readonly ArchiveReach[] {
    const chunks = [...this.#chunksOf(name, bytes)];
    const read = reachSchema.array().safeParse(jsonOf(chunks));
    if (!read.success) throw damaged(name, "it does not say how far the archive reaches");
    return read.data;
  }

  /** Reads the reaches of all members, skipping damaged files. */
  async #reaches(): Promise<readonly ArchiveReach[]> {
    const reaches: ArchiveReach[] = [];
    for (const name of await this.#options.blobs.list(`${this.#prefix}reach/`)) {
      try {
        reaches.push(...this.#reachesIn(name, await this.#options.blobs.get(name)));
      } catch (error) {
        if (!hasCode(error, "BACKUP_CORRUPT")) throw error;
        this.#damages.set(name, error.message);
      }
    }
    return reaches;
  }

  async #pieces(shard: number): Promise<readonly StoredPiece[]> {
    return (await this.#piecesIn(`shard-${shard}/`)).get(shard) ?? [];
  }

  /** Lists the pieces in a folder by shard, sorted by their start. */
  async #piecesIn(folder: string): Promise<ReadonlyMap<number, readonly StoredPiece[]>> {
    const pieces = new Map<number, StoredPiece[]>();
    for (const name of await this.#options.blobs.list(this.#prefix + folder)) {
      const [, shard, after, end] = piecePattern.exec(name) ?? [];
      if (shard === undefined || this.#damages.has(name)) continue;
      const found = pieces.get(Number(shard)) ?? [];
      found.push({ name, after: Number(after), end: Number(end) });
      pieces.set(Number(shard), found);
    }
    return pieces;
  }

  /**
   * Extends the backup with the archive, up to the moment `atMs` or the latest moment at which all shards are complete.
   */
  async since(backup: StoredBackup, atMs: number): Promise<ArchivedSince> {
    const { description } = backup;
    const reaches = await this.#reaches();
    const pieces = await this.#piecesIn("shard-");
    const chains = new Map<number, readonly StoredPiece[]>();
    const missing: string[] = [];
    const shards = new Set([...[...description.shards, ...reaches].map(({ shard }) => shard), ...pieces.keys()]);
    const merged = mergedIn(reaches);
    const map = fromStoredMap(description.map);
    for (const known of [shards, merged])
      for (const shard of known.keys()) if (map.hasEnded(shard)) known.delete(shard);
    for (const shard of merged.keys()) if (!shards.has(shard)) missing.push(lastChangesMissing(shard));
    const holes: Hole[] = [];
    const marginMs = shards.size > 1 ? clockDifferenceMsMax : 0;
    const endsMs = new Map<number, number>();
    let areReachesEnough = true;
    const isArchived = reaches.some(({ untilMs }) => untilMs > description.cutMs);
    for (const shard of shards) {
      const own = reaches.filter((reach) => reach.shard === shard);
      const { chain, end, ...found } = await followed(backup, shard, pieces.get(shard) ?? [], own);
      const isUnknown = own.length === 0 && (isArchived || chain.length > 0);
      const unknown = `no node has recorded how far the archive of shard ${shard} is complete`;
      const complete = own.filter((reach) => reach.position <= end);
      const merge = merged.get(shard);
      const epoch = Math.max(epochIn(description, shard), ...complete.map((reach) => reach.epoch ?? 0));
      chains.set(shard, chain);
      // A frozen shard stays as it is, so it is complete at all later moments.
      if (epoch === merge?.epoch) continue;
      const problem = found.problem ?? (merge && lastChangesMissing(shard)) ?? (isUnknown ? unknown : undefined);
      const moments = complete.map(({ untilMs, isPassed }) => untilMs - (isPassed === true ? 0 : marginMs));
      // A reach only tells a node's current position, which lies after the gap.
      const isEstimated = (found.problem !== undefined || isUnknown) && end > (await endOfLogs(backup, shard));
      if (isEstimated) moments.push((await this.#lastStampMs(chain)) - marginMs);
      const endMs = Math.max(description.cutMs, ...moments);
      // The log of the target makes up for the missing records, unless they split the shard or merge another into it.
      if (epoch + 1 === merge?.epoch) holes.push({ shard, afterMs: endMs, untilMs: merge.atMs });
      else {
        if (problem !== undefined) missing.push(problem);
        areReachesEnough &&= own.some(({ position }) => position >= end);
        endsMs.set(shard, endMs);
      }
    }
    let cutMs = Math.min(atMs, Math.min(...this.#unarchivedSplitsMs) - 1, ...endsMs.values());
    for (const { shard, afterMs, untilMs } of holes.toSorted((left, right) => right.untilMs - left.untilMs)) {
      if (cutMs <= afterMs || cutMs >= untilMs) continue;
      cutMs = afterMs;
      endsMs.set(shard, afterMs);
      if (atMs < Infinity)
        missing.push(`${lastChangesMissing(shard)}; restores to ${timeText(untilMs)} or later do not need them`);
    }
    // A node that leads no shard never rewrites its reach file, even after a key change.
    const isNeeded = (name: string): boolean => !areReachesEnough || !name.startsWith(`${this.#prefix}reach/`);
    const problems = [...[...this.#damages].flatMap(([name, text]) => (isNeeded(name) ? [text] : [])), ...missing];
    if (problems.length === 0 && atMs === Infinity) problems.push(...behindOthers(endsMs, cutMs));
    // A standby that does not read a split would take its one shard for complete, and store a moment that has no effect.
    const hasSplit = [...shards].some((shard) => !map.shards.includes(shard));
    if (cutMs < description.cutMs || (cutMs === description.cutMs && !hasSplit))
      return { later: undefined, problems, shards };
    const read = (name: string): Chunks => this.#readWith(backup, chains, name);
    const beginsAfter = (shard: number): number | undefined => chains.get(shard)?.[0]?.after;
    const files = [...(backup.files ?? []), ...[...chains.values()].flat()];
    const requireArchived = (shard: number, timeMs: number): void => {
      if (shards.has(shard) || timeMs >= cutMs) return;
      this.#unarchivedSplitsMs.add(timeMs);
      throw new QuipuError("BACKUP_CORRUPT", `the archive has no data for shard ${shard} yet`);
    };
    const later = { description: { ...description, cutMs }, files, read, beginsAfter, requireArchived };
    return { later, problems, shards };
  }

  /** Returns the highest timestamp in the last readable piece. Later pieces may have another key. */
  async #lastStampMs(chain: readonly StoredPiece[]): Promise<number> {
    for (const piece of chain.toReversed()) {
      try {
        return await lastStampMs(this.#readAll([piece]));
      } catch (error) {
        if (!this.#damages.has(piece.name)) throw error;
      }
    }
    return 0;
  }

  /** Reads a file of the backup. If it is the end of a shard's log, the archived pieces follow. */
  async *#readWith(backup: StoredBackup, chains: ReadonlyMap<number, readonly StoredPiece[]>, name: string): Chunks {
    yield* backup.read(name);
    const shard = /^shard-(\d+)\/log-1$/.exec(name)?.[1];
    if (shard === undefined) return;
    yield* this.#readAll(chains.get(Number(shard)) ?? []);
  }

  /** Yields the archived records of a shard above `position`, up to the first gap. */
  async *logAfter(shard: number, position: number): Chunks {
    yield* this.#readAll(chainFrom(await this.#pieces(shard), position));
  }

  async *#readAll(pieces: readonly StoredPiece[]): Chunks {
    const { blobs } = this.#options;
    const ahead: Promise<Uint8Array | undefined>[] = [];
    let wanted = firstReadAhead;
    for (const [at, { name }] of pieces.entries()) {
      while (ahead.length < wanted && at + ahead.length < pieces.length) {
        const piece = blobs.get((pieces[at + ahead.length] as StoredPiece).name);
        piece.catch(() => undefined); // The error is thrown when this piece is awaited.
        ahead.push(piece);
      }
      const bytes = await ahead.shift();
      if (bytes !== undefined) wanted = Math.min(readAheadMax, Math.max(1, Math.floor(readAheadBytes / bytes.length)));
      yield* this.#chunksOf(name, bytes);
    }
  }

  /** True if the archive has the first record of the shard. */
  async hasBeginning(shard: number): Promise<boolean> {
    return (await this.#pieces(shard))[0]?.after === 0;
  }

  /** Removes the whole archive of the cluster. */
  async remove(): Promise<void> {
    for (const name of await this.#options.blobs.list(this.#prefix)) await this.#options.blobs.remove(name);
  }

  /** Removes the pieces that only backups before this one need. */
  async trim(oldest: BackupDescription): Promise<void> {
    const map = fromStoredMap(oldest.map);
    for (const [shard, pieces] of await this.#piecesIn("shard-")) {
      const position = map.hasEnded(shard)
        ? Infinity
        : (oldest.shards.find((each) => each.shard === shard)?.position ?? -1);
      for (const { name, end } of pieces) if (end <= position) await this.#options.blobs.remove(name);
    }
    if (map.forgotten.merges > 0)
      await putPart(this.#options, `${this.#prefix}trimmed`, [Buffer.from(JSON.stringify(oldest.map))]);
  }

  /** Drops the reports of shards that even the oldest backup has forgotten. */
  async #dropForgotten(reported: Map<number, ArchiveReach>, tags: Map<number, RecordTag>): Promise<void> {
    const name = `${this.#prefix}trimmed`;
    const bytes = await this.#options.blobs.get(name);
    let stored: unknown;
    try {
      stored = jsonOf([...this.#chunksOf(name, bytes)]);
    } catch (error) {
      // The file is missing, is damaged or has another key. The next trim writes it.
      if (!(error instanceof QuipuError)) throw error;
      this.#damages.delete(name);
    }
    if (!isStoredMap(stored)) return;
    const map = fromStoredMap(stored);
    map.prune(reported, tags);
    for (const [shard, reach] of reported)
      reported.set(shard, { ...reach, merged: reach.merged?.filter((each) => !map.isForgotten(each.shard)) });
  }
}

/** The moments that cannot be restored, because the archive lacks the end of a merged shard's log. */
interface Hole {
  readonly shard: number;
  readonly afterMs: number;
  readonly untilMs: number;
}

/** Returns the earliest report of each merged shard. */
function mergedIn(reaches: readonly ArchiveReach[]): Map<number, MergedShard> {
  const latestFirst = reaches.flatMap(({ merged = [] }) => merged).sort((left, right) => right.atMs - left.atMs);
  return new Map(latestFirst.map((merged) => [merged.shard, merged]));
}

function epochIn({ map }: BackupDescription, shard: number): number {
  return map.epochs?.find(([each]) => each === shard)?.[1] ?? firstEpoch;
}

function lastChangesMissing(shard: number): string {
  return `the last changes of shard ${shard} before its merge are missing`;
}

/** Describes the pieces read from these archives that are not encrypted although a key is set, if there are any. */
export function plainPiecesText(archives: readonly ArchiveFiles[]): string | undefined {
  const plain = archives.reduce((sum, { plainCount }) => sum + plainCount, 0);
  if (plain === 0) return undefined;
  const why = "A server had no --archive-key-file, or someone without the key wrote them";
  return `${plain} of the archive's files are not encrypted. ${why}`;
}

/**
 * Returns a problem if a restore to `cutMs` would omit much that other shards have archived. `endsMs` has the time up
 * to which each shard is complete.
 */
function behindOthers(endsMs: ReadonlyMap<number, number>, cutMs: number): readonly string[] {
  const latestMs = Math.max(...endsMs.values());
  if (latestMs - cutMs <= behindMsMax) return [];
  const [shard] = [...endsMs].find(([, endMs]) => endMs === cutMs) ?? [];
  const which = shard === undefined ? "a new shard" : `shard ${shard}`;
  const [until, others] = [cutMs, latestMs].map(timeText);
  return [`the changes of ${which} after ${until} are missing; others are archived up to ${others}`];
}

/** Lists the shards in the archive, by cluster id. */
export async function archivedShards(blobs: BlobStore): Promise<ReadonlyMap<string, ReadonlySet<number>>> {
  const clusters = new Map<string, Set<number>>();
  for (const name of await blobs.list("log/")) {
    const [, cluster = "", shard = ""] = /^log\/([^/]+)\/shard-(\d+)\//.exec(name) ?? [];
    if (cluster === "") continue;
    clusters.set(cluster, (clusters.get(cluster) ?? new Set()).add(Number(shard)));
  }
  return clusters;
}

// The chain of pieces that continues from a position

interface StoredPiece extends ArchivedPiece {
  readonly name: string;
}

interface Followed {
  readonly chain: readonly StoredPiece[];
  /** The last position of the chain. */
  readonly end: number;
  readonly problem: string | undefined;
}

/**
 * Returns the pieces that continue from the shard's state in the backup. `pieces` and `reaches` must be those of this
 * shard.
 */
async function followed(
  backup: StoredBackup,
  shard: number,
  pieces: readonly StoredPiece[],
  reaches: readonly ArchiveReach[],
): Promise<Followed> {
  const position = backup.description.shards.find((each) => each.shard === shard)?.position;
  // A shard that was created by a split after the backup starts at its first piece.
  const start = position ?? pieces[0]?.after ?? Infinity;
  const from = (after: number): Followed => {
    const chain = chainFrom(pieces, after);
    const end = chain.at(-1)?.end ?? after;
    return { chain, end, problem: missingAfter(shard, end, pieces, reaches) };
  };
  const found = from(start);
  if (found.problem === undefined || position === undefined) return found;
  // The backup also contains the records that were written while it was made, which may bridge the gap.
  const ownEnd = await endOfLogs(backup, shard);
  return ownEnd > found.end ? from(ownEnd) : found;
}

/**
 * Returns the fewest pieces that contain all records above `position`, up to the first gap. `pieces` must be sorted by
 * their start.
 */
function chainFrom(pieces: readonly StoredPiece[], position: number): readonly StoredPiece[] {
  const chain: StoredPiece[] = [];
  let end = position;
  let longest: StoredPiece | undefined;
  for (const piece of pieces) {
    if (piece.after > end) {
      if (longest === undefined || longest.end <= end) return chain;
      chain.push(longest);
      end = longest.end;
      if (piece.after > end) return chain;
    }
    if (piece.end > (longest?.end ?? end)) longest = piece;
  }
  if (longest !== undefined && longest.end > end) chain.push(longest);
  return chain;
}

/**
 * Describes the changes after position `end` that are missing, although the archive once had them or has later ones.
 * Returns undefined if none are missing.
 */
function missingAfter(
  shard: number,
  end: number,
  pieces: readonly StoredPiece[],
  reaches: readonly ArchiveReach[],
): string | undefined {
  const next = pieces.find((piece) => piece.after > end)?.after;
  const reached = Math.max(0, ...reaches.map(({ position }) => position));
  const last = next ?? (reached > end ? reached : undefined);
  if (last === undefined) return undefined;
  const where = last === end + 1 ? `at position ${last}` : `from position ${end + 1} to ${last}`;
  return `the changes of shard ${shard} ${where} are missing`;
}

/**
 * Returns the highest timestamp of these records, or 0 if there are none. The log time of all later records is at least
 * this, unless that record was void. So it is only an estimate for an archive that has a problem.
 */
async function lastStampMs(chunks: Chunks): Promise<number> {
  let stampMs = 0;
  for await (const chunk of chunks) {
    for (const [, record] of recordsOf(chunk)) stampMs = Math.max(stampMs, readRecordId(record)?.stampMs ?? 0);
  }
  return stampMs;
}

/** Returns the last position of the shard's log in the backup itself, or 0 if that log is empty. */
async function endOfLogs(backup: StoredBackup, shard: number): Promise<number> {
  let end = 0;
  for (let piece = 0; piece < logPieces; piece++) {
    for await (const chunk of backup.read(logName(shard, piece))) end = Math.max(end, lastPositionOf(chunk));
  }
  return end;
}
