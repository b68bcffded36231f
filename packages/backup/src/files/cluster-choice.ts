/**
 * Chooses the cluster whose backups a command reads. One directory or bucket may hold several clusters: a restored
 * cluster and its predecessor, a restore drill, an empty server that a supervisor started after a disk was lost, or
 * another application. Dates cannot tell which one is meant, so the operator has to choose
 * (docs/design/backup.md#choosing-a-backup).
 */
import { invalidConfiguration, QuipuError } from "@quipu/core";
import { type BackupLocation, parseTime, timeText } from "../common/context.ts";
import { archivedShards, ArchiveFiles } from "./archive-files.ts";
import { BackupFiles, type Catalog, type ListedBackup, momentOf } from "./backup-files.ts";
import { clockDifferenceMsMax, inLogTime } from "./retention.ts";

export interface ClusterSelector {
  /** The directory or bucket, as the operator wrote it. */
  readonly from: string;
  /** The id of the cluster, if the operator named one. */
  readonly cluster?: string | undefined;
}

/**
 * Returns the backups of the named cluster, or of the only one, oldest first. The result is never empty. If there are
 * several clusters, or several histories of the cluster, it rejects with INVALID_CONFIGURATION and lists them. It
 * rejects with NOT_FOUND if there is no backup.
 */
export async function backupsOfCluster(
  location: BackupLocation,
  catalog: Catalog,
  { from, cluster }: ClusterSelector,
): Promise<readonly ListedBackup[]> {
  const named = cluster === undefined ? undefined : catalog.clusters.get(cluster);
  if (named !== undefined) return ofOneHistory(named, from, location.clock.wallMs());
  const [first] = catalog.clusters.values();
  if (first === undefined) {
    const hint = from.startsWith("s3:")
      ? ". If they were deleted from a bucket with versioning, append ?as-of=TIME to read it as it was before"
      : "";
    const none = new QuipuError("NOT_FOUND", `there is no complete backup in ${from}${hint}`);
    throw [...catalog.unreadable.values()].at(-1) ?? none;
  }
  // Count archives too, since a cluster's backups may be lost or have another key.
  const clusters = new Set([...catalog.clusters.keys(), ...(await archivedShards(location.blobs)).keys()]);
  if (cluster === undefined && clusters.size === 1) return ofOneHistory(first, from, location.clock.wallMs());
  const lines: string[] = [];
  for (const each of clusters)
    lines.push(`--cluster ${each}: ${await describeCluster(location, catalog.clusters.get(each) ?? [])}`);
  const hint = "The latest cluster may be an empty server that was started after the disk was lost";
  const what =
    cluster === undefined
      ? `${from} contains data from several clusters, so you must choose one`
      : `${from} has no readable backup of cluster ${cluster}`;
  throw invalidConfiguration(`${what}. Nothing was changed. Add one of:\n  ${lines.join("\n  ")}\n${hint}`);
}

/**
 * Returns the backups if they belong to one history, and throws otherwise. Log time grows with the log position, unless
 * the cluster was rolled back to an older copy of its data. In that case no backup is clearly the newest.
 */
function ofOneHistory(backups: readonly ListedBackup[], from: string, nowMs: number): readonly ListedBackup[] {
  const furthest = backups.at(-1) as ListedBackup;
  const latest = inLogTime(backups).at(-1) as ListedBackup;
  if (latest.description.cutMs - furthest.description.cutMs <= clockDifferenceMsMax) return backups;
  throw invalidConfiguration(
    `cluster ${latest.description.cluster} was rolled back to an older copy of its data, and ${from} has backups of both histories. Nothing was changed. Choose one:\n` +
      `  --backup ${furthest.id}: from ${momentOf(furthest, nowMs)}, before the rollback\n  --backup ${latest.id}: from ${momentOf(latest, nowMs)}, after the rollback`,
  );
}

async function describeCluster(location: BackupLocation, backups: readonly ListedBackup[]): Promise<string> {
  const [oldest, newest] = [backups[0], backups.at(-1)];
  if (oldest === undefined || newest === undefined) return "an archive, but no readable backup; check --key-file";
  const { cluster, ancestors = [], shards } = newest.description;
  const backup = await new BackupFiles(location).open(newest.id);
  const { later } = await new ArchiveFiles({ ...location, cluster }).since(backup, Infinity);
  const nowMs = location.clock.wallMs();
  // Log time is behind the clocks for a minute after a start, so the archive can seem older than the backup.
  const untilMs = Math.max(parseTime(momentOf(newest, nowMs)), later?.description.cutMs ?? 0);
  const keys = shards.reduce((sum, shard) => sum + (shard.keys ?? 0), 0);
  const origin = ancestors.length === 0 ? "not restored from another cluster" : `restored from ${ancestors.at(-1)}`;
  return `from ${momentOf(oldest, nowMs)} to ${timeText(untilMs)}, ${origin}; keys in its newest backup: ${keys}`;
}
