/**
 * Builds the status of the cluster as one node sees it, from its own log and configuration, its links, and the other
 * nodes' reports.
 */
import {
  type ClusterNode,
  type NodeReport,
  noPlanning,
  planningOf,
  type ReachedPeer,
  type RegisteredNode,
  registryOf,
} from "@quipu/cluster";
import { type Configuration, isVoter, type MemberId, membersOf, nodeOf } from "@quipu/consensus";
import { formatAddress, type PeerAddress } from "@quipu/core";
import { clusterText } from "@quipu/platform/peers/handshake";
import type { ClusterNodeStatus, ClusterStatus, PlanningStatus } from "../status/node-status.ts";
import { clusterShards } from "./cluster-shards.ts";

type View = NonNullable<ClusterNode["view"]>;

export interface ClusterStatusParts {
  readonly name: string;
  readonly cluster: number;
  /** The peer addresses that this process was started with, by name. A single node has no address. */
  readonly listed: ReadonlyMap<string, PeerAddress | undefined>;
  readonly peers: readonly ReachedPeer[];
  readonly node: ClusterNode | undefined;
  readonly view: View | undefined;
  readonly own: NodeReport | undefined;
  readonly reports: ReadonlyMap<string, NodeReport>;
  readonly waitingFor: string | undefined;
  readonly removal: string | undefined;
}

export function clusterStatus(parts: ClusterStatusParts): ClusterStatus {
  const { name, cluster, view, waitingFor, removal } = parts;
  const nodes = nodesOf(parts);
  const agreement = parts.node?.openShard?.status.agreement;
  return {
    id: cluster === 0 ? null : clusterText(cluster),
    name,
    waitingFor: waitingFor ?? null,
    ...(removal === undefined ? {} : { removal }),
    role: view?.role ?? "none",
    term: view?.term ?? 0,
    leader: nodes.find(({ isLeader }) => isLeader)?.name ?? null,
    committedPosition: String(view?.committedPosition ?? 0),
    featureLevel: agreement?.featureLevel ?? 1,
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

/** Lists the nodes in the node registry or, until there is one, the nodes that this process was started with. */
function nodesOf(parts: ClusterStatusParts): readonly ClusterNodeStatus[] {
  const { node, listed, peers } = parts;
  const nodeRegistry = node === undefined ? undefined : registryOf(node.machine);
  const links = new Map(peers.map((peer) => [peer.name, peer]));
  const known =
    nodeRegistry?.nodes ?? [...listed].map(([name, address]) => ({ name, address, node: links.get(name)?.node ?? 0 }));
  return known
    .map((each) => nodeStatus(parts, each, links.get(each.name)))
    .toSorted((left, right) => (left.node ?? 0) - (right.node ?? 0) || left.name.localeCompare(right.name));
}

function nodeStatus(
  parts: ClusterStatusParts,
  known: Pick<RegisteredNode, "name" | "node" | "labels"> & { readonly address: PeerAddress | undefined },
  link: ReachedPeer | undefined,
): ClusterNodeStatus {
  const { view, own, reports } = parts;
  const isOwn = known.name === parts.name;
  const isReachable = isOwn || link?.reachable === true;
  const report = isOwn ? own : isReachable ? reports.get(known.name) : undefined;
  const number = known.node === 0 && isOwn ? numberOf(parts) : known.node;
  const member = memberOfNode(view, number);
  const committed = Math.max(
    view?.committedPosition ?? 0,
    ...[...reports.values()].map((each) => each.committedPosition),
  );
  return {
    name: known.name,
    node: number === 0 ? null : number,
    member: member ?? null,
    address: known.address === undefined ? null : formatAddress(known.address),
    ...(known.labels === undefined || known.labels.length === 0 ? {} : { labels: known.labels }),
    standing: view === undefined ? "none" : standingOf(view.configuration, member),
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
    ...(report?.differing === undefined ? {} : { differingSettings: report.differing }),
    ...(report?.failing === undefined ? {} : { failingControllers: report.failing }),
    problem: isOwn ? null : (link?.problem ?? null),
  };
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
  nodes: readonly ClusterNodeStatus[],
  reports: readonly NodeReport[],
): PlanningStatus {
  const { isPaused, autoscale, machines = [] } = node === undefined ? noPlanning : planningOf(node.machine);
  // Prefer the leader's report, because the stored result may date from its last change.
  const wish = reports.find(({ work }) => work?.wish !== undefined)?.work?.wish ?? autoscale?.wish;
  const draining = node?.placements?.draining ?? [];
  return {
    isPaused,
    // Only the leader of the cluster has remarks.
    remarks: reports.flatMap(({ work }) => work?.remarks ?? []),
    draining: nodes.filter((each) => each.node !== null && draining.includes(each.node)).map(({ name }) => name),
    machines,
    autoscale:
      autoscale === null
        ? null
        : { min: autoscale.min, max: autoscale.max, wanted: wish?.wanted ?? null, reason: wish?.reason ?? null },
  };
}

/** Returns the role of a member in a configuration, as `quipu status` prints it. */
function standingOf(configuration: Configuration, member: MemberId | undefined): "voter" | "learner" | "none" {
  if (member === undefined) return "none";
  if (isVoter(configuration, member)) return "voter";
  return configuration.learners.includes(member) ? "learner" : "none";
}

/** The maximum number of slot ranges that one message lists. */
const slotRangesNamedMax = 8;

/** Describes the wait for a leader. If only some shards lack one, it lists their hash slots. */
export function leaderlessText(node: ClusterNode): string {
  const { map } = node.shards;
  const isHere = (shard: number): boolean => node.openShards?.hasReplica(shard) === true;
  const leaderless = map.shards.filter((shard) => isHere(shard) && node.leadershipOf(shard).leader === undefined);
  if (leaderless.length === map.shards.length) return "a leader: no majority can be reached";
  const slots = leaderless.flatMap((shard) => map.rangesOf(shard).map(({ first, last }) => `${first}-${last}`));
  const named = slots.length > slotRangesNamedMax ? [...slots.slice(0, slotRangesNamedMax), "..."] : slots;
  return `a leader of ${leaderless.length} of ${map.shards.length} shards; out of reach are hash slots ${named.join(", ")}`;
}
