/** The cluster for clients that know clusters: who leads what, and where the doors for such clients are. */
import { type MemberId, nodeOf } from "@quipu/consensus";
import type { PeerStatus } from "@quipu/platform/peers/peer-transport";
import type { NodeReport } from "../api/node-report.ts";
import { isLoopback } from "../config/loopback.ts";
import type { RedisClusterNode, RedisClusterView, SlotInterval } from "../resp/base/cluster-view.ts";

/** A shard as this node's log knows it. */
export interface ShardLeadership {
  readonly shard: number;
  readonly ranges: readonly SlotInterval[];
  readonly leader: MemberId | undefined;
  readonly term: number;
  /** This node forwards its commands to other nodes, which have its replicas. */
  readonly isForwarded?: boolean;
}

export interface RedisClusterParts {
  readonly name: string;
  readonly cluster: number;
  readonly own: NodeReport | undefined;
  readonly peers: readonly PeerStatus[];
  readonly reports: ReadonlyMap<string, NodeReport>;
  readonly shards: readonly ShardLeadership[];
}

export function redisClusterOf({ name, cluster, own, peers, reports, shards }: RedisClusterParts): RedisClusterView {
  const known = peers.flatMap((peer) => {
    const report = reports.get(peer.name);
    // Doors that only another machine itself reaches would be taken for doors of the client's own machine.
    const host = report?.cluster?.host;
    const isElsewhere = host !== undefined && isLoopback(host) && !isLoopback(peer.address.host);
    return report === undefined || isElsewhere ? [] : [{ name: peer.name, report, isReachable: peer.reachable }];
  });
  const all = own === undefined ? known : [{ name, report: own, isReachable: true }, ...known];
  const nodes = all.flatMap((each) => {
    const isOnline = shards.some(({ shard }) => serves(each, shard));
    return clusterNode(cluster, each, isOnline);
  });
  const numbers = new Map(all.map((each) => [nodeOf(each.report.member as MemberId), each.name]));
  const servers = all.filter(({ report }) => report.cluster !== undefined);
  const serversOf = ({ shard, isForwarded = false }: ShardLeadership): readonly string[] => {
    const serving = servers.filter((each) => serves(each, shard)).map((each) => each.name);
    // Clients cannot reach the doors of the nodes that have replicas. They can use this one, which forwards their commands.
    return serving.length === 0 && isForwarded && own?.ready === true ? [name] : serving;
  };
  return {
    self: name,
    nodes,
    shards: shards.map((each) => ({
      ranges: each.ranges,
      leader: each.leader === undefined ? undefined : numbers.get(nodeOf(each.leader)),
      term: each.term,
      isForwarded: each.isForwarded ?? false,
      servedBy: serversOf(each),
    })),
  };
}

interface KnownNode {
  readonly name: string;
  readonly report: NodeReport;
  readonly isReachable: boolean;
}

/** A node may be without some of its shards, and not ready for that, while the others go on. */
function serves({ report: { ready, unserved = [] }, isReachable }: KnownNode, shard: number): boolean {
  if (!isReachable) return false;
  // Ready and without a shard: its replicas are on other nodes.
  if (ready) return !unserved.includes(shard);
  // With none missing it is the node itself that is out: without a majority, or removed.
  return unserved.length > 0 && !unserved.includes(shard);
}

/** None: a version without a door for such clients. */
function clusterNode(cluster: number, { name, report }: KnownNode, isOnline: boolean): readonly RedisClusterNode[] {
  if (report.cluster === undefined) return [];
  const number = nodeOf(report.member as MemberId);
  const id = `${cluster.toString(16).padStart(12, "0")}${number.toString(16).padStart(28, "0")}`;
  return [{ name, id, ...report.cluster, isOnline, position: report.appliedPosition }];
}
