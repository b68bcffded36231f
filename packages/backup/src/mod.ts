/** Copies of a cluster outside it: backups, the archive of its logs, restores, histories and standby clusters. */
export { type ArchivedPiece, firstMissing, mergeRanges } from "./archive/archived-ranges.ts";
export {
  type ArchiveReach,
  type ArchiveSink,
  LogArchiver,
  type LogArchiverOptions,
  type RecordTag,
  type SharedArchive,
} from "./archive/archiver.ts";
export {
  type BackupDescription,
  type BackupSink,
  type BackupSource,
  type Chunks,
  type FollowedCluster,
  type LaterBackup,
  logName,
  logPieces,
  type OpenedState,
  serviceIdPrefix,
  stateName,
  type StoredBackup,
} from "./format/backup.ts";
export { ChunkBuilder, entriesOf, lastPositionOf, recordsOf } from "./format/content.ts";
export { findHistory, type FoundHistory, type HistoryQuery, type HistorySource } from "./history/key-search.ts";
export { restoreBackup, type RestoreBackupOptions, type RestoreReport } from "./restore/restore.ts";
export { lastSystemState, type RestoredMachine, restoreMachines, type Skipped } from "./restore/restored-machine.ts";
export { createBackup } from "./source/create.ts";
export { NodeBackupSource } from "./source/node-source.ts";
export { StandbyFollower, type StandbyFollowerOptions, mayAnswerLater } from "./standby/standby-follower.ts";
