/**
 * Periodically reads the archive to find the latest moment to which the cluster can be restored. A node knows only what
 * it has archived itself, whereas the archive also shows what other nodes have missed.
 */
import { QuipuError } from "@quipu/core";
import { Controller, type ControllerMonitor } from "@quipu/shard";
import { type BackupLocation, parseTime } from "../common/context.ts";
import { ArchiveFiles } from "../files/archive-files.ts";
import { BackupFiles } from "../files/backup-files.ts";
import type { StoredBackup } from "../format/backup.ts";

export interface RestorePoint {
  /** The log time that `quipu restore` would reach. Undefined if there is no backup of this cluster. */
  readonly restorableMs: number | undefined;
  /** The time at which the newest backup of this cluster began, in ms since the epoch. */
  readonly lastBackupMs: number | undefined;
  /** The reason why later changes cannot be restored, or why the archive could not be read. */
  readonly problem: string | undefined;
}

/** The shortest pause between two reads. It equals the interval at which nodes archive. */
const pauseMsMin = 5_000;
/**
 * The pause after a read, as a multiple of the read's duration. A read lists the whole archive, which can take many
 * seconds.
 */
const pauseFactor = 100;
const pauseMsMax = 15 * 60_000;
/** The longest pause while there is a problem, so that operators soon see that their repair worked. */
const troubledPauseMsMax = 60_000;

type OwnBackup = StoredBackup & { readonly createdAt: string };

export interface WatchedCluster {
  readonly id: string;
  /** Returns the numbers of the cluster's current shards. */
  shards(): readonly number[];
}

export class RestorePointWatch {
  /** The result of the last read. Undefined until the first read has ended. */
  point: RestorePoint | undefined;
  /**
   * The time, as of the last read, for which the restore point has not advanced or has had a problem. It is measured on
   * one monotonic clock.
   */
  stalledMs = 0;
  /** Resolves to the error of the first read, or to undefined if it succeeded. */
  readonly first: Promise<unknown>;
  readonly #location: BackupLocation;
  readonly #cluster: WatchedCluster;
  #advancedAtMs: number;
  #readAtMs: number | undefined;
  /** Undefined until the first read has ended. */
  #controller: Controller | undefined;
  #isClosed = false;
  /** The pause after the last read. */
  #pauseMs = pauseMsMin;

  constructor(location: BackupLocation, cluster: WatchedCluster, monitor?: ControllerMonitor) {
    const { clock } = location;
    this.#location = location;
    this.#cluster = cluster;
    this.#advancedAtMs = clock.monotonicMs();
    const reconcile = async (): Promise<void> => {
      const failure = await this.#update();
      if (failure !== undefined) this.#controller?.failed(failure, undefined, this.#pauseMs);
    };
    this.first = this.#update().finally(() => {
      if (this.#isClosed) return;
      const intervalMs = (): number => this.#pauseMs;
      this.#controller = new Controller({ clock, monitor }, { name: "restore point", intervalMs, reconcile });
    });
  }

  /** The age of the times in {@link point}. Undefined if no read has succeeded yet. */
  get ageMs(): number | undefined {
    return this.#readAtMs === undefined ? undefined : this.#location.clock.monotonicMs() - this.#readAtMs;
  }

  close(): void {
    this.#isClosed = true;
    // A read in progress changes nothing, so nobody waits for it.
    void this.#controller?.close();
  }

  /** Reads the archive, and chooses the next pause. Resolves to the error if the read failed. */
  async #update(): Promise<unknown> {
    const beganMs = this.#location.clock.monotonicMs();
    const before = this.point;
    let failure: unknown;
    try {
      this.point = await this.#read();
      this.#readAtMs = beganMs;
    } catch (error) {
      failure = error;
      const problem = error instanceof QuipuError ? error.message : String(error);
      this.point = { restorableMs: before?.restorableMs, lastBackupMs: before?.lastBackupMs, problem };
    }
    const { restorableMs = 0, problem } = this.point;
    const hasAdvanced = problem === undefined && restorableMs > (before?.restorableMs ?? 0);
    if (hasAdvanced) this.#advancedAtMs = beganMs;
    this.stalledMs = beganMs - this.#advancedAtMs;
    // A single read does not prove that the archive is advancing.
    const isWell = hasAdvanced && before !== undefined;
    const wantedMs = Math.max(pauseMsMin, (this.#location.clock.monotonicMs() - beganMs) * pauseFactor);
    // The pause at most doubles, because one read can be slow by chance: the process was busy, or the disk stalled.
    this.#pauseMs = Math.min(wantedMs, 2 * this.#pauseMs, isWell ? pauseMsMax : troubledPauseMsMax);
    return failure;
  }

  async #read(): Promise<RestorePoint> {
    const backup = await this.#newestBackup();
    if (backup === undefined) {
      const problem =
        "this node finds no backup of the cluster there yet; if that lasts, check that all nodes see the same files and use the same key";
      return { restorableMs: undefined, lastBackupMs: undefined, problem };
    }
    const archive = new ArchiveFiles({ ...this.#location, cluster: this.#cluster.id });
    const { later, problems, shards } = await archive.since(backup, Infinity);
    const lastBackupMs = parseTime(backup.createdAt);
    // A restore discovers a shard without an archive when it replays the split, and stops before that split.
    const unarchived = this.#cluster.shards().find((shard) => !shards.has(shard));
    if (unarchived === undefined) {
      return { restorableMs: (later ?? backup).description.cutMs, lastBackupMs, problem: problems[0] };
    }
    const restorableMs = Math.max(this.point?.restorableMs ?? 0, backup.description.cutMs);
    return { restorableMs, lastBackupMs, problem: `the archive has no data for the new shard ${unarchived} yet` };
  }

  async #newestBackup(): Promise<OwnBackup | undefined> {
    const files = new BackupFiles(this.#location);
    const newest = (await files.catalog()).clusters.get(this.#cluster.id)?.at(-1);
    return newest && (await files.open(newest.id));
  }
}
