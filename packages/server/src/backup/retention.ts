/**
 * Decides when a cluster needs a backup, and which ones may go. Any clock may be wrong, so a doubt leads to one more backup, never to one less
 * (decision 0072). The backups of other clusters are never touched.
 */
import { ArchiveFiles } from "./archive-files.ts";
import { BackupFiles, type BackupFilesOptions, type ListedBackup } from "./backup-files.ts";

export interface Retention {
  /** Between the beginnings of two backups. */
  readonly everyMs: number;
  /** For how long moments stay restorable. */
  readonly keepMs: number;
}

/** Clocks that are right differ by less. */
export const clockDifferenceMsMax = 60_000;

/** The backups of one cluster, the oldest first. That is the order of their positions too, unless the cluster was set back to an older copy of its data. */
export function inLogTime(backups: readonly ListedBackup[]): readonly ListedBackup[] {
  return backups.toSorted((left, right) => left.description.cutMs - right.description.cutMs);
}

/** In how many ms the next backup is due; 0: now. `backups`: of one cluster, the oldest first. */
export function dueInMs(backups: readonly ListedBackup[], everyMs: number, nowMs: number): number {
  const ageMs = nowMs - Date.parse(backups.at(-1)?.createdAt ?? "");
  // A date in the future says nothing about the age.
  return ageMs >= -clockDifferenceMsMax ? Math.max(0, everyMs - Math.max(0, ageMs)) : 0;
}

/**
 * The backups that no moment within `keepMs` needs. The newest old one stays, because the archive goes on from it. A backup is old only if three
 * measures agree: its date, the log time of the cluster, and the number of later backups.
 */
export function expiredOf(
  backups: readonly ListedBackup[],
  { everyMs, keepMs }: Retention,
  nowMs: number,
): readonly ListedBackup[] {
  const logTimeMs = backups.at(-1)?.description.cutMs ?? 0;
  const lastOld = backups
    .slice(0, -Math.ceil(keepMs / everyMs))
    .findLastIndex((backup) => isDatedBefore(backup, nowMs - keepMs) && backup.description.cutMs < logTimeMs - keepMs);
  return backups.slice(0, Math.max(0, lastOld));
}

/** The backup to give up if the place is full: the oldest one, if its date is beyond `keepMs` and it is not the only one. */
export function expendableOf(backups: readonly ListedBackup[], keepMs: number, nowMs: number): readonly ListedBackup[] {
  return backups.slice(0, -1).some((backup) => isDatedBefore(backup, nowMs - keepMs)) ? backups.slice(0, 1) : [];
}

function isDatedBefore({ createdAt }: ListedBackup, ms: number): boolean {
  return Date.parse(createdAt) < ms;
}

/** Removes the first `count` backups of a cluster, and the archived changes that only they need. */
export async function removeOldest(
  place: BackupFilesOptions,
  backups: readonly ListedBackup[],
  count: number,
): Promise<void> {
  const kept = backups[count];
  if (count === 0 || kept === undefined) return;
  for (const { id } of backups.slice(0, count)) await new BackupFiles(place).remove(id);
  const { cluster, shards } = kept.description;
  await new ArchiveFiles({ ...place, cluster }).trim(new Map(shards.map(({ shard, position }) => [shard, position])));
}
