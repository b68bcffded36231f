/**
 * Runs the archive on one node: the archiver, the base backup from which a restore starts, and the watch over the
 * restore point.
 */
import type { DatastoreArchiving } from "@quipu/cluster";
import { type Logger } from "@quipu/core";
import { defaultTimes, type LogArchiver, type LogArchiverOptions } from "../archive/archiver.ts";
import { type BackupLocation, errorText } from "../common/context.ts";
import { ArchiveCheck } from "../datastore/archive-check.ts";
import { ArchiveFiles } from "../files/archive-files.ts";
import type { BackupSource } from "../format/backup.ts";
import type { NodeBackupSource } from "../source/node-source.ts";
import { BaseBackup, type BaseBackupOptions } from "./base-backup.ts";
import { RestorePointWatch } from "./restore-point.ts";

export interface NodeArchiveOptions extends Pick<LogArchiverOptions, "monitor" | "times" | "failpoint"> {
  readonly location: BackupLocation;
  /** The directory or bucket, as the operator wrote it. */
  readonly name: string;
  /** The number of this node. */
  readonly node: number;
  /** Only on a node in a datastore. */
  readonly inDatastore?: DatastoreArchiving | undefined;
  /** The shards of this node. */
  readonly source: NodeBackupSource;
  /** The source from which a base backup reads the shards that this node does not have. */
  readonly others: BackupSource;
  /** True if this node leads the first shard, and so makes the base backup. */
  readonly isLeading: () => boolean;
  /**
   * Returns the time at which this cluster stopped taking changes because its standby was promoted, so that the list of
   * clusters shows that time. Infinity if it still takes them.
   */
  readonly endMs: () => number;
  readonly log: Logger;
  readonly retryMs?: BaseBackupOptions["retryMs"];
}

/** Starts archiving when it is created, and runs until it is closed. */
export class NodeArchive {
  readonly point: RestorePointWatch;
  /** Only on a node in a datastore. */
  readonly check: ArchiveCheck | undefined;
  readonly #archiver: LogArchiver;
  readonly #base: BaseBackup;
  /** The error of the last round of archiving. Undefined if that round succeeded. */
  #problem: string | undefined;

  constructor(options: NodeArchiveOptions) {
    const { location, name, node, source, others, isLeading, endMs, log, monitor, times, retryMs, failpoint } = options;
    const cluster = source.clusterId;
    const { inDatastore } = options;
    const archive = new ArchiveFiles({ ...location, cluster }).sink(inDatastore?.seat ?? node);
    const [{ clock }, { intervalMs }] = [location, times ?? defaultTimes];
    const writeRecord = (): void => source.writeEmptyRecord(0);
    this.check = inDatastore && new ArchiveCheck({ ...inDatastore, archive, clock, intervalMs, writeRecord });
    const sink = this.check?.archive ?? archive;
    const whole = ownShardsFirst(source, others);
    const base = new BaseBackup({ location, cluster, log, monitor, retryMs, source: whole, isMaker: isLeading });
    this.#base = base;
    this.#archiver = source.archive({
      ...{ monitor, times, failpoint },
      sink: {
        ...sink,
        reaches: async (reaches) => {
          await sink.reaches(reaches.map((reach) => ({ ...reach, untilMs: Math.min(reach.untilMs, endMs()) })));
          if (this.#problem !== undefined) log.info({ archive: name }, "archiving has resumed");
          this.#problem = undefined;
          if (endMs() === Infinity) base.check();
        },
      },
      // An outage of the store is logged once when it begins, and once when it ends.
      onFailure: (error) => {
        const text = "cannot archive changes; will retry";
        if (this.#problem === undefined) log.warn({ error: errorText(error) }, text);
        this.#problem = error instanceof Error ? error.message : String(error);
      },
      onGap: (shard) => {
        const text =
          "changes were not archived in time and are no longer in the log: a restore cannot go beyond this gap";
        log.error({ shard }, `${text} until there is a new backup, which this server is creating now`);
        base.needNew();
      },
      onLateBeginning: () => base.needNew(),
    });
    this.point = new RestorePointWatch(location, { id: cluster, shards: () => source.shards }, monitor);
  }

  /** The time span of the changes that would be lost if the cluster were lost now. */
  get lagMs(): number {
    return Math.max(this.#archiver.lagMs, this.#base.missingMs, this.point.stalledMs);
  }

  /** The reason why changes are not archived or cannot be restored, if any. */
  get problem(): string | undefined {
    return this.#problem ?? this.point.point?.problem;
  }

  /** The number of gaps that this node has found in the archive. */
  get gaps(): number {
    return this.#archiver.gaps;
  }

  /** Archives everything written so far. Resolves even if the archive cannot be reached. */
  archiveNow(): Promise<void> {
    return this.#archiver.archiveNow();
  }

  async close(): Promise<void> {
    this.point.close();
    this.check?.close();
    await this.#base.close();
    await this.#archiver.close();
  }
}

/** Returns a source that reads the node's own shards locally, and the rest from other nodes. */
function ownShardsFirst(node: NodeBackupSource, others: BackupSource): BackupSource {
  const sourceOf = (shard: number): BackupSource => (node.has(shard) ? node : others);
  return {
    cluster: () => node.cluster(),
    openState: (shard, known) => sourceOf(shard).openState(shard, known),
    readLog: (shard, after, pastMs) => sourceOf(shard).readLog(shard, after, pastMs),
  };
}
