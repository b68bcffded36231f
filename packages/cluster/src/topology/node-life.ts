/**
 * The life of a node in its cluster: its states, and every change of the node registry. Pure.
 *
 *     admitNode                 addNode
 *         │                        │
 *         ▼       updateNode       ▼        drainNode
 *      joining ───────────────► active ──────────────► draining
 *                               ▲  │   ◄──────────────     │
 *                               │  │       cancelDrain     │
 *                   cancelDrain │  ▼ decommissionNode      │ decommissionNode
 *                          decommissioning ◄───────────────┘
 *                                  │ beginLeaving: no shard needs it
 *     ─ point of no return ─ ─ ─ ─ ▼ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─ ─
 *                               leaving
 *                                  │ finishLeaving: it is in no log, and not in the metadata group
 *                                  ▼
 *                  not registered, or active again if it was replaced
 *
 * - `joining`: it has never served. It can be drained and decommissioned too; a cancellation brings it back here.
 * - `draining`: it gets no replicas, votes or leaderships, and gives up those that other nodes can take.
 * - `decommissioning`: the same, and it leaves as soon as every shard can do without it.
 * - `leaving`: the logs drop it, and then the metadata group. It keeps its links meanwhile, and cannot rejoin.
 *
 * Operators request the changes above the line, except `beginLeaving`. {@link nextNodeStep} chooses the others.
 *
 * A shard that is on all nodes never moves, but its log may need a node for its majority or its data. So each step of
 * a drain or a removal enters the node in `leaving` of these shards, and the leader of each log releases it from there.
 */
import { nodeOf } from "@quipu/consensus";
import {
  clusterNodesMax,
  formatAddress,
  isLoopback,
  isSameAddress,
  type PeerAddress,
  type QuipuError,
  unreachable,
} from "@quipu/core";
import {
  hasNeverServed,
  isDeparting,
  nodeNamed,
  nodeNumberAt,
  nodeNumbered,
  type NodeRegistry,
  noRegistry,
  type RegisteredNode,
  unknownNodeText,
} from "./node-registry.ts";
import { ascending, hasReplicaOn, type Placement, replicaNodes } from "./placement.ts";
import { busy, liveShards, noWrites, refuse, type TopologyState, type TopologyWrites } from "./state.ts";

interface AdmitNode {
  readonly type: "admitNode";
  /** The name of the new node, or null to let the cluster choose one. */
  readonly name: string | null;
  readonly address: PeerAddress;
  readonly labels: readonly string[];
  /** The address of the registered node of that name, if it was found to be down. The new node takes its place. */
  readonly from?: PeerAddress | undefined;
}

export interface DecommissionNode {
  readonly type: "decommissionNode";
  readonly node: number;
  /** The node keeps its name and its placements for another machine at this address. */
  readonly replacedAt?: PeerAddress | undefined;
  /** For a replacement: the node's count of them when it was requested. It has no effect on a later machine. */
  readonly replacements?: number | undefined;
  /** For a replacement: the node's address when it was requested. A machine that has joined since is not replaced. */
  readonly from?: PeerAddress | undefined;
  /** For a replacement: the nodes that run. Absent if the operator has declared the node's data lost. */
  readonly running?: readonly number[] | undefined;
}

export type NodeChange =
  | AdmitNode
  | DecommissionNode
  | { readonly type: "addNode" | "moveNode"; readonly name: string; readonly address: PeerAddress }
  /** Records what a node has reported. It has no effect if the registered address is no longer `from`. */
  | {
      readonly type: "updateNode";
      readonly node: number;
      readonly from: PeerAddress;
      readonly address: PeerAddress;
      readonly labels: readonly string[];
      readonly hasServed: boolean;
    }
  | { readonly type: "drainNode" | "cancelDrain" | "beginLeaving"; readonly node: number }
  /** The metadata group has dropped the node. It has no effect on the machine of a later replacement. */
  | { readonly type: "finishLeaving"; readonly node: number; readonly replacements: number };

/** Returns the writes of a change of the node registry. Throws as {@link writesOf} describes. */
export function changeNode(state: TopologyState, change: NodeChange): TopologyWrites {
  const { registry } = state;
  if (registry === undefined) throw noRegistry();
  if (change.type === "admitNode") return admit(registry, change);
  if ("name" in change) return enter(registry, change);
  const node = nodeNumbered(registry, change.node);
  // It has left, which is as far as any request about it can go.
  if (node === undefined) return noWrites;
  const become = (changed: Partial<RegisteredNode>): TopologyWrites => withNode(registry, { ...node, ...changed });
  const wasJoining = hasNeverServed(node) || undefined;
  switch (change.type) {
    case "updateNode": {
      const { from, address, labels, hasServed } = change;
      if (!isSameAddress(node.address, from)) return noWrites;
      const served = { state: node.state === "joining" ? "active" : node.state, wasJoining: undefined };
      return become({ address, labels, ...(hasServed && served) });
    }
    case "drainNode":
      if (isDeparting(node)) throw refuse(`${node.name} is already being ${departureOf(node)}`);
      return { ...become({ state: "draining", wasJoining }), ...askLogs(state, node.node, true) };
    case "cancelDrain":
      if (node.state === "leaving")
        throw refuse(`${node.name} is being ${departureOf(node)}; it is too late to cancel`);
      return { ...withNode(registry, staying(node)), ...askLogs(state, node.node, false) };
    case "decommissionNode":
      if ((change.replacements ?? Infinity) < (node.replacements ?? 0)) return noWrites;
      if (!isSameAddress(node.address, change.from ?? node.address))
        throw refuse(`${node.name} has just started at ${formatAddress(node.address)}, so it was not replaced`);
      if (!mayDepart(state, registry, node.name, change)) return noWrites;
      if (change.running !== undefined) requireCopies(state, node, change.running);
      return {
        ...become({ state: "decommissioning", wasJoining, replacedAt: change.replacedAt }),
        ...askLogs(state, node.node, true),
      };
    case "beginLeaving":
      if (node.state !== "decommissioning" || shardThatNeeds(state, node) !== undefined) return noWrites;
      return { ...become({ state: "leaving" }), ...askLogs(state, node.node, true) };
    case "finishLeaving":
      if (node.state !== "leaving" || shardThatNeeds(state, node) !== undefined) return noWrites;
      if (change.replacements !== (node.replacements ?? 0)) return noWrites;
      if (node.replacedAt === undefined)
        return { registry: { ...registry, nodes: registry.nodes.filter((each) => each !== node) } };
      return become({
        ...staying(node),
        state: "active",
        address: node.replacedAt,
        replacements: change.replacements + 1,
      });
    default:
      return unreachable(change);
  }
}

/** Returns the node without its drain, removal or replacement. */
export function staying(node: RegisteredNode): RegisteredNode {
  return { ...node, state: hasNeverServed(node) ? "joining" : "active", wasJoining: undefined, replacedAt: undefined };
}

/** The next step of the node that is being removed or replaced. */
export type NodeStep =
  | Extract<NodeChange, { node: number }>
  /** The leader takes the node out of the metadata group. */
  | { readonly type: "removeMembers"; readonly node: number };

/**
 * Returns the next step of the departing node, or undefined if there is none or it has to wait for a shard. `members`
 * are the nodes in the committed configuration of the metadata group.
 */
export function nextNodeStep(state: TopologyState, members: readonly number[]): NodeStep | undefined {
  const departing = state.registry?.nodes.find(isDeparting);
  if (departing === undefined || shardThatNeeds(state, departing) !== undefined) return undefined;
  const { node, replacements = 0 } = departing;
  if (departing.state === "decommissioning") return { type: "beginLeaving", node };
  return members.includes(node) ? { type: "removeMembers", node } : { type: "finishLeaving", node, replacements };
}

/** Returns a shard that has not given up the node yet. One with listed nodes keeps a node that is being replaced. */
export function shardThatNeeds(state: TopologyState, node: RegisteredNode): number | undefined {
  return liveShards(state).find((shard) => needsNode(state.placementOf(shard), node));
}

export function needsNode(placement: Placement, { node, replacedAt }: RegisteredNode): boolean {
  return replicaNodes(placement).includes(node) && (placement.phase === "everywhere" || replacedAt === undefined);
}

/** Returns "removed" or "replaced", for messages. */
function departureOf({ replacedAt }: RegisteredNode): string {
  return replacedAt === undefined ? "removed" : "replaced";
}

/** Returns false if the same departure has begun already. Throws if it cannot begin now. */
function mayDepart(state: TopologyState, registry: NodeRegistry, name: string, change: DecommissionNode): boolean {
  const { node, replacedAt } = change;
  const other = registry.nodes.find(isDeparting);
  if (other?.node === node && JSON.stringify(other.replacedAt) === JSON.stringify(replacedAt)) return false;
  if (other !== undefined) {
    const cancel = other.state === "leaving" ? "" : `, or cancel that: quipu cluster drain ${other.name} --cancel`;
    throw busy(`${other.name} is being ${departureOf(other)}; retry when it is done${cancel}`);
  }
  if (registry.nodes.length === 1) throw refuse(`${name} is the last node in the cluster. Add another node first`);
  if (replacedAt !== undefined) requireFree(registry, name, replacedAt);
  const shards = liveShards(state).filter((shard) => {
    const { nodes, recovery } = state.placementOf(shard);
    return nodes.includes(node) || (recovery !== undefined && nodeOf(recovery.survivor) === node);
  });
  if (shards.length === 0 || replacedAt !== undefined) return true;
  const which = shards.length === 1 ? `shard ${shards[0]}` : `${shards.length} shards`;
  throw refuse(`${name} has a replica of ${which}; first run: quipu cluster drain ${name}`);
}

/**
 * Throws INVALID_ARGUMENT if a shard with listed nodes depends on the node, because a replacement does not wait for such
 * shards. A node that is down is no help to their majority, but it may return with the only copy.
 */
function requireCopies(state: TopologyState, { node, name }: RegisteredNode, running: readonly number[]): void {
  const isAlive = running.includes(node);
  const shard = liveShards(state).find((each) => {
    const placement = state.placementOf(each);
    const { phase, nodes } = placement;
    if (phase === "everywhere" || !hasReplicaOn(placement, node)) return false;
    const others = nodes.filter((other) => other !== node && (!isAlive || running.includes(other)));
    return isAlive ? phase !== "placed" || 2 * others.length <= nodes.length : others.length === 0;
  });
  if (shard === undefined) return;
  const advice = isAlive
    ? "drain it first, or stop it if its data is permanently lost"
    : "start it, or add --force if its data is permanently lost";
  throw refuse(`shard ${shard} needs ${name} for its majority or its only copy; ${advice}`);
}

/** Asks the logs on all nodes to release the node, or withdraws that request. */
function askLogs(state: TopologyState, node: number, isAsked: boolean): TopologyWrites {
  // A log in a datastore needs no node.
  if (state.datastore !== undefined) return noWrites;
  const placements = new Map<number, Placement>();
  for (const shard of liveShards(state)) {
    const placement = state.placementOf(shard);
    if (placement.phase !== "everywhere" || !(isAsked || placement.leaving.includes(node))) continue;
    const others = placement.leaving.filter((each) => each !== node);
    const leaving = isAsked ? ascending([...others, node]) : others;
    placements.set(shard, { ...placement, leaving, revision: placement.revision + 1 });
  }
  return { placements };
}

// Names and addresses

/** Registers a node that an operator will start, or changes the address of one. */
function enter(registry: NodeRegistry, { type, name, address }: Extract<NodeChange, { name: string }>): TopologyWrites {
  const known = nodeNamed(registry, name);
  if (type === "moveNode" && known === undefined) throw refuse(unknownNodeText(name));
  if (type === "addNode" && known !== undefined && !isSameAddress(known.address, address)) {
    const where = formatAddress(known.address);
    throw refuse(`${name} is already in the cluster at ${where}; to move it, run: quipu cluster set-address`);
  }
  requireFree(registry, name, address);
  if (known !== undefined) return withNode(registry, { ...known, address });
  return withNewNode(registry, { name, address, state: "active" });
}

/**
 * Registers a joining node. A node is recognized by its address: if it repeats its request, or returns with an empty
 * disk, it gets its former name and number.
 */
function admit(registry: NodeRegistry, { name, address, labels, from }: AdmitNode): TopologyWrites {
  const there = registry.nodes.find((node) => isSameAddress(node.address, address));
  const former = name === null ? there : nodeNamed(registry, name);
  if (there !== undefined && former !== there) {
    const removal = `If ${there.name} is permanently gone, run: quipu cluster remove ${there.name}`;
    throw refuse(`${formatAddress(address)} is the address of ${there.name}, not of a node named ${name}. ${removal}`);
  }
  const isDown = former !== undefined && from !== undefined && isSameAddress(former.address, from);
  if (former !== undefined && former !== there && !isDown) throw mayBeRunning(former);
  // A machine that joined now would be taken out in place of the old one.
  if (former !== undefined && isDeparting(former))
    throw busy(`${former.name} is being ${departureOf(former)}; retry in a moment`);
  requireSameReach(registry, address);
  const reported = { address, labels: labels.length === 0 ? undefined : labels };
  if (former !== undefined) return withNode(registry, { ...former, ...reported });
  return withNewNode(registry, { name: name ?? freeName(registry), ...reported, state: "joining" });
}

/** Returns the error after which a node retries to join under the name of this one. */
export function mayBeRunning({ name, address }: RegisteredNode): QuipuError {
  return busy(
    `another node named ${name} may be running at ${formatAddress(address)}; stop it if this node replaces it`,
  );
}

export function withNode(registry: NodeRegistry, changed: RegisteredNode): TopologyWrites {
  const nodes = registry.nodes.map((each) => (each.node === changed.node ? changed : each));
  return { registry: { ...registry, nodes } };
}

/** Numbers are given out in a circle, so one is used again only after hundreds of other nodes have come. */
export function withNewNode({ nodes, nextNode }: NodeRegistry, entry: Omit<RegisteredNode, "node">): TopologyWrites {
  if (nodes.length >= clusterNodesMax) throw refuse(`the cluster has ${clusterNodesMax} nodes, which is the maximum`);
  for (let count = nextNode; ; count++) {
    const node = nodeNumberAt(count);
    if (nodes.every((each) => each.node !== node))
      return { registry: { nodes: [...nodes, { ...entry, node }], nextNode: count + 1 } };
  }
}

/** Returns the default name of the next node, such as n4 for node 4, with a suffix if another node has that name. */
export function freeName(registry: NodeRegistry): string {
  const base = `n${registry.nextNode}`;
  let name = base;
  for (let suffix = 2; nodeNamed(registry, name) !== undefined; suffix++) name = `${base}-${suffix}`;
  return name;
}

function requireFree(registry: NodeRegistry, name: string, address: PeerAddress): void {
  const owner = registry.nodes.find((node) => node.name !== name && isSameAddress(node.address, address));
  if (owner !== undefined) throw refuse(`${formatAddress(address)} is the address of ${owner.name}`);
}

/**
 * Refuses a mix of loopback and other addresses. An address such as 127.0.0.1 works only if all nodes are on one
 * machine.
 */
function requireSameReach(registry: NodeRegistry, address: PeerAddress): void {
  const different = registry.nodes.find((node) => isLoopback(node.address.host) !== isLoopback(address.host));
  if (different === undefined) return;
  const isOwn = isLoopback(address.host);
  const [wrong, who] = isOwn ? [address, "this node"] : [different.address, different.name];
  const advice = `Start ${who} with --advertise HOST, using an address that the other machines can reach`;
  throw refuse(`${who} is known as ${formatAddress(wrong)}, which is reachable only from its own machine. ${advice}`);
}
