/**
 * The control plane: the members of a cluster, the logs and placement of its shards, the planner, and the node that
 * wires them together.
 */
export { type ClusterRequest, clusterRequestSchema } from "./admin/execute.ts";
export type { ClusterAnswer } from "./admin/answer.ts";
export { withOrder } from "./admin/planning.ts";
export { notReady } from "./admin/refusal.ts";
export { requestMerge } from "./admin/merge-shards.ts";
export { keyTextOf } from "./admin/void-command.ts";
export { type AutoscaleLimits, type NodeLoad, type Recommendation, recommend } from "./autoscaler/autoscaler.ts";
export type { ClusterBootstrap } from "./backends/node-log.ts";
export { prepareAlone, type PrepareAloneOptions } from "./bootstrap/alone.ts";
export { joinCluster, type JoinClusterOptions } from "./bootstrap/join.ts";
export type { JoiningLink } from "./bootstrap/joining.ts";
export { type KnownDirectory, readKnownDirectory } from "./bootstrap/known-directory.ts";
export type { ClusterMembership } from "./bootstrap/membership.ts";
export { prepareCluster, type PrepareClusterOptions } from "./bootstrap/prepare.ts";
export { drawCluster } from "./bootstrap/protocol.ts";
export { BootstrapResponder, type BootstrapResponderOptions } from "./bootstrap/responder.ts";
export type { Datastore } from "./datastore/datastore.ts";
export {
  checkImport,
  reserveImport,
  resetSecret,
  importCluster,
  type ImportOptions,
  replaceCluster,
  requireRoom,
  type ShardStates,
} from "./datastore/import.ts";
export { ClientPositions } from "./datastore/client-positions.ts";
export { confirmOriginal } from "./datastore/identity.ts";
export { foundCluster } from "./datastore/root.ts";
export { storedEnd, storedRecords } from "./datastore/stored-logs.ts";
export { defaultMembershipSettings, Evicted, MustRejoin } from "./datastore/membership.ts";
export type { ReachedPeer } from "./peers/control-channel.ts";
export {
  type ClusterOptions,
  type ControlPaces,
  type ExposurePort,
  featureLevelOfChoice,
  type MachinePort,
  type SharedSettingsPort,
} from "./peers/node-context.ts";
export { type NodeReport, type ProcessUsage, type ScanReport, type StoppedReplica } from "./peers/node-report.ts";
export { firstPositionAboveLost, isLogBeginning } from "./topology/log-beginning.ts";
export { clusterWalDirectory, isUsed } from "./logs/node-wal.ts";
export { logStartAbove } from "./logs/stored-state.ts";
export {
  type BootstrapLink,
  type BootstrapMessage,
  type JoinReply,
  type JoinRequest,
  type KnownNode,
  type Proposal,
  type BootstrapState,
} from "./metadata/bootstrap-messages.ts";
export { metadataGroup, shardOfGroup } from "./metadata/group-numbers.ts";
export {
  type ClusterIdentity,
  clusterMetadataDirectory,
  IdentityRegister,
  newGeneration,
  type RecoveredShards,
} from "./metadata/identity.ts";
export { type KnownCluster, KnownClusterRegister } from "./metadata/known-cluster.ts";
export { fromStoredMap, isStoredMap, type StoredMap, toStoredMap } from "./metadata/stored-map.ts";
export { ClusterHandler, type ClusterHandlerOptions } from "./node/cluster-handler.ts";
export type {
  ClusterMember,
  ClusterFailpoints,
  ClusterNodeOptions,
  ClusterNodeSettings,
  DatastoreArchiving,
  DatastoreMember,
  NodeOptions,
} from "./node/cluster-node-options.ts";
export { ClusterNode, type ClusterNodeStatus, type ClusterView } from "./node/cluster-node.ts";
export { isMoving, type Placement, replicaNodes } from "./topology/placement.ts";
export { type PlannerInput, systemShard } from "./planner/planner-input.ts";
export { defaultPlannerSettings, type PlannerSettings } from "./planner/planner-settings.ts";
export { planCluster } from "./planner/planner.ts";
export { upperPart } from "./planner/splits.ts";
export type { PlannerStep } from "./planner/draft.ts";
export { lostData, nothingToRecover, readStoppedNode, type StoppedNode } from "./recovery/stopped-node.ts";
export { violationsOf } from "./topology/invariants.ts";
export type { TopologyState } from "./topology/state.ts";
export { topologyIn } from "./topology/stored-topology.ts";
export { type RegisteredNode, unknownNodeText } from "./topology/node-registry.ts";
export { type ReleasedMachine, noPlanning, type Planning } from "./topology/planning.ts";
export { SystemEntry } from "./metadata/system-entry.ts";
export { CallTimes } from "./health/call-times.ts";
export { ClusterPeers } from "./runtime/cluster-peers.ts";
export { ControlPlane } from "./runtime/control-plane.ts";
export type { DatastoreEntry } from "./runtime/datastore-start.ts";
export { type AssemblyStatus, NodeAssembly } from "./runtime/node-assembly.ts";
export { NodeShards, watchedShards } from "./shards/node-shards.ts";
export { clusterStatus, leadershipOf, slotsByLeader } from "./status/cluster-status.ts";
export type {
  ArchiveStatus,
  ClusterPeerStatus,
  ClusterShardStatus,
  ClusterStatus,
  ListenAddress,
  NodeEndpoints,
  NodeStatus,
  PlanningStatus,
  SettingsStatus,
  ShardMoveStatus,
  ShardStatus,
  StandbyStatus,
} from "./status/node-status.ts";
export { nodeStatusSchema } from "./status/node-status.ts";
export { presentEngine, shardStatus } from "./status/shard-status.ts";
export { CapacityWatch } from "./controllers/capacity-watch.ts";
export type { SurvivingLog } from "./logs/surviving-log.ts";
export type { Readiness } from "./runtime/control-plane.ts";
