/** The data plane: replicas of shards, their checkpoints and snapshots, and the routing of requests to shards. */
export type { DivergenceReport } from "./agreement/agreement.ts";
export { Checkpointer, type CheckpointSettings } from "./checkpoint/checkpointer.ts";
export { defaultReplicaLimits, type ReplicaLimits, sharedReplicaLimits } from "./common/limits.ts";
export {
  isForOperator,
  isTemporary,
  recordNotUnderstood,
  replicaStopped,
  stopping,
  isDamage,
} from "./common/log-errors.ts";
export type { ClusterFailpoint } from "./common/failpoint.ts";
export { Activity } from "./common/activity.ts";
export {
  Controller,
  type ControllerContext,
  type ControllerHealth,
  ControllerMonitor,
  type ControllerStatus,
  longRestMs,
} from "./common/controller.ts";
export { DecisionHandler } from "./decisions/decision-handler.ts";
export { type Decision, type DecisionListener, Decisions } from "./decisions/decisions.ts";
export { type ChannelQuery, type ChannelStart, Subscriber, type Subscription } from "./events/channels.ts";
export { EventLink } from "./events/event-messages.ts";
export { EventService } from "./events/event-service.ts";
export { EventSources } from "./events/event-sources.ts";
export { EventReader } from "./events/event-reader.ts";
export { allDatabases, type ChangeEvent, type EventQuery, parsePositions, type ReadEvent } from "./events/event.ts";
export { Interest } from "./events/interest.ts";
export { SendingTurns } from "./events/sending-turns.ts";
export { KeyEvents, type WatchedShards } from "./events/key-events.ts";
export { RemoteShard } from "./forwarding/remote-shard.ts";
export { emptyTotals } from "./forwarding/remote-summary.ts";
export { ShardLinks } from "./lifecycle/shard-links.ts";
export type { ReplicaEvent, ShardOptions } from "./lifecycle/shard-options.ts";
export type { ShardStatus } from "./lifecycle/shard-phase.ts";
export { Shard } from "./lifecycle/shard.ts";
export { Applier } from "./replica/applier.ts";
export { HeldReads } from "./replica/held-reads.ts";
export { type BusyKey, type BusySlot, Sampler } from "./replica/samplers.ts";
export { LogClock, type VotersClocks } from "./replica/log-clock.ts";
export { ReadQueue } from "./replica/read-queue.ts";
export type { ReplicaOptions, WriterIdentity } from "./replica/replica-options.ts";
export { drainInTime, Replica } from "./replica/replica.ts";
export { splitState, refuseAll, type ReturnedRequest } from "./replica/returned-requests.ts";
export { storeVoided, VoidedCommands } from "./replica/voided-commands.ts";
export {
  type AddRequest,
  type Caller,
  type CallerClient,
  type RequestHandler,
  type HandlerRequest,
  machinesOf,
  type OnceAddRequest,
  type ShardHandler,
  presentMsOf,
  type ReplicaHandler,
  type ShardPositions,
  type ShardSummary,
  summariesOf,
} from "./requests/caller.ts";
export { DelegatingHandler } from "./requests/delegating-handler.ts";
export { type Answer, readNow, readStale, submit } from "./requests/promise-caller.ts";
export { StableHandler } from "./requests/stable-handler.ts";
export { searchElsewhere, type SearchResult, searchShard, type ShardSearch } from "./requests/shard-search.ts";
export type { ShardSet } from "./requests/shard-set.ts";
export type { MachineSizes, MemoryBudget } from "./requests/node-resources.ts";
export { type Admitted, WriteGate } from "./requests/write-gate.ts";
export { type RecordTimes, type WriteStage, WriteTimes } from "./requests/write-times.ts";
export { ParkedCommands } from "./router/parked-commands.ts";
export { commandOf } from "./router/reach.ts";
export { Router } from "./router/router.ts";
export type { Coverage, KeyListing } from "./router/whole-operations.ts";
export { divideMulti } from "./router/whole-in-multi.ts";
export {
  changeRules,
  finishRules,
  missingRules,
  readRules,
  type RulesPort,
  searchEveryShard,
  searchHere,
} from "./rules/change-rules.ts";
export { BlobCheckpoints } from "./snapshot/blob-checkpoints.ts";
export { CheckpointLink } from "./snapshot/checkpoint-link.ts";
export {
  defaultSnapshotSettings,
  type ShardLink,
  type SnapshotLink,
  type SnapshotSettings,
} from "./snapshot/settings.ts";
export { snapshotOf, SnapshotReceiver } from "./snapshot/stream.ts";
export { Coordinator, type CoordinatorOptions, type TransactionRunner } from "./transactions/coordinator.ts";
export type { ListedTransaction } from "./transactions/recovery.ts";
