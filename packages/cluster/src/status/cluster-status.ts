/**
 * Builds the status of the cluster as one node sees it, from its own log and configuration, its links, and the other
 * nodes' reports.
 */
import { type Configuration, isVoter, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { clusterText, formatAddress, type PeerAddress } from "@quipu/core";
import { featureLevelMax } from "@quipu/state";
import type { ShardSplit, SlotRange } from "@quipu/routing";
import { moveText } from "../admin/move-shard.ts";
import type { ClusterNode } from "../node/cluster-node.ts";
import type { ReachedPeer } from "../peers/control-channel.ts";
import { latestPosition, type NodeReport, type ReceivedReport } from "../peers/node-report.ts";
import { needsNode } from "../topology/node-life.ts";
import type { NodeState, RegisteredNode } from "../topology/node-registry.ts";
import { isMoving, type Placement, replicaNodes } from "../topology/placement.ts";
import { noPlanning } from "../topology/planning.ts";
import { needsRepair, publishedOf } from "../topology/publishing.ts";
import { liveShards, type TopologyState } from "../topology/state.ts";
import type {
  ClusterPeerStatus,
  ClusterShardStatus,
  ClusterStatus,
  PlanningStatus,
  ShardMoveStatus,
} from "./node-status.ts";

type View = NonNullable<ClusterNode["view"]>;

export interface ClusterStatusParts {
  readonly name: string;
  readonly cluster: number;
  /** The URL of the cluster's datastore, if it has one. */
  readonly datastore?: string | undefined;
  /** The peer addresses that this process was started with, by name. A single node has no address. */
  readonly listed: ReadonlyMap<string, PeerAddress | undefined>;
  readonly peers: readonly ReachedPeer[];
  readonly node: ClusterNode | undefined;
  readonly view: View | undefined;
  readonly own: NodeReport | undefined;
  readonly reports: ReadonlyMap<string, ReceivedReport>;
  readonly waitingFor: string | undefined;
  readonly removal: string | undefined;
}

export function clusterStatus(parts: ClusterStatusParts): ClusterStatus {
  const { name, cluster, datastore, view, waitingFor, removal } = parts;
  const nodes = nodesOf(parts);
  const agreement = parts.node?.openShard?.status.agreement;
  return {
    id: cluster === 0 ? null : clusterText(cluster),
    name,
    ...(datastore === undefined ? {} : { datastore }),
    waitingFor: waitingFor ?? null,
    ...(removal === undefined ? {} : { removal }),
    role: view?.role ?? "none",
    term: view?.term ?? 0,
    leader: nodes.find(({ isLeader }) => isLeader)?.name ?? null,
    committedPosition: String(view?.committedPosition ?? 0),
    featureLevel: parts.node?.topology?.state.featureLevel ?? null,
    featureLevelMax: parts.node?.featureLevels.max ?? featureLevelMax,
    comparedPosition: String(agreement?.comparedUpTo ?? 0),
    divergences: agreement?.divergences ?? 0,
    nodes,
    shards: clusterShards({ node: parts.node, nodes, reports: reportsNow(parts) }),
    planning: planningStatus(parts.node, nodes, reportsNow(parts)),
  };
}

/** Returns the reports of this node and of all reachable nodes. */
function reportsNow({ own, reports, peers }: ClusterStatusParts): readonly NodeReport[] {
  const others = peers.flatMap(({ name, reachable }) => (reachable ? (reports.get(name) ?? []) : []));
  return own === undefined ? others : [own, ...others];
}

/** Lists the nodes in the node registry, oldest first, or, until there is one, the nodes that this process was started with. */
function nodesOf(parts: ClusterStatusParts): readonly ClusterPeerStatus[] {
  const { node, listed, peers } = parts;
  const nodeRegistry = node?.topology?.registry;
  const links = new Map(peers.map((peer) => [peer.name, peer]));
  const known =
    nodeRegistry?.nodes ?? [...listed].map(([name, address]) => ({ name, address, node: links.get(name)?.node ?? 0 }));
  const nodes = known.map((each) => nodeStatus(parts, each, links.get(each.name)));
  if (node?.topology !== undefined && nodeRegistry !== undefined) {
    const { state } = node.topology;
    return nodeRegistry.nodes.map((registered, at) => {
      const peer = nodes[at] as ClusterPeerStatus;
      const drainWaitsFor = peer.state === "draining" ? whyNotDrained(state, registered, peer, nodes) : undefined;
      return drainWaitsFor === undefined ? peer : { ...peer, drainWaitsFor };
    });
  }
  return nodes.toSorted((left, right) => (left.node ?? 0) - (right.node ?? 0) || left.name.localeCompare(right.name));
}

/** Describes what `quipu cluster drain` still waits for, as far as any node can tell. Undefined if the node is drained. */
function whyNotDrained(
  state: TopologyState,
  registered: RegisteredNode,
  { isLeader, membership }: ClusterPeerStatus,
  nodes: readonly ClusterPeerStatus[],
): string | undefined {
  const { length } = liveShards(state).filter((shard) => needsNode(state.placementOf(shard), registered));
  if (length > 0) return length === 1 ? "1 shard still needs it" : `${length} shards still need it`;
  if (isLeader) return "it still leads the cluster";
  const hasSuccessor = nodes.some((each) => each.membership === "learner" && each.isReady && each.state === undefined);
  return membership === "voter" && hasSuccessor ? "it still votes" : undefined;
}

interface KnownNode extends Pick<RegisteredNode, "name" | "node" | "labels" | "process"> {
  readonly address: PeerAddress | undefined;
  readonly state?: NodeState;
}

function nodeStatus(parts: ClusterStatusParts, known: KnownNode, link: ReachedPeer | undefined): ClusterPeerStatus {
  const { view, own, reports } = parts;
  const isOwn = known.name === parts.name;
  const isReachable = isOwn || link?.reachable === true;
  const report: ReceivedReport | undefined = isOwn ? own : isReachable ? reports.get(known.name) : undefined;
  const number = known.node === 0 && isOwn ? numberOf(parts) : known.node;
  const member = memberOfNode(view, number);
  // A report may be seconds old. What was committed since then is no lag.
  const committed = report?.latestPosition ?? latestPosition(view, reports.values());
  return {
    name: known.name,
    node: number === 0 ? null : number,
    member: member ?? null,
    address: known.address === undefined ? null : formatAddress(known.address),
    ...(known.labels === undefined || known.labels.length === 0 ? {} : { labels: known.labels }),
    ...standingOf(known, view === undefined ? "none" : membershipOf(view.configuration, member)),
    isLeader: member !== undefined && view?.leader === member,
    isReachable,
    through: link?.through ?? null,
    isReady: report?.ready ?? false,
    phase: report?.phase ?? null,
    version: report?.version ?? null,
    appliedPosition: report === undefined ? null : String(report.appliedPosition),
    lag: report === undefined ? null : Math.max(0, committed - report.committedPosition),
    roundTripMs: link?.roundTripMs ?? null,
    resp: report?.resp ?? null,
    http: report?.http ?? null,
    ...usageOf(report),
    ...(report?.differing === undefined ? {} : { differingSettings: report.differing }),
    ...(report?.secrets === undefined ? {} : { secrets: report.secrets }),
    ...(report?.failing === undefined ? {} : { failingControllers: report.failing }),
    ...(report?.sickness === undefined ? {} : { sickness: report.sickness }),
    ...(report?.stalled === undefined ? {} : { stalledShards: report.stalled }),
    ...(report?.shortage === undefined ? {} : { shortage: report.shortage }),
    ...(report?.refusing === undefined ? {} : { refusingShards: report.refusing }),
    problem: isOwn ? null : (link?.problem ?? null),
  };
}

type Standing = Pick<ClusterPeerStatus, "membership" | "state" | "isSuspected">;

/** A node in a datastore has a `process`. It has no vote, and drains only because it is stopping. */
function standingOf({ state = "active", process }: KnownNode, membership: Standing["membership"]): Standing {
  if (process === undefined) return { membership, ...(state === "active" ? {} : { state }) };
  return {
    membership: "member",
    ...(state === "active" ? {} : { state: state === "draining" ? "stopping" : state }),
    ...(process.isSuspected ? { isSuspected: true } : {}),
  };
}

function usageOf(report: NodeReport | undefined): Pick<ClusterPeerStatus, "usage"> {
  if (report?.work === undefined) return {};
  const { memoryMebibytes, memoryMebibytesMax, diskRoomMebibytes } = report.work;
  return { usage: { memoryMebibytes, memoryMebibytesMax, diskRoomMebibytes } };
}

function numberOf({ node }: ClusterStatusParts): number {
  return node === undefined ? 0 : nodeOf(node.member);
}

/**
 * Returns the member of a node. During a replacement a node has two members; then it returns the voter, or else the
 * last one.
 */
function memberOfNode(view: View | undefined, node: number): MemberId | undefined {
  if (view === undefined) return undefined;
  const { configuration } = view;
  const own = (member: MemberId): boolean => nodeOf(member) === node;
  return configuration.voters.find(own) ?? membersOf(configuration).findLast(own);
}

/** Returns the planning status. `node` is undefined until its logs are open. */
function planningStatus(
  node: ClusterNode | undefined,
  nodes: readonly ClusterPeerStatus[],
  reports: readonly NodeReport[],
): PlanningStatus {
  const { isPaused, autoscale, machines = [] } = node?.topology?.planning ?? noPlanning;
  // Prefer the leader's report, because the stored result may date from its last change.
  const recommendation =
    reports.find(({ work }) => work?.recommendation !== undefined)?.work?.recommendation ?? autoscale?.recommendation;
  const draining = node?.topology?.draining ?? [];
  return {
    isPaused,
    ...(node?.topology === undefined ? {} : { replicas: node.topology.replicas }),
    // Only the leader of the cluster has remarks.
    remarks: reports.flatMap(({ work }) => work?.remarks ?? []),
    draining: nodes
      .filter((each) => each.node !== null && each.state !== "stopping" && draining.includes(each.node))
      .map(({ name }) => name),
    machines,
    autoscale:
      autoscale === null
        ? null
        : {
            min: autoscale.min,
            max: autoscale.max,
            wanted: recommendation?.wanted ?? null,
            reason: recommendation?.reason ?? null,
          },
  };
}

/** Returns the role of a member in a configuration, as `quipu status` prints it. */
function membershipOf(configuration: Configuration, member: MemberId | undefined): "voter" | "learner" | "none" {
  if (member === undefined) return "none";
  if (isVoter(configuration, member)) return "voter";
  return configuration.learners.includes(member) ? "learner" : "none";
}

export interface ClusterShardsParts {
  /** Undefined until the node's logs are open. */
  readonly node: ClusterNode | undefined;
  readonly nodes: readonly ClusterPeerStatus[];
  /** The reports of this node and of all reachable nodes. */
  readonly reports: readonly NodeReport[];
}

function clusterShards({ node, nodes, reports }: ClusterShardsParts): readonly ClusterShardStatus[] {
  const shards = node?.openShards;
  if (node === undefined || shards === undefined) return [];
  const names = new Map(nodes.map(({ node: number, name }) => [number, name]));
  const nameOf = (member: MemberId): string => names.get(nodeOf(member)) ?? `node ${nodeOf(member)}`;
  const loads = new Map<number, number>();
  for (const { loads: ofNode = [] } of reports) {
    for (const [shard, perSecond] of ofNode) loads.set(shard, (loads.get(shard) ?? 0) + perSecond);
  }
  const lost = new Set(reports.flatMap((report) => report.lost ?? []));
  const voters = node.view?.configuration.voters ?? [];
  const nameOfNode = (number: number): string => names.get(number) ?? `node ${number}`;
  const running = new Set(nodes.filter(({ isReachable }) => isReachable).map(({ node: number }) => number));
  return shards.map.shards.map((shard) => {
    const { leader, term } = leadershipOf(node, shard, reports);
    const placement = node.placementOf(shard);
    const replicas =
      placement.phase === "everywhere"
        ? (node.logOf(shard).members ?? voters).map(nameOf)
        : replicaNodes(placement).map(nameOfNode);
    const merge = node.topology?.map?.merges.find(({ source }) => source === shard);
    const agreement = shards.find(shard)?.status.agreement;
    return {
      shard,
      slots: shards.map.rangesOf(shard).map(({ first, last }) => ({ first, last })),
      leader: leader === undefined ? null : nameOf(leader),
      term,
      replicas: replicas.sort((left, right) => left.localeCompare(right)),
      move: isMoving(placement) ? moveOf(placement, nameOfNode, running) : null,
      split: splitOf(node.topology?.map?.splitOf(shard) ?? shards.map.splitOf(shard), placement),
      merge: merge === undefined ? null : { phase: merge.phase, into: merge.target },
      ...(leader === undefined && lost.has(shard) && { isMajorityLost: true }),
      ...(waitsBeforeDamage(node, shard, reports) && { isLogDamaged: true }),
      ...(placement.recovery && { recoversFrom: nameOf(placement.recovery.survivor) }),
      commandsPerSecond: loads.get(shard) ?? 0,
      followers: followersOf(node, shard).map(({ member, lag }) => ({ name: nameOf(member), lag })),
      divergences: agreement?.divergences ?? 0,
      disputed: agreement?.undecided !== undefined,
    };
  });
}

function waitsBeforeDamage({ topology }: ClusterNode, shard: number, reports: readonly NodeReport[]): boolean {
  if (topology === undefined || !needsRepair(publishedOf(topology.state, shard))) return false;
  return reports.every(({ unserved }) => unserved?.includes(shard) === true);
}

function splitOf(announced: ShardSplit | undefined, { split }: Placement): ClusterShardStatus["split"] {
  const slots = (announced ?? split)?.leaving.ranges.map(([first, last]) => ({ first, last }));
  if (slots === undefined) return null;
  return { phase: announced === undefined ? "preparing" : "announced", shard: announced?.child ?? null, slots };
}

/** Returns the leader of a shard's log. If all replicas are on other nodes, it relies on their latest reports. */
export function leadershipOf(
  node: ClusterNode,
  shard: number,
  reports: Iterable<NodeReport>,
): Pick<ReturnType<ClusterNode["leadershipOf"]>, "leader" | "term"> {
  const known = node.leadershipOf(shard);
  const { phase, nodes } = node.placementOf(shard);
  if (known.leader !== undefined || phase === "everywhere") return known;
  // A replica that has left the group hears no leader, although its term goes on.
  const term = (nodes.includes(nodeOf(node.member)) ? known.term : 0) as typeof known.term;
  let newest: Pick<typeof known, "leader" | "term"> = { leader: undefined, term };
  const all = [...reports];
  // After a hand-over, the report of the old leader may come long before that of the new one.
  for (const { leaders = [] } of all) {
    const [, reported = 0, leader] = leaders.find(([number]) => number === shard) ?? [];
    if (reported > newest.term && all.some(({ member, lost }) => member === leader && lost?.includes(shard) !== true))
      newest = { leader: leader as MemberId, term: reported as typeof known.term };
  }
  return newest;
}

/** Returns the slots that each node leads, by its number, as far as `node` knows. */
export function slotsByLeader(
  node: ClusterNode,
  reports: readonly NodeReport[],
): ReadonlyMap<number, readonly SlotRange[]> {
  const led = new Map<number, readonly SlotRange[]>();
  const map = node.openShards?.map;
  if (map === undefined || node.view === undefined) return led;
  for (const shard of map.shards) {
    if (map.rangesOf(shard).length === 0) continue;
    const { leader } = leadershipOf(node, shard, reports);
    if (leader !== undefined) led.set(nodeOf(leader), [...(led.get(nodeOf(leader)) ?? []), ...map.rangesOf(shard)]);
  }
  return led;
}

function moveOf(
  placement: Placement,
  nameOf: (node: number) => string,
  running: ReadonlySet<number | null>,
): ShardMoveStatus {
  const { nodes, leaving, drained, reason, sinceMs } = placement;
  const state = moveText(placement, nameOf, (node) => running.has(node));
  const phase = placement.phase === "copying" ? "copying" : "releasing";
  return { phase, to: nodes.map(nameOf), from: [...leaving, ...drained].map(nameOf), state, reason, sinceMs };
}

/**
 * Returns the lag of each follower of a shard. The list is empty unless this node leads the shard, since only the
 * leader knows.
 */
function followersOf(node: ClusterNode, shard: number): readonly { readonly member: MemberId; readonly lag: number }[] {
  const { group } = node.logOf(shard);
  if (group?.leadership.role !== "leader") return [];
  const { last, progress } = group.inspect();
  return progress.map(({ member, match }) => ({ member, lag: last - match }));
}
