/**
 * Models the background load of a node, which it has with or without clients: heartbeats, ticks of its groups, and
 * reports to other nodes.
 */
import type { BackgroundCosts, ScaleCosts } from "./costs.ts";
import type { Replicas } from "./model-node.ts";

/** From `tickMs` of packages/log. At every second tick, a leader sends heartbeats and gets answers. */
const heartbeatsPerSecond = 10;
/** From `reportMs` and `atOnceMax` of packages/server: a node reports its status to eight others. */
const reportsPerSecond = 2;
const reportAudience = 8;

/** Returns the share of an average node's core that is left for commands. */
export function freeShareOf(
  placement: readonly Replicas[],
  nodes: number,
  { packetUs }: Pick<ScaleCosts, "packetUs">,
  { groupUs, reportUs, reportShardUs }: BackgroundCosts,
): number {
  // All messages of one tick for one node share a packet. Each heartbeat has an answer, and both nodes of a pair lead
  // shards.
  const heartbeatsUs = 2 * heartbeatsPerSecond * neighbours(placement, nodes) * packetUs;
  const groupsUs = (groupUs * placement.reduce((sum, each) => sum + each.length, 0)) / nodes;
  const reports = reportsPerSecond * Math.min(reportAudience, nodes - 1);
  const reportsUs = reports * (packetUs + reportUs + reportShardUs * placement.length);
  return 1 - (heartbeatsUs + groupsUs + reportsUs) / 1e6;
}

/** Returns the number of peers with which an average node shares a group. */
function neighbours(placement: readonly Replicas[], nodes: number): number {
  const pairs = new Set<number>();
  for (const [leader, ...followers] of placement as readonly (readonly [number, ...number[]])[]) {
    for (const follower of followers) pairs.add(Math.min(leader, follower) * nodes + Math.max(leader, follower));
  }
  return (2 * pairs.size) / nodes;
}
