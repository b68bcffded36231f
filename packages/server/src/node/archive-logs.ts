/** Implements `quipu start --archive`: runs the archiver, the base backup and the watch over the restore point. */
import type { BackupSource, LogArchiver } from "@quipu/backup";
import type { Clock } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import type { Log } from "@quipu/platform/process/log";
import { ArchiveFiles } from "../backup/archive-files.ts";
import { BaseBackup, textOf } from "../backup/base-backup.ts";
import { OwnClusterSource } from "../backup/own-cluster-source.ts";
import type { BackupKey } from "../backup/part-format.ts";
import { openPlace, readKey } from "../backup/place.ts";
import { RestorePointWatch } from "../backup/restore-point.ts";
import type { ArchiveSettings } from "../config/settings.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { ArchiveStatus } from "../status/node-status.ts";

/** Logs an outage of the archive's store once when it begins, and once when it ends. */
class Outage {
  readonly #log: Log;
  readonly #place: string;
  /** The error of the last round of archiving. Undefined if that round succeeded. */
  problem: string | undefined;

  constructor(log: Log, place: string) {
    this.#log = log;
    this.#place = place;
  }

  began(error: unknown): void {
    if (this.problem === undefined)
      this.#log.warn({ error: textOf(error) }, "changes cannot be archived; this is tried again");
    this.problem = error instanceof Error ? error.message : String(error);
  }

  ended(): void {
    if (this.problem !== undefined) this.#log.info({ archive: this.#place }, "changes are archived again");
    this.problem = undefined;
  }
}

export class Archive {
  readonly #settings: ArchiveSettings;
  readonly #blobs: BlobStore;
  readonly #key: BackupKey | undefined;

  private constructor(settings: ArchiveSettings, blobs: BlobStore, key: BackupKey | undefined) {
    this.#settings = settings;
    this.#blobs = blobs;
    this.#key = key;
  }

  /** Opens the archive's store and reads its key. Rejects with INVALID_CONFIGURATION if the settings are invalid. */
  static async open(settings: ArchiveSettings): Promise<Archive> {
    return new Archive(settings, await openPlace(settings.place), readKey(settings.keyFile));
  }

  /**
   * Starts archiving. Call it as soon as the runtime serves, because the next checkpoint may trim the log. Returns
   * undefined if the runtime has no logs of its own at present.
   *
   * `cluster` is the source of the shards that this node does not have. `endMs` returns the time at which this
   * cluster stopped taking changes because its standby was promoted, so that the list of clusters shows that time.
   */
  follow(
    runtime: NodeRuntime,
    log: Log,
    cluster: BackupSource,
    endMs: () => number,
    clock: Clock,
  ): FollowedArchive | undefined {
    const { backup } = runtime;
    if (backup === undefined) return undefined;
    const { place } = this.#settings;
    const outage = new Outage(log, place);
    const ofPlace = { blobs: this.#blobs, key: this.#key };
    const sink = new ArchiveFiles({ ...ofPlace, cluster: backup.clusterId }).sink(runtime.status().node);
    const base = new BaseBackup({
      ...{ place: ofPlace, cluster: backup.clusterId, log },
      source: new OwnClusterSource(backup, cluster),
      isMaker: () => runtime.leads(0),
    });
    const archiver = backup.archive({
      sink: {
        ...sink,
        reaches: async (reaches) => {
          await sink.reaches(reaches.map((reach) => ({ ...reach, untilMs: Math.min(reach.untilMs, endMs()) })));
          outage.ended();
          if (endMs() === Infinity) base.look();
        },
      },
      onFailure: (error) => outage.began(error),
      onGap: (shard) => {
        const text =
          "changes were not archived in time, and are no longer in the log: a restore cannot go beyond this gap";
        log.error({ shard }, `${text} until there is a new backup, which this server makes now`);
        base.needNew();
      },
      onLateBeginning: () => base.needNew(),
    });
    const point = new RestorePointWatch(ofPlace, { id: backup.clusterId, shards: () => backup.shards }, clock);
    return new FollowedArchive(archiver, base, point, outage);
  }
}

/** The interval at which a standby checks whether it has been promoted. */
const checkIntervalMs = 1_000;

/** Starts archiving as soon as the runtime has logs of its own. A standby has none until it is promoted. */
export class ServerArchive {
  readonly #begin: () => FollowedArchive | undefined;
  #followed: FollowedArchive | undefined;
  #cancel: (() => void) | undefined;

  constructor(begin: () => FollowedArchive | undefined, clock: Pick<Clock, "setTimer">) {
    this.#begin = begin;
    const look = (): void => {
      this.#followed = this.#begin();
      this.#cancel = this.#followed === undefined ? clock.setTimer(checkIntervalMs, look) : undefined;
    };
    look();
  }

  get lagMs(): number {
    return this.#followed?.lagMs ?? 0;
  }

  get gaps(): number {
    return this.#followed?.gaps ?? 0;
  }

  /** The status of the archive. Undefined while the runtime has no logs of its own. */
  get status(): ArchiveStatus | undefined {
    return this.#followed?.status;
  }

  /** True if the first read of the archive failed because no credentials were found. */
  async lacksCredentials(): Promise<boolean> {
    const error = await this.#followed?.point.first;
    return error instanceof Error && error.cause instanceof Error && error.cause.name === "CredentialsProviderError";
  }

  async archiveNow(): Promise<void> {
    await this.#followed?.archiveNow();
  }

  async close(): Promise<void> {
    this.#cancel?.();
    await this.#followed?.close();
  }
}

/**
 * A running archive: the archiver, the base backup from which a restore starts, and the watch over the restore point.
 */
export class FollowedArchive {
  readonly #archiver: LogArchiver;
  readonly #base: BaseBackup;
  readonly #outage: Outage;
  readonly point: RestorePointWatch;

  constructor(archiver: LogArchiver, base: BaseBackup, point: RestorePointWatch, outage: Outage) {
    this.#outage = outage;
    this.point = point;
    this.#archiver = archiver;
    this.#base = base;
  }

  /** The time span of the changes that would be lost if the cluster were lost now. */
  get lagMs(): number {
    return Math.max(this.#archiver.lagMs, this.#base.missingMs, this.point.stalledMs);
  }

  get status(): ArchiveStatus {
    const { point, ageMs } = this.point;
    return {
      lagMs: Math.round(this.lagMs),
      restorableUntilMs: point?.restorableMs ?? null,
      lastBackupMs: point?.lastBackupMs ?? null,
      readAgoMs: ageMs === undefined ? null : Math.round(ageMs),
      problem: this.#outage.problem ?? point?.problem ?? null,
    };
  }

  get gaps(): number {
    return this.#archiver.gaps;
  }

  archiveNow(): Promise<void> {
    return this.#archiver.archiveNow();
  }

  async close(): Promise<void> {
    this.point.close();
    await this.#base.close();
    await this.#archiver.close();
  }
}
