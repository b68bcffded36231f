/** Builds the report about this node that is sent to the other nodes. */
import type { ClusterNode } from "@quipu/cluster";
import { membersOf } from "@quipu/consensus";
import type { NodeReport } from "../api/node-report.ts";
import type { WorkReport } from "../api/work-report.ts";
import type { ListenAddress, NodeEndpoints } from "../status/node-status.ts";
import { version } from "../version.ts";
import { stoppedReplicas } from "./stopped-replicas.ts";

export interface OwnReportParts {
  readonly node: ClusterNode;
  /** True if the node's RESP and HTTP servers are ready. */
  readonly isReady: boolean;
  readonly isServing: boolean;
  readonly endpoints: NodeEndpoints;
  /** The node's peer address. Undefined on a single node. */
  readonly peer: ListenAddress | undefined;
  readonly loads: readonly (readonly [shard: number, perSecond: number])[];
  readonly links: readonly string[];
  readonly differing: readonly string[];
  readonly failing: readonly string[];
  readonly labels: readonly string[];
  /** Undefined until the node serves. */
  readonly work: WorkReport | undefined;
}

/** Returns this node's report, or undefined until its log is open. */
export function ownReport(parts: OwnReportParts): NodeReport | undefined {
  const { node, isReady, isServing, endpoints, peer, loads, links, differing, failing, labels, work } = parts;
  const { openShard: shard, openShards: shards, view } = node;
  if (shard === undefined || shards === undefined || view === undefined) return undefined;
  // A server that listens on all addresses is reported with the host that the other nodes already know.
  const reachableAt = ({ host, port }: ListenAddress): ListenAddress => {
    const isEvery = host === "0.0.0.0" || host === "::";
    return { host: isEvery && peer !== undefined ? peer.host : host, port };
  };
  return {
    version,
    member: view.member,
    incarnation: shard.status.identity?.incarnation ?? 0,
    ready: isReady && isServing,
    phase: (shards.all().find((each) => !each.isServing) ?? shard).status.phase,
    role: view.role,
    term: view.term,
    leader: view.leader ?? null,
    members: [...membersOf(view.configuration)],
    appliedPosition: shard.machine.appliedLsn,
    committedPosition: view.committedPosition,
    loads,
    unserved: shards.map.shards.filter((each) => !isReady || shards.find(each)?.isServing !== true),
    stopped: stoppedReplicas(node),
    leads: shards.map.shards.flatMap((each) => {
      const { role, term } = node.leadershipOf(each);
      return role === "leader" && node.placements?.of(each) !== undefined ? [[each, term] as const] : [];
    }),
    chainVersionsReached: node.chainVersionsReached,
    links,
    differing: differing.length === 0 ? undefined : differing,
    failing: failing.length === 0 ? undefined : failing,
    labels,
    work,
    resp: reachableAt(endpoints.resp),
    http: reachableAt(endpoints.http),
    peer,
    cluster: reachableAt(endpoints.cluster),
  };
}
