/** Copies of a cluster outside it: backups, the archive of its logs, restores, recoveries, histories and standby clusters. */
export { type ArchivedPiece, type ArchiveReach, firstMissing, mergeRanges } from "./archive/archiver.ts";
export { type BackupKey, type BackupLocation, errorText, type OnRead, parseTime } from "./common/context.ts";
export { adoptCluster } from "./datastore/adoption.ts";
export { archivedShards, ArchiveFiles, plainPiecesText } from "./files/archive-files.ts";
export { BackupFiles, BackupWriter, type ListedBackup, timeOf } from "./files/backup-files.ts";
export { backupsOfCluster, type ClusterSelector } from "./files/cluster-choice.ts";
export {
  clockDifferenceMsMax,
  dueInMs,
  expendableOf,
  expiredOf,
  inLogTime,
  removeOldest,
  type Retention,
} from "./files/retention.ts";
export {
  type BackupDescription,
  type BackupSink,
  type BackupSource,
  ChunkBuilder,
  type Chunks,
  type FollowedCluster,
  type LaterBackup,
  type OpenedState,
  recordsOf,
  stateName,
  type StoredBackup,
} from "./format/backup.ts";
export { framesOf, readFrames } from "./format/frames.ts";
export { chunksOfPart, PartWriter } from "./format/part-format.ts";
export { type FoundHistory, readHistory } from "./history/archived-history.ts";
export { BaseBackup, type BaseBackupOptions } from "./node/base-backup.ts";
export { NodeArchive, type NodeArchiveOptions } from "./node/node-archive.ts";
export { planRecovery, recoverInto, type RecoveryPlan } from "./recovery/recovery.ts";
export { exportBackup } from "./restore/export.ts";
export type { NewClusterPorts } from "./restore/new-cluster.ts";
export { type Chosen, RestoreChoice, type RestoreSelector } from "./restore/restore-choice.ts";
export { restoreBackup, type RestoreBackupOptions, type RestoreReport, restoreStates } from "./restore/restore.ts";
export { lastSystemState } from "./restore/restored-machine.ts";
export { verifyBackup } from "./restore/verify.ts";
export { createBackup } from "./source/create.ts";
export { NodeBackupSource } from "./source/node-source.ts";
export { PrimaryCluster } from "./standby/primary-cluster.ts";
export { PromotionWatch, lineageOf } from "./standby/promotion-watch.ts";
export { type StandbyDirectory, standbyDirectory, StandbyFiles } from "./standby/standby-files.ts";
export { StandbyFollower } from "./standby/standby-follower.ts";
export { type NoticeOptions, notifyReplaced, Standby } from "./standby/standby.ts";
export type { Skipped } from "@quipu/state";
