/** The control plane: the members of a cell, the logs and places of its shards, the planner, and the node that wires them together. */
export { Departures, type DeparturesOptions } from "./admin/departures.ts";
export type { FollowedLogsOptions } from "./admin/followed-logs.ts";
export { MemberChanges, type MemberChangesOptions } from "./admin/member-changes.ts";
export { moveText, ShardMoves, type ShardMovesOptions } from "./admin/shard-moves.ts";
export { requestSplit, untilSplit } from "./admin/shard-splits.ts";
export {
  type AutoscaleLimits,
  defaultAutoscaleSettings,
  type NodeLoad,
  usefulNodes,
  type Wish,
  wish,
} from "./autoscaler/autoscaler.ts";
export { slotsPerDay } from "./autoscaler/day-shape.ts";
export { type CellBootstrap, cellMetadataDirectory } from "./backends/node-log.ts";
export {
  describeFront,
  type FrontHome,
  type FrontIdentity,
  loadFront,
  requireHome,
} from "./backends/service-directory.ts";
export type { ServiceHomeOptions } from "./backends/service-home.ts";
export type { ServiceOf } from "./backends/snapshot-places.ts";
export { prepareAlone, type PrepareAloneOptions } from "./bootstrap/alone.ts";
export { requireFront } from "./bootstrap/directory.ts";
export { joinCell, type JoinCellOptions, requireSameCell } from "./bootstrap/join.ts";
export type { JoiningLink } from "./bootstrap/joining.ts";
export { type KnownDirectory, readKnownDirectory } from "./bootstrap/known-directory.ts";
export type { CellMembership } from "./bootstrap/membership.ts";
export { prepareCell, type PrepareCellOptions } from "./bootstrap/prepare.ts";
export { drawCell } from "./bootstrap/protocol.ts";
export { FoundingResponder, type FoundingResponderOptions } from "./bootstrap/responder.ts";
export { AdmittedNodes, type AdmittedNodesOptions } from "./controllers/admitted-nodes.ts";
export {
  PlannerDriver,
  type PlannerDriverOptions,
  type SeenCell,
  type SeenShard,
} from "./controllers/planner-driver.ts";
export { isLogBeginning } from "./logs/log-beginning.ts";
export { cellWalDirectory, isUsed } from "./logs/node-wal.ts";
export { mayRefetch } from "./logs/only-voter.ts";
export { logStartAbove } from "./logs/stored-state.ts";
export {
  type FoundingLink,
  type FoundingMessage,
  type JoinReply,
  type JoinRequest,
  type KnownNode,
  nodesToldMax,
  type Proposal,
  type Standing,
} from "./metadata/founding-messages.ts";
export { isCellEngine } from "./metadata/group-numbers.ts";
export { type CellIdentity, IdentityRegister, newGeneration, type RecoveredShards } from "./metadata/identity.ts";
export type { KnownCell } from "./metadata/known-cell.ts";
export { fromStoredMap, isStoredMap, type StoredMap, toStoredMap } from "./metadata/stored-map.ts";
export { CellDoor, type CellDoorOptions } from "./node/cell-door.ts";
export type {
  CellMember,
  CellMutations,
  CellNodeOptions,
  CellNodeSettings,
  NodeOptions,
  ServiceMember,
} from "./node/cell-node-options.ts";
export { CellNode, type CellNodeStatus, type CellView } from "./node/cell-node.ts";
export { isMoving, place, type Placement, replicaNodes, replicasMax } from "./placement/placement.ts";
export { Placements } from "./placement/placements.ts";
export { type CellPicture, systemShard } from "./planner/cell-picture.ts";
export { defaultPlannerSettings } from "./planner/planner-settings.ts";
export { planCell } from "./planner/planner.ts";
export { upperHalf } from "./planner/splits.ts";
export type { PlannerStep } from "./planner/steps.ts";
export type { LeftShard } from "./recovery/left-logs.ts";
export { recoverCell, type RecoverCellOptions, type RecoveryReport } from "./recovery/recovery.ts";
export { NodeShards, watchedShards } from "./shards/node-shards.ts";
