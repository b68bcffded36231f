/**
 * The files of a standby: a backup of the primary cluster and the logs since then, in the format of an archive. They
 * alone are enough for a promotion.
 *
 *     standby/backups, standby/parts, standby/log   see files/
 *     standby/id                                    distinguishes this standby from others of the same cluster
 *     standby/spool                                 see log-spool.ts
 *     standby/taking-over                           a promotion is in progress, or was interrupted
 *     standby/store                                 files of the state that serves reads; no start needs them
 *     took-over                                     the promotion is complete, and this is an independent cluster
 */
import { clusterMetadataDirectory } from "@quipu/cluster";
import { crc32 } from "node:zlib";
import { QuipuError } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import type { Skip } from "@quipu/state";
import { filesOf, type StateStore } from "@quipu/store";
import type { ArchiveSink } from "../archive/archiver.ts";
import { type BackupLocation, randomBytes } from "../common/context.ts";
import { archivedShards, ArchiveFiles } from "../files/archive-files.ts";
import { BackupFiles, drain } from "../files/backup-files.ts";
import {
  type BackupDescription,
  type BackupSource,
  lastPositionOf,
  logName,
  logPieces,
  stateName,
  type StoredBackup,
} from "../format/backup.ts";
import type { RestoreReport } from "../restore/restore.ts";
import { createBackup } from "../source/create.ts";

/** The directory of a standby's files, inside its data directory. */
export const standbyDirectory = "standby";
const idFile = "id";
const markFile = "taking-over";
/**
 * The content of that file if no change was lost. Otherwise it has the operator's skip as JSON and its checksum, in two
 * equal lines, of which one may be damaged.
 */
const completeMark = "complete";
/** The jump of a failover that version 1.0 has begun. A damaged {@link completeMark} looks the same. */
const unstatedSkip = 1_000;
const promotionFile = "took-over";

/** The data directory of a standby, which this process has locked. */
export interface StandbyDirectory {
  /** The absolute path, for messages. */
  readonly path: string;
  /** The files of the data directory itself. */
  readonly blobs: BlobStore;
  /** The files in {@link standbyDirectory}. */
  readonly location: BackupLocation;
  /** Returns the store for the retained entries of the running standby. It is empty at each start. */
  scratchStore(): StateStore;
  /** True if there is a file or directory at this path inside the data directory. */
  exists(name: string): boolean;
  /**
   * Removes everything beside {@link standbyDirectory}, such as the remains of an interrupted restore, and restores the
   * backup there, or into its datastore. `skip` is how far ONLYUP counters jump ahead. `isComplete` is true in a planned switchover.
   */
  restore(backup: StoredBackup, skip: Skip, isComplete: boolean): Promise<RestoreReport>;
  /** Rejects if {@link restore} could not store a cluster of this size now. Absent if that goes into the data directory. */
  checkTarget?(bytes: number): Promise<void>;
  /** Removes {@link standbyDirectory}, if it exists. A crash may undo that. */
  removeCopy(): Promise<void>;
}

export interface PromotionRecord {
  /** The id of the former primary cluster, until it has confirmed the notice of the promotion. Then null. */
  readonly untold: string | null;
  /** The id that this cluster had as a standby. */
  readonly id?: string;
}

export class StandbyFiles {
  readonly #directory: StandbyDirectory;
  readonly #location: BackupLocation;
  readonly #files: BackupFiles;

  constructor(directory: StandbyDirectory) {
    this.#directory = directory;
    this.#location = directory.location;
    this.#files = new BackupFiles(this.#location);
  }

  /** The kind of node that the data directory belongs to. `own` means a cluster that has never been a standby. */
  get owner(): "none" | "standby" | "promoted" | "own" {
    // Check this first: after a power failure the deleted copy may reappear, although the cluster has accepted changes
    // since.
    if (this.#directory.exists(promotionFile)) return "promoted";
    if (this.#directory.exists(standbyDirectory)) return "standby";
    return this.#directory.exists(clusterMetadataDirectory) ? "own" : "none";
  }

  /** Returns the stored backup, extended by the logs since. Undefined if nothing is stored yet. */
  async stored(): Promise<StoredBackup | undefined> {
    const { clusters, unreadable } = await this.#files.catalog();
    for (const error of unreadable.values()) throw error;
    // After a crash, the previous copy may still exist. It belongs to the same cluster.
    const id = [...clusters.values()].flat().at(-1)?.id;
    if (id === undefined) return undefined;
    const backup = await this.#files.open(id);
    return (await this.#archive(backup.description.cluster).since(backup, Infinity)).later ?? backup;
  }

  /** Returns, by shard, a position near the end of the stored log. */
  async storedEnds({ description }: StoredBackup): Promise<ReadonlyMap<number, number>> {
    const known = [...description.shards, ...(await this.#archive(description.cluster).sink(1).readReaches())];
    return new Map(
      known.sort((left, right) => left.position - right.position).map(({ shard, position }) => [shard, position]),
    );
  }

  /**
   * Copies the state of the primary cluster, and removes the previous copy once the new one is complete. Resolves to
   * its size in bytes, including the files that it has taken over.
   */
  async copy(source: BackupSource): Promise<number> {
    // A crash during an earlier copy has left its parts.
    await this.#files.removeIncomplete(Infinity);
    const writer = this.#files.create();
    let copied: BackupDescription;
    try {
      copied = await createBackup(source, writer);
      const sink = this.sink(copied.cluster);
      for (const { shard, position } of copied.shards) await this.#bridge(writer.id, shard, position, sink);
    } catch (error) {
      await writer.discard().catch(() => undefined);
      throw error;
    }
    // From here on, keep the new copy even after a failure, since the old one may be gone.
    for (const id of await this.#files.ids()) if (id !== writer.id) await this.#files.remove(id);
    await this.#archive(copied.cluster).trim(copied);
    return (await this.#files.manifest(writer.id)).parts.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /**
   * Reads all files that a promotion would read, and resolves to their uncompressed size. Rejects with BACKUP_CORRUPT if
   * one is damaged.
   */
  async verify(): Promise<number> {
    const stored = await this.stored();
    if (stored === undefined) return 0;
    const known = stored.description.shards.map(({ shard }) => shard);
    const archived = [...(await archivedShards(this.#location.blobs)).values()].flatMap((shards) => [...shards]);
    const logs = [...new Set([...known, ...archived])].flatMap((shard) =>
      Array.from({ length: logPieces }, (_, piece) => logName(shard, piece)),
    );
    const states = stored.description.shards.flatMap((shard) => filesOf(shard).map(stateName));
    let bytes = 0;
    for (const name of [...states, ...logs]) bytes += await drain(stored.read(name));
    return bytes;
  }

  /** Advice for the operator in case a file is damaged. */
  get afterDamage(): string {
    return `If the other cluster is lost, quipu restore --from ${this.#directory.path}/${standbyDirectory} --data NEW-DIRECTORY shows the latest time that the files can restore`;
  }

  /** Returns the id that distinguishes this standby from others of the same cluster. It is created on first use. */
  async id(): Promise<string> {
    const stored = await this.#location.blobs.get(idFile);
    if (stored !== undefined) return Buffer.from(stored).toString();
    const id = randomBytes(this.#location.random, 8).toString("hex");
    await this.#location.blobs.put(idFile, Buffer.from(id));
    return id;
  }

  /**
   * Copies a backup's own log into the archive, which must begin at the backup's state and not at the end of its log.
   */
  async #bridge(id: string, shard: number, position: number, sink: ArchiveSink): Promise<void> {
    const backup = await this.#files.open(id);
    let after = position;
    for (let piece = 0; piece < logPieces; piece++) {
      for await (const chunk of backup.read(logName(shard, piece))) {
        const end = lastPositionOf(chunk);
        await sink.write(shard, { after, end }, [chunk]);
        after = end;
      }
    }
  }

  /** Returns the sink that stores the logs of the given cluster. */
  sink(cluster: string): ArchiveSink {
    return this.#archive(cluster).sink(1);
  }

  #archive(cluster: string): ArchiveFiles {
    return new ArchiveFiles({ ...this.#location, cluster });
  }

  /** True once {@link markPromotion} has been called, even after a crash. */
  get isBecomingPrimary(): boolean {
    return this.#directory.exists(`${standbyDirectory}/${markFile}`);
  }

  /** `skip` is "complete" if the primary cluster has stopped, and the copy has all its changes. */
  async markPromotion(skip: Skip | "complete"): Promise<void> {
    const json = JSON.stringify(skip);
    const mark = skip === "complete" ? completeMark : `${json} ${crc32(json)}\n\n`.repeat(2);
    await this.#location.blobs.put(markFile, Buffer.from(mark));
  }

  /**
   * Completes the promotion: restores the copy, marks the data directory as that of an independent cluster, and removes
   * the copy. After a crash it begins again, up to the mark.
   */
  async becomePrimary(): Promise<RestoreReport> {
    const backup = await this.stored();
    if (backup === undefined) throw new QuipuError("DATA_DIRECTORY_UNUSABLE", `${this.#directory.path} has no state`);
    const mark = Buffer.from((await this.#location.blobs.get(markFile)) ?? []).toString();
    const report = await this.#directory.restore({ ...backup, isChecked: true }, skipIn(mark), mark === completeMark);
    await this.#writePromotion({ untold: backup.description.cluster, id: await this.id() });
    await this.#directory.removeCopy();
    return report;
  }

  async promotion(): Promise<PromotionRecord> {
    return JSON.parse(
      Buffer.from((await this.#directory.blobs.get(promotionFile)) ?? []).toString(),
    ) as PromotionRecord;
  }

  /** Records that the former primary cluster has confirmed the notice of the promotion. */
  async markPrimaryNotified(): Promise<void> {
    await this.#writePromotion({ untold: null });
  }

  async #writePromotion(promotion: PromotionRecord): Promise<void> {
    await this.#directory.blobs.put(promotionFile, Buffer.from(JSON.stringify(promotion)));
  }
}

/** Returns the skip in the mark of a promotion. Throws BACKUP_CORRUPT if it is lost. */
function skipIn(mark: string): Skip {
  if (mark.length <= completeMark.length) return unstatedSkip;
  for (const [, json = "", checksum] of mark.matchAll(/^(.+) (\d+)$/gm))
    if (String(crc32(json)) === checksum) return JSON.parse(json) as Skip;
  throw new QuipuError("BACKUP_CORRUPT", `${standbyDirectory}/${markFile} is damaged`);
}
