/** Gives backups and event readers access to the shards of a serving node. */
import { NodeBackupSource, serviceIdPrefix } from "@quipu/backup";
import { type ClusterNode, watchedShards } from "@quipu/cluster";
import { type Clock, clusterText } from "@quipu/core";
import type { WatchedShards } from "@quipu/shard";

/**
 * True if this node leads the shard. An external-log node, for which `cluster` is undefined, counts as the leader of
 * every shard.
 */
export function isLedBy(node: ClusterNode | undefined, cluster: number | undefined, shard: number): boolean {
  // During the promotion of a standby, this is called while the new node is still opening its logs.
  return node?.openShards !== undefined && (cluster === undefined || node.leads(shard));
}

/**
 * Returns the node as a source of backups, or undefined while it does not serve. `cluster` is undefined on an
 * external-log node.
 */
export function backupSourceOf(
  node: ClusterNode | undefined,
  cluster: number | undefined,
  clock: Clock,
): NodeBackupSource | undefined {
  const shards = node?.openShards;
  if (node?.isServing !== true || shards === undefined) return undefined;
  const logOf = (shard: number): ReturnType<ClusterNode["logOf"]>["log"] => node.logOf(shard).log;
  // External-log nodes have no leader, so each of them archives everything.
  const leads = (shard: number): boolean => isLedBy(node, cluster, shard);
  const id = cluster === undefined ? `${serviceIdPrefix}${node.logId}` : clusterText(cluster);
  return new NodeBackupSource({ cluster: id, shards, logOf, leads, clock });
}

/**
 * Returns the shards that event readers can watch. Pass `node` only if it serves. `cluster` is undefined on an
 * external-log node.
 */
export function watchedOf(node: ClusterNode | undefined, cluster: number | undefined): WatchedShards | undefined {
  const shards = node?.openShards;
  return shards && watchedShards(shards, cluster === undefined ? undefined : clusterText(cluster));
}
