/**
 * Describes the differences between two statuses of a cluster as events: a leader has changed, a node is gone, a shard
 * was split.
 */
import type { ClusterStatus, NodeStatus } from "@quipu/cluster";
import { healthOf } from "quipudb-client/admin";

export function eventsBetween(before: NodeStatus, after: NodeStatus): readonly string[] {
  const events: string[] = [];
  if (before.cluster !== null && after.cluster !== null) {
    events.push(...nodeEvents(before.cluster, after.cluster), ...shardEvents(before.cluster, after.cluster));
  }
  if (before.engine !== after.engine) events.push(`the log moved from ${before.engine} to ${after.engine}`);
  const [accepted, accepts] = [before, after].map((status) => healthOf(status).acceptsChanges);
  if (accepted !== accepts) events.push(accepts === true ? "changes are accepted again" : "changes are not accepted");
  return events;
}

function nodeEvents({ nodes: before }: ClusterStatus, { nodes: after }: ClusterStatus): readonly string[] {
  const known = new Map(before.map((node) => [node.name, node]));
  const present = new Set(after.map(({ name }) => name));
  return [
    ...after.flatMap(({ name, isReachable }) => {
      const was = known.get(name);
      if (was === undefined) return [`${name} has joined`];
      if (was.isReachable === isReachable) return [];
      return [isReachable ? `${name} is back` : `${name} is not reachable`];
    }),
    ...before.filter(({ name }) => !present.has(name)).map(({ name }) => `${name} has left`),
  ];
}

function shardEvents({ shards: before }: ClusterStatus, { shards: after }: ClusterStatus): readonly string[] {
  const leaders = new Map(before.map(({ shard, leader }) => [shard, leader]));
  const gained = new Map<string, number[]>();
  const events: string[] = [];
  for (const { shard, leader } of after) {
    const was = leaders.get(shard);
    if (was === undefined) events.push(`shard ${shard} is new`);
    else if (leader !== null && leader !== was) gained.set(leader, [...(gained.get(leader) ?? []), shard]);
  }
  for (const [leader, shards] of gained) {
    const what =
      after.length === 1 ? "" : shards.length === 1 ? ` shard ${shards[0]}` : ` ${shards.length} more shards`;
    events.push(`${leader} leads${what} now`);
  }
  return events;
}
