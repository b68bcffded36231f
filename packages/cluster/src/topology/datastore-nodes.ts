/**
 * The life of a node in a datastore, and who leads there. Pure. A node is one process: it enters by itself, and it never
 * comes back. Since the datastore has all data, any node can be evicted at any moment.
 *
 *      enterNode             updateNode             drainNode
 *     ───────────► joining ────────────► active ───────────────► draining     (it is stopping)
 *                     └─────────────────────┴───────────────────────┘
 *                       suspectNode │ ▲ refuteSuspicion             │
 *                                   ▼ │                             │ evictNode, by itself
 *                                 suspected ──────────────────► not registered
 *                                             evictNode, by a peer that has waited in vain
 *
 * A shard whose last node was evicted is an *orphan*. It goes to a node with room for it as soon as there is one (orphans.ts).
 */
import { type MemberId, memberOf } from "@quipu/consensus";
import { isSameAddress, type PeerAddress, unreachable } from "@quipu/core";
import { freeName, withNewNode, withNode } from "./node-life.ts";
import { type NodeProcess, nodeNamed, nodeNumbered, type NodeRegistry, type RegisteredNode } from "./node-registry.ts";
import { withOrphansPlaced } from "./orphans.ts";
import { type Placement, replicaNodes } from "./placement.ts";
import type { Published } from "./published.ts";
import { publishedOf } from "./publishing.ts";
import { copied } from "./shard-life.ts";
import { busy, liveShards, noWrites, requireFeatureLevel, type TopologyState, type TopologyWrites } from "./state.ts";

export interface EnterNode extends Pick<NodeProcess, "generation" | "memoryBytes" | "featureLevelMax"> {
  readonly type: "enterNode";
  /** The name of the new node, or null to let the cluster choose one. */
  readonly name: string | null;
  readonly address: PeerAddress;
  readonly labels: readonly string[];
}

/** The changes of a member have no effect on a later process with its node number. */
export type DatastoreNodeChange =
  | EnterNode
  /** A node also gets room when its shards shrink or move. */
  | { readonly type: "placeOrphans" }
  | { readonly type: "refuteSuspicion"; readonly member: MemberId }
  /** A sick node leaves its leaderships to the other replicas, or takes them back. Or its memory limit has changed. */
  | {
      readonly type: "updateProcess";
      readonly member: MemberId;
      readonly isAside: boolean;
      readonly memoryBytes: number;
    }
  /** `suspicion` counts the suspicions of the member, from 1. */
  | { readonly type: "suspectNode"; readonly member: MemberId; readonly suspicion: number }
  /** With a `suspicion`, it has no effect once the member has refuted that. */
  | { readonly type: "evictNode"; readonly member: MemberId; readonly suspicion?: number };

export function memberOfNode({ node, process }: RegisteredNode): MemberId {
  return memberOf(node, process?.generation ?? 0);
}

export function registeredAs(registry: NodeRegistry | undefined, member: MemberId): RegisteredNode | undefined {
  return registry?.nodes.find((each) => memberOfNode(each) === member);
}

/** Returns the entry that this request has made, if it has taken effect. */
export function enteredBy(registry: NodeRegistry | undefined, request: EnterNode): RegisteredNode | undefined {
  const isIt = ({ process, address }: RegisteredNode): boolean =>
    process?.generation === request.generation && isSameAddress(address, request.address);
  return registry?.nodes.find(isIt);
}

/** Returns the writes of a change of the nodes in a datastore. Throws as {@link writesOf} describes. */
export function changeDatastoreNode(state: TopologyState, change: DatastoreNodeChange): TopologyWrites {
  const registry = state.registry ?? { nodes: [], nextNode: 1 };
  if (change.type === "enterNode") {
    requireFeatureLevel(state, change.featureLevelMax);
    return withOrphansPlaced(state, enter(registry, change));
  }
  if (change.type === "placeOrphans") return withOrphansPlaced(state, noWrites);
  const node = registeredAs(registry, change.member);
  if (node?.process === undefined) return noWrites;
  const { process } = node;
  switch (change.type) {
    case "suspectNode":
      if (process.isSuspected || change.suspicion !== process.suspicions + 1) return noWrites;
      return withNode(registry, { ...node, process: { ...process, isSuspected: true, suspicions: change.suspicion } });
    case "refuteSuspicion":
      if (!process.isSuspected) return noWrites;
      return withNode(registry, { ...node, process: { ...process, isSuspected: false } });
    case "updateProcess": {
      const { isAside, memoryBytes } = change;
      if ((process.isAside ?? false) === isAside && process.memoryBytes === memoryBytes) return noWrites;
      return withNode(registry, { ...node, process: { ...process, isAside: isAside || undefined, memoryBytes } });
    }
    case "evictNode": {
      const isRefuted = !process.isSuspected || change.suspicion !== process.suspicions;
      if (change.suspicion !== undefined && isRefuted) return noWrites;
      return withOrphansPlaced(state, evict(state, registry, node));
    }
    default:
      return unreachable(change);
  }
}

/** Addresses need not differ: on some platforms, all instances have the same one and cannot reach each other. */
function enter(registry: NodeRegistry, request: EnterNode): TopologyWrites {
  const { name, address, labels, generation, memoryBytes, featureLevelMax } = request;
  if (enteredBy(registry, request) !== undefined) return noWrites;
  if (name !== null && nodeNamed(registry, name) !== undefined) throw busy(`another node is named ${name}`);
  let seat = 1;
  while (registry.nodes.some(({ process }) => process?.seat === seat)) seat++;
  return withNewNode(registry, {
    name: name ?? freeName(registry),
    address,
    labels: labels.length === 0 ? undefined : labels,
    state: "joining",
    process: { generation, memoryBytes, featureLevelMax, seat, suspicions: 0, isSuspected: false },
  });
}

function evict(state: TopologyState, registry: NodeRegistry, evicted: RegisteredNode): TopologyWrites {
  const [placements, published] = [new Map<number, Placement>(), new Map<number, Published>()];
  for (const shard of liveShards(state)) {
    const [placement, present] = [state.placementOf(shard), publishedOf(state, shard)];
    if (replicaNodes(placement).includes(evicted.node)) placements.set(shard, withoutNode(placement, evicted));
    if (present.uploader === evicted.node) published.set(shard, { ...present, uploader: undefined });
  }
  return { registry: { ...registry, nodes: registry.nodes.filter((each) => each !== evicted) }, placements, published };
}

function withoutNode(placement: Placement, { node, name }: RegisteredNode): Placement {
  const others = (nodes: readonly number[]): readonly number[] => nodes.filter((each) => each !== node);
  const { nodes, leaving, drained, origin, revision } = placement;
  const lists = { nodes: others(nodes), leaving: others(leaving), drained: others(drained), origin: others(origin) };
  // A move without an origin came from all nodes, and would return there if it were cancelled.
  if (origin.length > 0 && lists.origin.length === 0) lists.origin = lists.nodes;
  const rest = { ...placement, ...lists, revision: revision + 1 };
  if (rest.nodes.length > 0) return rest.phase === "copying" ? rest : copied(rest);
  // A move has lost all its targets. One of the old replicas, which are still warm, keeps the shard.
  const [keeper] = [...rest.leaving, ...rest.drained];
  const isOther = (each: number): boolean => each !== keeper;
  return copied({
    ...rest,
    nodes: keeper === undefined ? [] : [keeper],
    leaving: rest.leaving.filter(isOther),
    drained: rest.drained.filter(isOther),
    reason: `${name} left`,
  });
}

/** True if a shard is served by no staying node except this one, although there are others that could take it. */
export function isOnlyReplica(state: TopologyState, node: number): boolean {
  const stays = (each: RegisteredNode): boolean =>
    each.node !== node &&
    each.state !== "draining" &&
    each.process?.isSuspected !== true &&
    each.process?.isAside !== true;
  const others = (state.registry?.nodes ?? []).filter(stays).map((each) => each.node);
  const isAlone = (placement: Placement): boolean => {
    const serving = placement.phase === "copying" && placement.origin.length > 0 ? placement.origin : placement.nodes;
    return serving.includes(node) && !serving.some((each) => others.includes(each));
  };
  return others.length > 0 && liveShards(state).some((shard) => isAlone(state.placementOf(shard)));
}

/** Returns the node that leads the cluster: the oldest of the fittest. */
export function clusterLeaderOf(registry: NodeRegistry | undefined): RegisteredNode | undefined {
  return fittestOf(registry?.nodes ?? []);
}

/** Returns the node that leads a shard: the first of the fittest. `placement` must list its nodes, even if it is on all. */
export function shardLeaderOf(registry: NodeRegistry | undefined, placement: Placement): RegisteredNode | undefined {
  const { origin, nodes, leaving } = placement;
  return fittestOf([...origin, ...nodes, ...leaving].flatMap((node) => nodeNumbered(registry, node) ?? []));
}

function fittestOf(nodes: readonly RegisteredNode[]): RegisteredNode | undefined {
  const trusted = nodes.filter(({ process }) => process?.isSuspected !== true);
  const inState = (wanted: RegisteredNode["state"]) =>
    trusted.find(({ state, process }) => state === wanted && process?.isAside !== true);
  return inState("active") ?? inState("joining") ?? inState("draining") ?? trusted[0] ?? nodes[0];
}
