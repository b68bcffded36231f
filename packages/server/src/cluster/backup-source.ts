/** What a node that serves gives to backups, and to readers of events. */
import { NodeBackupSource } from "@quipu/backup";
import { type ClusterNode, watchedShards } from "@quipu/cluster";
import type { Clock } from "@quipu/core";
import { clusterText } from "@quipu/platform/peers/handshake";
import type { WatchedShards } from "@quipu/shard";

/** Nodes in front of a service are no cluster. In backups, their id is this and the id of their log. */
export const serviceIdPrefix = "service-";

/** `cluster`: as for {@link backupSourceOf}. */
export function isLedBy(node: ClusterNode | undefined, cluster: number | undefined, shard: number): boolean {
  // A replica that takes over is asked while its new node still opens the logs.
  return node?.openShards !== undefined && (cluster === undefined || node.leads(shard));
}

/** `cluster`: undefined on a node in front of a service. The result is undefined while the node does not serve. */
export function backupSourceOf(
  node: ClusterNode | undefined,
  cluster: number | undefined,
  clock: Clock,
): NodeBackupSource | undefined {
  const shards = node?.openShards;
  if (node?.isServing !== true || shards === undefined) return undefined;
  const logOf = (shard: number): ReturnType<ClusterNode["logOf"]>["log"] => node.logOf(shard).log;
  // Servers in front of a service have no leader: each archives everything.
  const leads = (shard: number): boolean => isLedBy(node, cluster, shard);
  const id = cluster === undefined ? `${serviceIdPrefix}${node.logId}` : clusterText(cluster);
  return new NodeBackupSource({ cluster: id, shards, logOf, leads, clock });
}

/** `node`: if it serves. `cluster`: as for {@link backupSourceOf}. */
export function watchedOf(node: ClusterNode | undefined, cluster: number | undefined): WatchedShards | undefined {
  const shards = node?.openShards;
  return shards && watchedShards(shards, cluster === undefined ? undefined : clusterText(cluster));
}
