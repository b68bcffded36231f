/**
 * The invariants of the topology, by their numbers in docs/design/topology.md. Pure. They are checked before every
 * change commits, independently of the rules that are meant to keep them.
 */
import { nodeOf } from "@quipu/consensus";
import type { ShardMap } from "@quipu/routing";
import { groupsOf, initialMembersIn, shardOfGroup } from "../metadata/group-numbers.ts";
import { isDeparting, type NodeRegistry } from "./node-registry.ts";
import { hasReplicaOn, isMoving, type Placement, replicaNodes, replicasMax } from "./placement.ts";
import { publishedOf } from "./publishing.ts";
import { liveShards, type TopologyState } from "./state.ts";

/** Each entry is an invariant, and whether it holds. */
type Verdicts = Readonly<Record<string, boolean>>;

/** Describes each violation of an invariant by the nodes, or by one of these shards. Empty if there is none. */
export function violationsOf(state: TopologyState, shards: readonly number[] = liveShards(state)): readonly string[] {
  const broken = (subject: string, verdicts: Verdicts): readonly string[] =>
    Object.keys(verdicts).flatMap((invariant) => (verdicts[invariant] === true ? [] : `${subject}: ${invariant}`));
  const { registry, map } = state;
  const ofNodes = registry === undefined ? [] : broken("the nodes", judgeNodes(registry));
  if (map === undefined) return ofNodes;
  const ofShards = shards.filter((shard) => !map.hasEnded(shard));
  return [...ofNodes, ...ofShards.flatMap((shard) => broken(`shard ${shard}`, judgeShard(state, map, shard)))];
}

function judgeNodes({ nodes, nextNode }: NodeRegistry): Verdicts {
  const departing = nodes.filter(isDeparting);
  return {
    "T1, names and numbers are unique, and numbers are given out in order":
      areDistinct(nodes.map(({ name }) => name)) &&
      areDistinct(nodes.map(({ node }) => node)) &&
      nodes.every(({ node }) => node < nextNode),
    "T2, at most one node departs, and one stays":
      departing.length === 0 || (departing.length === 1 && nodes.length > 1),
  };
}

function judgeShard(state: TopologyState, map: ShardMap, shard: number): Verdicts {
  const { registry } = state;
  const [placement, chain, reserved] = [state.placementOf(shard), state.chainOf(shard), state.groupsOf(shard)];
  const removed = registry?.nodes.find((node) => isDeparting(node) && node.replacedAt === undefined);
  const isRegistered = (node: number): boolean => registry === undefined || state.nodes.includes(node);
  const split = map.splits.find((each) => each.shard === shard || each.child === shard);
  const merges = map.merges.filter(({ source, target }) => source === shard || target === shard);
  const splits = Number(split !== undefined) + Number(placement.split !== undefined);
  const groups = chain === undefined ? [] : groupsOf(chain);
  const laterVoters = groups.flatMap((group) =>
    chain !== undefined && group > placement.settled.group ? initialMembersIn(chain, group).map(nodeOf) : [],
  );
  return {
    "T3, its lists of nodes fit its phase":
      fitsPhase(state, placement) && (shard !== 0 || placement.phase === "everywhere"),
    "T4, it names only registered nodes": replicaNodes(placement).every(isRegistered),
    "T5, it is not placed on a node that is being removed": !placement.nodes.includes(removed?.node ?? 0),
    "T6, a split excludes moves, merges and other splits":
      splits + merges.length <= 1 && (splits === 0 || !isMoving(placement)),
    "T7, a new shard has the nodes of its parent until the split ends":
      split === undefined ||
      state.placementOf(split.shard).nodes.join() === state.placementOf(split.child).nodes.join(),
    "T8, the groups of its chain are its own, ascend, and are below the reserved ones":
      groups.every((group, at) => shardOfGroup(group) === shard && group > (groups[at - 1] ?? 0)) &&
      (groups.at(-1) ?? 0) < reserved.from &&
      reserved.from <= reserved.to + 1,
    "T9, the groups since it last settled were founded by nodes that still have a replica": laterVoters.every(
      (node) => isRegistered(node) && hasReplicaOn(placement, node),
    ),
    "T13, a recovery excludes new splits and merges, and covers both shards of an announced split":
      (placement.recovery === undefined ||
        (shard !== 0 && placement.split === undefined && merges.every(({ phase }) => phase !== "copying"))) &&
      (split === undefined ||
        state.placementOf(split.shard).recovery?.survivor === state.placementOf(split.child).recovery?.survivor),
    "T14, its log has nothing from before its last recovery":
      (chain?.segments[0]?.base ?? Infinity) > (placement.recoveredAt ?? 0),
    ...(state.datastore && judgePublished(state, shard)),
  };
}

function judgePublished(state: TopologyState, shard: number): Verdicts {
  const { checkpoints, lastUpload, uploader, child, parent } = publishedOf(state, shard);
  const isChild = state.map?.originOf(shard) !== undefined;
  const partner = child?.shard ?? parent;
  const [own, other] = [state.placementOf(shard), state.placementOf(partner ?? shard)];
  const [older, newer] = checkpoints;
  return {
    "T10, a split child has a checkpoint, or is tied to a parent whose checkpoints are from before the split":
      (!isChild ||
        checkpoints.length > 0 ||
        (parent !== undefined && publishedOf(state, parent).child?.shard === shard)) &&
      checkpoints.every(({ epoch }) => epoch < (child?.epoch ?? Infinity)),
    "T11, tied shards have the same nodes, and neither move nor merge":
      partner === undefined ||
      (own.nodes.join() === other.nodes.join() && !isMoving(own) && state.map?.mergeOf(shard) === undefined),
    "T12, its checkpoints ascend, and only a registered node uploads":
      (newer === undefined ||
        (older !== undefined && older.position <= newer.position && older.upload < newer.upload)) &&
      checkpoints.every(({ upload }) => upload <= lastUpload) &&
      (uploader === undefined || state.nodes.includes(uploader)),
  };
}

function fitsPhase({ datastore }: TopologyState, placement: Placement): boolean {
  const { phase, nodes, leaving, drained, origin } = placement;
  if (!areDistinct(replicaNodes(placement)) || (origin.length > 0 && phase !== "copying")) return false;
  if (phase === "everywhere") return nodes.length + drained.length === 0;
  const mayBeEmpty = datastore !== undefined && phase === "placed";
  if ((nodes.length < 1 && !mayBeEmpty) || nodes.length > replicasMax) return false;
  if (phase === "copying") return origin.every((node) => nodes.includes(node) || leaving.includes(node));
  return (phase === "placed") === (leaving.length + drained.length === 0);
}

function areDistinct(values: readonly unknown[]): boolean {
  return new Set(values).size === values.length;
}
