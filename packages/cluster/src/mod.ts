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
export { prepareAlone } from "./bootstrap/alone.ts";
export { readKnownDirectory } from "./bootstrap/known-directory.ts";
export type { ClusterMembership } from "./bootstrap/membership.ts";
export { prepareCluster } from "./bootstrap/prepare.ts";
export { drawCluster } from "./bootstrap/protocol.ts";
export { BootstrapResponder } from "./bootstrap/responder.ts";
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
export {
  type ClusterOptions,
  type ControlPaces,
  type ExposurePort,
  featureLevelOfChoice,
  type MachinePort,
  type SharedSettingsPort,
} from "./peers/node-context.ts";
export type { NodeReport, ProcessUsage, ScanReport } from "./peers/node-report.ts";
export { firstPositionAboveLost, isLogBeginning } from "./topology/log-beginning.ts";
export { clusterWalDirectory, isUsed } from "./logs/node-wal.ts";
export { logStartAbove } from "./logs/stored-state.ts";
export { metadataGroup, shardOfGroup } from "./metadata/group-numbers.ts";
export {
  type ClusterIdentity,
  clusterMetadataDirectory,
  IdentityRegister,
  newGeneration,
} from "./metadata/identity.ts";
export { KnownClusterRegister } from "./metadata/known-cluster.ts";
export { fromStoredMap, isStoredMap, type StoredMap, toStoredMap } from "./metadata/stored-map.ts";
export { ClusterHandler } from "./node/cluster-handler.ts";
export type {
  ClusterMember,
  ClusterFailpoints,
  ClusterNodeOptions,
  ClusterNodeSettings,
  DatastoreArchiving,
  DatastoreMember,
  NodeOptions,
} from "./node/cluster-node-options.ts";
export { ClusterNode } from "./node/cluster-node.ts";
export type { Placement } from "./topology/placement.ts";
export { defaultPlannerSettings, type PlannerSettings } from "./planner/planner-settings.ts";
export { lostData, nothingToRecover, readStoppedNode, type StoppedNode } from "./recovery/stopped-node.ts";
export { violationsOf } from "./topology/invariants.ts";
export type { TopologyState } from "./topology/state.ts";
export { topologyIn } from "./topology/stored-topology.ts";
export { type RegisteredNode, unknownNodeText } from "./topology/node-registry.ts";
export { type ReleasedMachine, noPlanning, type Planning } from "./topology/planning.ts";
export { SystemEntry } from "./metadata/system-entry.ts";
export { datastoreReplicaLimits } from "./datastore/datastore-backend.ts";
export { CallTimes } from "./health/call-times.ts";
export { ClusterPeers } from "./runtime/cluster-peers.ts";
export { ControlPlane, type Readiness } from "./runtime/control-plane.ts";
export type { DatastoreEntry } from "./runtime/datastore-start.ts";
export { type AssemblyStatus, NodeAssembly } from "./runtime/node-assembly.ts";
export { NodeShards, watchedShards } from "./shards/node-shards.ts";
export { clusterStatus, leadershipOf, slotsByLeader } from "./status/cluster-status.ts";
export {
  type ArchiveStatus,
  type ClusterPeerStatus,
  type ClusterShardStatus,
  type ClusterStatus,
  type ListenAddress,
  type NodeEndpoints,
  type NodeStatus,
  type PlanningStatus,
  type SettingsStatus,
  type ShardMoveStatus,
  type ShardStatus,
  type StandbyStatus,
  nodeStatusSchema,
} from "./status/node-status.ts";
export { presentEngine, shardStatus } from "./status/shard-status.ts";
export { CapacityWatch } from "./controllers/capacity-watch.ts";
export type { SurvivingLog } from "./logs/surviving-log.ts";
