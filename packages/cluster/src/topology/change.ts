/** The one function through which the topology changes. Pure. */
import { QuipuError } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import { type ChainChange, changeChain } from "./chain-changes.ts";
import { changeDatastoreNode, type DatastoreNodeChange } from "./datastore-nodes.ts";
import { violationsOf } from "./invariants.ts";
import { changeNode, type NodeChange } from "./node-life.ts";
import { isDeparting, type NodeRegistry } from "./node-registry.ts";
import { changePublishing, type PublishingChange, type ReportLogDamage, reportLogDamage } from "./publishing.ts";
import { changeMerge, changeShard, type MergeChange, type ShardChange } from "./shard-life.ts";
import { changeRecovery, type RecoveryChange } from "./shard-recovery.ts";
import { busy, liveShards, noWrites, refuse, type TopologyState, type TopologyWrites, withWrites } from "./state.ts";

/** A request or a step that changes the topology. Each can be repeated, and can arrive at any later time. */
export type TopologyChange =
  /** These have no effect if another initial member was first. */
  | { readonly type: "createRegistry"; readonly registry: NodeRegistry }
  | { readonly type: "createMap"; readonly map: ShardMap; readonly featureLevel?: number | undefined }
  | { readonly type: "raiseFeatureLevel"; readonly level: number }
  | NodeChange
  | ShardChange
  | MergeChange
  | RecoveryChange
  | ChainChange
  | DatastoreNodeChange
  | PublishingChange
  | ReportLogDamage;

/** The error for a change that the rules allow although it would break an invariant. It is always a bug. */
export class TopologyViolation extends QuipuError {
  constructor(change: TopologyChange, violation: string) {
    const what = `the change ${change.type} was rejected because it would break a cluster invariant`;
    super("INTERNAL", `${what} (${violation}). Nothing was changed. This is a bug; please report it`);
  }
}

/** The largest node registry. It leaves most of the metadata to the shards, and 768 bytes to each of 128 nodes. */
const registryBytesMax = 96 * 1024;

/**
 * Returns the writes that make a change. There are none if it is done already, or is a step that is out of date.
 *
 * @param rules Tests only: replaces the rules, to show that the invariants are checked.
 * @throws {QuipuError} INVALID_ARGUMENT if the change is not possible, OVERLOADED if other work has to end first,
 * ABORTED if a chain has to be computed again, and a {@link TopologyViolation} if the result would be invalid.
 */
export function writesOf(
  state: TopologyState,
  change: TopologyChange,
  rules: typeof applyRules = applyRules,
): TopologyWrites {
  const writes = rules(state, change);
  if (writes === noWrites) return writes;
  // A change of state must not be refused for its few bytes.
  if (
    ("address" in change || "registry" in change) &&
    Buffer.byteLength(JSON.stringify(writes.registry ?? "")) > registryBytesMax
  ) {
    const what = `the names, addresses and labels of all nodes are limited to ${registryBytesMax / 1024} KiB in total`;
    throw refuse(`${what}. Use fewer or shorter labels`);
  }
  const after = withWrites(state, writes);
  const shards = shardsAffected(state, after, writes);
  // A violation that exists already must not keep operators from repairing it.
  const violation = violationsOf(after, shards).find((each) => !violationsOf(state, shards).includes(each));
  if (violation !== undefined) throw new TopologyViolation(change, violation);
  return writes;
}

/** Like {@link writesOf}, without the checks of the result. */
export function applyRules(state: TopologyState, change: TopologyChange): TopologyWrites {
  const { map } = state;
  switch (change.type) {
    case "createRegistry":
      return state.registry === undefined ? { registry: change.registry } : noWrites;
    case "createMap":
      return map === undefined ? { map: change.map, featureLevel: change.featureLevel } : noWrites;
    case "raiseFeatureLevel":
      return raiseFeatureLevel(state, change.level);
    case "reserveGroup":
    case "abandonGroups":
    case "retireGroups":
    case "storeChain":
      return changeChain(state, change);
    case "enterNode":
    case "placeOrphans":
    case "suspectNode":
    case "refuteSuspicion":
    case "updateProcess":
    case "evictNode":
      return changeDatastoreNode(state, change);
    case "beginUpload":
    case "abandonUpload":
    case "publishCheckpoint":
      return changePublishing(state, change);
    case "reportLogDamage":
      return reportLogDamage(state, change);
    case "recoverShards":
    case "finishRecovery":
      return map === undefined ? noWrites : changeRecovery(state, map, change);
    default:
      if (!("shard" in change || "id" in change || "source" in change)) return changeNode(state, change);
      if (map === undefined) throw busy("the cluster is new and has no shards yet; retry in a moment");
      return "shard" in change ? changeShard(state, map, change) : { map: changeMerge(state, map, change) };
  }
}

/** In a datastore, an older node may have entered since the nodes were checked. */
function raiseFeatureLevel({ featureLevel = 0, registry }: TopologyState, level: number): TopologyWrites {
  if (level <= featureLevel) return noWrites;
  const older = registry?.nodes.find(({ process }) => process !== undefined && process.featureLevelMax < level);
  if (older === undefined) return { featureLevel: level };
  throw refuse(`${older.name} does not support feature level ${level}. Install the new version on it`);
}

/**
 * Returns the shards whose invariants the writes can break. A transaction conflicts with the changes of every shard that
 * it checks, so it checks no others.
 */
function shardsAffected(before: TopologyState, after: TopologyState, writes: TopologyWrites): readonly number[] {
  if (writes.registry !== undefined && concernsShards(before.registry, writes.registry)) return liveShards(after);
  const { placements, chains, groups, published, map } = writes;
  const written = [placements, chains, groups, published].flatMap((part) => [...(part?.keys() ?? [])]);
  const splitting = map?.splits.flatMap(({ shard, child }) => [shard, child]) ?? [];
  const merging = map?.merges.flatMap(({ source, target }) => [source, target]) ?? [];
  return [...new Set([...written, ...splitting, ...merging])];
}

/** The invariants of a shard ask only whether its nodes are registered and depart, so a new node cannot break them. */
function concernsShards(before: NodeRegistry | undefined, after: NodeRegistry): boolean {
  const fatesIn = ({ nodes }: NodeRegistry): readonly string[] =>
    nodes.map((each) => `${each.node} ${isDeparting(each)} ${each.replacedAt === undefined}`);
  const fates = fatesIn(after);
  return before === undefined || fatesIn(before).some((fate) => !fates.includes(fate));
}
