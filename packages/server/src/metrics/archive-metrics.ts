/** Metrics of the archive: its lag, its gaps, and the latest restorable moment. */
import type { ArchiveStatus } from "../status/node-status.ts";
import { type Family, single } from "./families.ts";

export interface ArchiveFigures {
  readonly lagMs: number;
  readonly gaps: number;
  readonly status: ArchiveStatus | undefined;
}

const secondsOf = (ms: number | null | undefined): number | undefined =>
  typeof ms === "number" ? ms / 1000 : undefined;

export const archiveMetrics: readonly Family<ArchiveFigures>[] = [
  single(
    "gauge",
    "quipu_archive_lag_seconds",
    "Changes of this time cannot be restored: this node has not archived them, or it has read that the archive does not go on.",
    ({ lagMs }) => lagMs / 1000,
  ),
  single(
    "gauge",
    "quipu_archive_restorable_timestamp_seconds",
    "The last moment that can be restored, as this node has read it from the archive.",
    ({ status }) => secondsOf(status?.restorableUntilMs),
  ),
  single(
    "gauge",
    "quipu_backup_last_timestamp_seconds",
    "When the newest backup of this cluster in the place of the archive began.",
    ({ status }) => secondsOf(status?.lastBackupMs),
  ),
  single(
    "counter",
    "quipu_archive_gaps_total",
    "Times that changes were lost for the archive, because it was away for too long. The server makes a new backup after each.",
    ({ gaps }) => gaps,
  ),
];
