/** Replica: batches commands into records, appends, applies, answers; checkpoints. On a cell also: snapshots, shards. */
export type { AgreementStatus, DivergenceReport } from "./agreement/agreement.ts";
export {
  type AddRequest,
  type Caller,
  type CounterDoor,
  type DoorRequest,
  machinesOf,
  type OnceAddRequest,
  type OneShardDoor,
  presentMsOf,
  type ReplicaDoor,
  type ShardPositions,
  type ShardSummary,
  summariesOf,
} from "./caller.ts";
export {
  Checkpointer,
  type CheckpointerOptions,
  type CheckpointSettings,
  defaultCheckpointSettings,
  type StoredState,
  type ViewedState,
} from "./checkpointer.ts";
export { defaultReplicaLimits, type ReplicaLimits } from "./limits.ts";
export { isTemporary } from "./log-errors.ts";
export type { BusyKey } from "./key-sampler.ts";
export { LogClock } from "./log-clock.ts";
export type {
  ArchiveMutation,
  BackupMutation,
  EventMutation,
  CellMutation,
  CheckpointerMutation,
  FoundingMutation,
  ReplicaMutation,
  ShardMutation,
} from "./mutation.ts";
export { searchElsewhere, type SearchResult, searchShard, type ShardSearch } from "./shard-search.ts";
export { Router } from "./router/router.ts";
export type { RouterOptions } from "./router/router-options.ts";
export type { ShardSet } from "./router/shard-set.ts";
export { Replica } from "./replica.ts";
export type { ReplicaOptions, WriterIdentity } from "./replica-options.ts";
export { Recurring } from "./recurring.ts";
export { ShardDoor } from "./shard-door.ts";
export { Shard } from "./shard.ts";
export type { ShardOptions } from "./shard-options.ts";
export type { ShardPhase, ShardStatus } from "./shard-status.ts";
export { isSameSnapshot, type SnapshotBytes, SnapshotReader } from "./snapshot/format.ts";
export { ViewedSnapshot } from "./snapshot/viewed-snapshot.ts";
export { type FetchedSnapshot, SnapshotFetcher } from "./snapshot/fetcher.ts";
export { installSnapshot, loadSnapshot, tellLogStart } from "./snapshot/install.ts";
export { defaultSnapshotSettings, type SnapshotLink, type SnapshotSettings } from "./snapshot/settings.ts";
export { type OfferedSnapshot, SnapshotSource } from "./snapshot/source.ts";
export { loadLogStart, putLogStart, type StoredLogStart } from "./snapshot/log-start.ts";
export { ReceivedChunks } from "./snapshot/received-chunks.ts";
export { readChunks, writeChunks } from "./snapshot/stored-chunks.ts";
export { hasStateHash, loadMachine, type LoadOptions } from "./state-store.ts";
export { Coordinator, type CoordinatorOptions } from "./transactions/coordinator.ts";
export type { ListedParticipant, ListedTransaction } from "./transactions/listing.ts";
export type { TransactionRunner } from "./transactions/runner.ts";
export { type RecordTimes, type WriteStage, WriteTimes } from "./write-times.ts";
export {
  type AutoscaleLimits,
  defaultAutoscaleSettings,
  type NodeLoad,
  usefulNodes,
  type Wish,
  wish,
} from "./autoscaler/autoscaler.ts";
export { slotsPerDay } from "./autoscaler/day-shape.ts";
export { PlannerDriver, type PlannerDriverOptions, type SeenCell, type SeenShard } from "./cell/planner-driver.ts";
export { type CellPicture, systemShard } from "./planner/cell-picture.ts";
export { planCell } from "./planner/planner.ts";
export { defaultPlannerSettings } from "./planner/planner-settings.ts";
export { upperHalf } from "./planner/splits.ts";
export type { PlannerStep } from "./planner/steps.ts";
export { requestSplit, untilSplit } from "./cell/shard-splits.ts";
export { CellDoor, type CellDoorOptions } from "./cell/cell-door.ts";
export { CellNode, type CellNodeStatus, type CellView } from "./cell/cell-node.ts";
export type {
  CellMember,
  CellMutations,
  CellNodeOptions,
  CellNodeSettings,
  NodeOptions,
  ServiceMember,
} from "./cell/cell-node-options.ts";
export { AdmittedNodes, type AdmittedNodesOptions } from "./cell/admitted-nodes.ts";
export { Departures, type DeparturesOptions } from "./cell/departures.ts";
export type { FollowedLogsOptions } from "./cell/followed-logs.ts";
export { isCellEngine } from "./cell/group-numbers.ts";
export type { CellIdentity } from "./cell/identity.ts";
export { MemberChanges, type MemberChangesOptions } from "./cell/member-changes.ts";
export { mayRefetch } from "./cell/only-voter.ts";
export { type CellBootstrap, cellMetadataDirectory } from "./cell/node-log.ts";
export { cellWalDirectory } from "./cell/node-wal.ts";
export { isMoving, place, type Placement, replicaNodes, replicasMax } from "./cell/placement.ts";
export { storeVoided } from "./voided-commands.ts";
export { Placements } from "./cell/placements.ts";
export { moveText, ShardMoves, type ShardMovesOptions } from "./cell/shard-moves.ts";
export { prepareAlone, type PrepareAloneOptions } from "./cell/founding/alone.ts";
export { joinCell, type JoinCellOptions, requireSameCell } from "./cell/founding/join.ts";
export type { JoiningLink } from "./cell/founding/joining.ts";
export type { KnownCell } from "./cell/founding/known-cell.ts";
export { type KnownDirectory, readKnownDirectory } from "./cell/founding/known-directory.ts";
export type { CellMembership } from "./cell/founding/membership.ts";
export { prepareCell, type PrepareCellOptions } from "./cell/founding/prepare.ts";
export { FoundingResponder, type FoundingResponderOptions } from "./cell/founding/responder.ts";
export {
  type FoundingLink,
  type FoundingMessage,
  type JoinReply,
  type JoinRequest,
  type KnownNode,
  nodesToldMax,
  type Proposal,
  type Standing,
} from "./cell/founding/messages.ts";
export type { LeftShard } from "./cell/left-logs.ts";
export { recoverCell, type RecoverCellOptions, type RecoveryReport } from "./cell/recovery.ts";
export { requireFront } from "./cell/founding/directory.ts";
export { describeFront, type FrontHome, type FrontIdentity, loadFront, requireHome } from "./front/directory.ts";
export type { ServiceHomeOptions } from "./front/service-home.ts";
export { defaultPublisherSettings, type PublisherSettings, SnapshotPublisher } from "./snapshot/publisher.ts";
export type { ServiceOf } from "./cell/snapshot-places.ts";
export { SnapshotRepository } from "./snapshot/repository.ts";
export {
  type BackupDescription,
  type BackupShard,
  type BackupSink,
  type BackupSource,
  type FollowedCell,
  type Chunks,
  type LaterBackup,
  logName,
  logPieces,
  type OpenedState,
  stateName,
  type StoredBackup,
} from "./backup/backup.ts";
export { type ArchivedPiece, firstMissing, mergeRanges } from "./backup/archived-ranges.ts";
export {
  type ArchiveReach,
  type ArchiveSink,
  LogArchiver,
  type LogArchiverOptions,
  type SharedArchive,
  type RecordTag,
} from "./backup/archiver.ts";
export { ChunkBuilder, entriesOf, lastPositionOf, recordsOf } from "./backup/content.ts";
export { createBackup } from "./backup/create.ts";
export { findHistory, type FoundHistory, type HistoryQuery, type HistorySource } from "./backup/key-search.ts";
export { NodeBackupSource } from "./backup/node-source.ts";
export { type RestoredMachine, lastSystemState, restoreMachines, type Skipped } from "./backup/restored-machine.ts";
export { restoreBackup, type RestoreBackupOptions, type RestoreReport } from "./backup/restore.ts";
export { CellFollower, type CellFollowerOptions, mayAnswerLater } from "./replica-cell/cell-follower.ts";
export { type ChangeEvent, type EventQuery, type GapEvent, parsePositions, type ReadEvent } from "./events/event.ts";
export type { EventReader } from "./events/event-reader.ts";
export { KeyEvents, type KeyEventsOptions, type WatchedShards } from "./events/key-events.ts";
export { watchedShards } from "./cell/node-shards.ts";
export { WriteGate } from "./write-gate.ts";
export { divideMulti } from "./router/whole-in-multi.ts";
export { isStoredMap } from "./cell/stored-map.ts";
