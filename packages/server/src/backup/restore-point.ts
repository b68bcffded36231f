/**
 * Reads from the place of the archive up to which moment a cluster can be restored, again and again. A node knows only what it has archived
 * itself; the place also shows what other nodes have left out.
 */
import type { StoredBackup } from "@quipu/backup";
import { type Clock, QuipuError } from "@quipu/core";
import { ArchiveFiles } from "./archive-files.ts";
import { BackupFiles, type BackupFilesOptions } from "./backup-files.ts";

export interface RestorePoint {
  /** Log time up to which `quipu restore` would get. Undefined: there is no backup of this cluster. */
  readonly restorableMs: number | undefined;
  /** When the newest backup of this cluster began, in ms since the epoch. */
  readonly lastBackupMs: number | undefined;
  /** What keeps later changes from being restored, or why the place could not be read. */
  readonly problem: string | undefined;
}

/** As often as nodes archive. */
const pauseMsMin = 5_000;
/** A read lists the whole archive, which takes many seconds if it is large. The pause after it is so many times as long. */
const pauseFactor = 100;
const pauseMsMax = 15 * 60_000;
/** While something is wrong, operators want to see soon that they have repaired it. */
const troubledPauseMsMax = 60_000;

type OwnBackup = StoredBackup & { readonly createdAt: string };

export interface WatchedCluster {
  readonly id: string;
  /** The numbers of its shards at present. */
  shards(): readonly number[];
}

export class RestorePointWatch {
  /** As of the last read. Undefined: the first one is not over. */
  point: RestorePoint | undefined;
  /** For how long the restorable moment had stood still at the last read, or there had been a problem. No two clocks are compared for it. */
  stalledMs = 0;
  /** Resolves to the error of the first read; undefined if it had none. */
  readonly first: Promise<unknown>;
  readonly #place: BackupFilesOptions;
  readonly #cluster: WatchedCluster;
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  #advancedAtMs: number;
  #readAtMs: number | undefined;
  #cancel: (() => void) | undefined;
  #isClosed = false;

  constructor(place: BackupFilesOptions, cluster: WatchedCluster, clock: Pick<Clock, "setTimer" | "monotonicMs">) {
    this.#place = place;
    this.#cluster = cluster;
    this.#clock = clock;
    this.#advancedAtMs = clock.monotonicMs();
    this.first = this.#look();
  }

  /** How old the moments in {@link point} are. Undefined: no read has succeeded yet. */
  get ageMs(): number | undefined {
    return this.#readAtMs === undefined ? undefined : this.#clock.monotonicMs() - this.#readAtMs;
  }

  close(): void {
    this.#isClosed = true;
    this.#cancel?.();
  }

  async #look(): Promise<unknown> {
    const beganMs = this.#clock.monotonicMs();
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
    // One read alone does not show that the archive goes on.
    const isWell = hasAdvanced && before !== undefined;
    const wantedMs = Math.max(pauseMsMin, (this.#clock.monotonicMs() - beganMs) * pauseFactor);
    const pauseMs = Math.min(wantedMs, isWell ? pauseMsMax : troubledPauseMsMax);
    if (!this.#isClosed) this.#cancel = this.#clock.setTimer(pauseMs, () => void this.#look());
    return failure;
  }

  async #read(): Promise<RestorePoint> {
    const backup = await this.#newestBackup();
    if (backup === undefined) {
      const problem =
        "this node finds no backup of the cluster there; all nodes have to see the same files, with the same key";
      return { restorableMs: undefined, lastBackupMs: undefined, problem };
    }
    const archive = new ArchiveFiles({ ...this.#place, cluster: this.#cluster.id });
    const { later, problems, shards } = await archive.since(backup, Infinity);
    const lastBackupMs = Date.parse(backup.createdAt);
    // A restore finds such a shard when it replays the split, and ends before that.
    const unarchived = this.#cluster.shards().find((shard) => !shards.has(shard));
    if (unarchived === undefined) {
      return { restorableMs: (later ?? backup).description.cutMs, lastBackupMs, problem: problems[0] };
    }
    const restorableMs = Math.max(this.point?.restorableMs ?? 0, backup.description.cutMs);
    return { restorableMs, lastBackupMs, problem: `the archive has nothing of the new shard ${unarchived} yet` };
  }

  async #newestBackup(): Promise<OwnBackup | undefined> {
    const files = new BackupFiles(this.#place);
    const newest = (await files.catalog()).clusters.get(this.#cluster.id)?.at(-1);
    return newest && (await files.open(newest.id));
  }
}
