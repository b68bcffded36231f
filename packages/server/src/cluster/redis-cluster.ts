/**
 * Builds the view of the cluster for Redis Cluster clients: the leader of each shard, and the address of each node's
 * Redis Cluster port.
 */
import type { NodeReport } from "@quipu/cluster";
import { type MemberId, nodeOf } from "@quipu/consensus";
import { clusterText, isLoopback, type PeerStatus } from "@quipu/core";
import { type ShardMap, SlotSet } from "@quipu/routing";
import {
  type RedisClusterNode,
  RedisClusterRoles,
  type RedisClusterView,
  type SlotInterval,
} from "../resp/base/cluster-view.ts";
import type { MasteredShard } from "./scan-coverage.ts";

/** The slots and the leader of a shard, as far as this node knows. */
export interface ShardLeadership {
  readonly shard: number;
  readonly ranges: readonly SlotInterval[];
  readonly leader: MemberId | undefined;
  readonly term: number;
  /** True if this node has no replica of the shard, and forwards its commands to nodes that do. */
  readonly isForwarded?: boolean;
}

export interface RedisClusterParts {
  readonly name: string;
  readonly cluster: number;
  readonly own: NodeReport | undefined;
  /** The host of this node's peer address. */
  readonly peerHost: string;
  readonly peers: readonly PeerStatus[];
  readonly reports: ReadonlyMap<string, NodeReport>;
  readonly shards: readonly ShardLeadership[];
}

/** True if `host` is the loopback address of another machine. A client would connect to its own machine instead. */
export function isLoopbackElsewhere(host: string, { address }: PeerStatus, ownPeerHost: string): boolean {
  return isLoopback(host) && !isLoopback(address.host) && address.host !== ownPeerHost;
}

export function redisClusterOf(parts: RedisClusterParts): RedisClusterView {
  const { name, cluster, own, peerHost, peers, reports, shards } = parts;
  const known = peers.flatMap((peer) => {
    const report = reports.get(peer.name);
    const host = report?.cluster?.host;
    const isElsewhere = host !== undefined && isLoopbackElsewhere(host, peer, peerHost);
    return report === undefined || isElsewhere ? [] : [{ name: peer.name, report, isReachable: peer.reachable }];
  });
  const all = own === undefined ? known : [{ name, report: own, isReachable: true }, ...known];
  const nodes = all.flatMap((each) => {
    // Shard 0 is not among the shards if it has no slots, and it may be all that a node has.
    const isOnline = serves(each, 0) || shards.some(({ shard }) => serves(each, shard));
    return clusterNode(cluster, each, isOnline);
  });
  const numbers = new Map(all.map((each) => [nodeOf(each.report.member as MemberId), each.name]));
  const servers = all.filter(({ report }) => report.cluster !== undefined);
  const serversOf = ({ shard, isForwarded = false }: ShardLeadership): readonly string[] => {
    const serving = servers.filter((each) => serves(each, shard)).map((each) => each.name);
    // If clients can reach none of the nodes with a replica, they can use this node, which forwards their commands.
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

/**
 * True if the node serves the shard. A node that lacks some of its shards is not ready, but still serves the others.
 */
function serves({ report, isReachable }: KnownNode, shard: number): boolean {
  const { ready, unserved = [], sickness, shortage } = report;
  if (!isReachable || sickness !== undefined || shortage?.effect === "droppedOut") return false;
  // On a ready node, an unserved shard is one whose replicas are on other nodes.
  if (ready) return !unserved.includes(shard);
  // If the node is not ready although it lacks no shard, the whole node is out: it has no majority, or was removed.
  return unserved.length > 0 && !unserved.includes(shard);
}

/** Describes a node for Redis Cluster clients. Returns an empty list if the node reports no Redis Cluster port. */
function clusterNode(cluster: number, { name, report }: KnownNode, isOnline: boolean): readonly RedisClusterNode[] {
  if (report.cluster === undefined) return [];
  const number = nodeOf(report.member as MemberId);
  const id = `${clusterText(cluster)}${number.toString(16).padStart(28, "0")}`;
  return [{ name, id, ...report.cluster, isOnline, position: report.appliedPosition }];
}

/** Returns the announced master of each shard. `map` is the one that the view was made of. */
export function mastersOf(view: RedisClusterView, map: ShardMap | undefined): readonly MasteredShard[] {
  return new RedisClusterRoles(view).shards.map(({ shard: { ranges }, master }) => ({
    shard: map?.shardOf(ranges[0]?.first ?? 0) ?? 0,
    slots: SlotSet.of(ranges.map(({ first, last }) => [first, last])),
    master: master?.name,
  }));
}
