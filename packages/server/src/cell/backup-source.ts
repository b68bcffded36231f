/** What a node that serves gives to backups, and to readers of events. */
import { NodeBackupSource } from "@quipu/backup";
import { type CellNode, watchedShards } from "@quipu/cluster";
import type { Clock } from "@quipu/core";
import { cellText } from "@quipu/platform/peers/handshake";
import type { WatchedShards } from "@quipu/shard";

/** Nodes in front of a service are no cell. In backups, their id is this and the id of their log. */
export const serviceIdPrefix = "service-";

/** `cell`: as for {@link backupSourceOf}. */
export function isLedBy(node: CellNode | undefined, cell: number | undefined, shard: number): boolean {
  // A replica that takes over is asked while its new node still opens the logs.
  return node?.openShards !== undefined && (cell === undefined || node.leads(shard));
}

/** `cell`: undefined on a node in front of a service. The result is undefined while the node does not serve. */
export function backupSourceOf(
  node: CellNode | undefined,
  cell: number | undefined,
  clock: Clock,
): NodeBackupSource | undefined {
  const shards = node?.openShards;
  if (node?.isServing !== true || shards === undefined) return undefined;
  const logOf = (shard: number): ReturnType<CellNode["logOf"]>["log"] => node.logOf(shard).log;
  // Servers in front of a service have no leader: each archives everything.
  const leads = (shard: number): boolean => isLedBy(node, cell, shard);
  const id = cell === undefined ? `${serviceIdPrefix}${node.logId}` : cellText(cell);
  return new NodeBackupSource({ cell: id, shards, logOf, leads, clock });
}

/** `node`: if it serves. `cell`: as for {@link backupSourceOf}. */
export function watchedOf(node: CellNode | undefined, cell: number | undefined): WatchedShards | undefined {
  const shards = node?.openShards;
  return shards && watchedShards(shards, cell === undefined ? undefined : cellText(cell));
}
