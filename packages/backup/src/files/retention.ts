/**
 * Decides when a cluster needs a backup, and which backups may be removed. Any clock may be wrong, so in doubt there is
 * one backup more, never one less (docs/design/backup.md#choosing-a-backup). The backups of other clusters are never
 * touched.
 */
import { type BackupLocation, parseTime } from "../common/context.ts";
import { ArchiveFiles } from "./archive-files.ts";
import { BackupFiles, type ListedBackup } from "./backup-files.ts";

export interface Retention {
  /** The interval between the starts of two backups. */
  readonly everyMs: number;
  /** The time for which a moment stays restorable. */
  readonly keepMs: number;
}

/** The maximum difference between two correct clocks. */
export const clockDifferenceMsMax = 60_000;

/**
 * Sorts the backups of one cluster by log time, oldest first. That is also the order of their positions, unless the
 * cluster was rolled back to an older copy of its data.
 */
export function inLogTime(backups: readonly ListedBackup[]): readonly ListedBackup[] {
  return backups.toSorted((left, right) => left.description.cutMs - right.description.cutMs);
}

/**
 * Returns the time until the next backup is due, or 0 if it is due now. `backups` belong to one cluster, oldest first.
 */
export function dueInMs(backups: readonly ListedBackup[], everyMs: number, nowMs: number): number {
  const ageMs = nowMs - parseTime(backups.at(-1)?.createdAt ?? "");
  // A date in the future says nothing about the age.
  return ageMs >= -clockDifferenceMsMax ? Math.max(0, everyMs - Math.max(0, ageMs)) : 0;
}

/**
 * Returns the backups that are not needed to restore any moment within `keepMs`. The newest of the old backups is kept,
 * because the archive continues from it. A backup counts as old only if three measures agree: its date, the cluster's
 * log time, and the number of later backups.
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

/**
 * Returns the backup to remove if the store is full: the oldest one, if it is not the only one and the dates show a
 * backup older than `keepMs`.
 */
export function expendableOf(backups: readonly ListedBackup[], keepMs: number, nowMs: number): readonly ListedBackup[] {
  return backups.slice(0, -1).some((backup) => isDatedBefore(backup, nowMs - keepMs)) ? backups.slice(0, 1) : [];
}

function isDatedBefore({ createdAt }: ListedBackup, ms: number): boolean {
  return parseTime(createdAt) < ms;
}

/** Removes the first `count` backups of a cluster, and the archived changes that only they need. */
export async function removeOldest(
  location: BackupLocation,
  backups: readonly ListedBackup[],
  count: number,
): Promise<void> {
  const kept = backups[count];
  if (count === 0 || kept === undefined) return;
  for (const { id } of backups.slice(0, count)) await new BackupFiles(location).remove(id);
  await new ArchiveFiles({ ...location, cluster: kept.description.cluster }).trim(kept.description);
}
