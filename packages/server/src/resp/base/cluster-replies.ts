/** The replies of `CLUSTER …`, with the fields and the order of Redis 7, because clients parse them. */
import { slotCount } from "@quipu/routing";
import type { RedisClusterNode, RedisClusterRoles, SlotInterval } from "./cluster-view.ts";
import type { ClientState } from "./connection-interface.ts";
import type { ReplyTree } from "./reply-tree.ts";

/**
 * Returns the host under which a client sees a node. If the node listens on every address, this is the address to which
 * the client has connected.
 */
export function hostFor({ host }: RedisClusterNode, { localAddress }: ClientState): string {
  if (host !== "0.0.0.0" && host !== "::") return host;
  return localAddress.slice(0, localAddress.lastIndexOf(":")).replace(/^::ffff:/, "");
}

/** Returns the reply to `CLUSTER SLOTS`. For each range: first slot, last slot, master, replicas. */
export function slotsReply(roles: RedisClusterRoles, client: ClientState): ReplyTree {
  const rows = roles.shards
    .flatMap(({ shard, master }) => {
      if (master === undefined) return [];
      const nodes = [master, ...roles.replicasOf(shard)];
      return shard.ranges.map((range) => ({ range, nodes }));
    })
    .toSorted((left, right) => left.range.first - right.range.first);
  // The empty map says that the endpoint has no other names.
  const endpointOf = (node: RedisClusterNode): ReplyTree => [hostFor(node, client), node.port, node.id, {}];
  return rows.map(({ range, nodes }) => [range.first, range.last, ...nodes.map(endpointOf)]);
}

/**
 * Returns the reply to `CLUSTER SHARDS`: one entry for each master with all its slots, because that is what Redis calls
 * a shard.
 */
export function shardsReply(roles: RedisClusterRoles, client: ClientState): ReplyTree {
  const masters = roles.view.nodes.filter(({ name }) => roles.isMaster(name));
  return masters.map((master) => {
    const replicas = roles.view.nodes.filter((node) => !roles.isMaster(node.name) && roles.masterOf(node) === master);
    return {
      slots: roles.rangesOf(master.name).flatMap(({ first, last }) => [first, last]),
      nodes: [shardNode(master, "master", client), ...replicas.map((node) => shardNode(node, "replica", client))],
    };
  });
}

function shardNode(node: RedisClusterNode, role: "master" | "replica", client: ClientState): ReplyTree {
  const { id, port, position, isOnline } = node;
  const ip = hostFor(node, client);
  return { id, port, ip, endpoint: ip, role, "replication-offset": position, health: isOnline ? "online" : "failed" };
}

/** A line of `CLUSTER NODES`: id, address, flags, master, last ping and pong, epoch, link, slots. */
export function nodeLine(roles: RedisClusterRoles, node: RedisClusterNode, client: ClientState): string {
  const isSelf = node.name === roles.view.self;
  const isMaster = roles.isMaster(node.name);
  const master = isMaster ? undefined : roles.masterOf(node);
  const flags = [
    ...(isSelf ? ["myself"] : []),
    // A node without slots and without a master is shown as a master, as in Redis.
    master === undefined ? "master" : "slave",
    ...(node.isOnline ? [] : ["fail"]),
  ];
  return [
    node.id,
    // There is no cluster bus: nodes use a port that clients do not need.
    `${hostFor(node, client)}:${node.port}@0`,
    flags.join(","),
    master?.id ?? "-",
    "0",
    "0",
    String(epochOfNode(roles, node.name)),
    node.isOnline ? "connected" : "disconnected",
    ...roles.rangesOf(node.name).map(rangeText),
  ].join(" ");
}

function rangeText({ first, last }: SlotInterval): string {
  return first === last ? String(first) : `${first}-${last}`;
}

/** Returns a node's configuration epoch. A replica has the epoch of its master. */
function epochOfNode(roles: RedisClusterRoles, name: string): number {
  const node = roles.view.nodes.find((each) => each.name === name);
  const master = node === undefined || roles.isMaster(name) ? undefined : roles.masterOf(node);
  return roles.epochOf(master?.name ?? name);
}

export function nodesText(roles: RedisClusterRoles, client: ClientState): string {
  return roles.view.nodes.map((node) => `${nodeLine(roles, node, client)}\n`).join("");
}

export function clusterInfoText(roles: RedisClusterRoles): string {
  const served = roles.shards.filter(({ master }) => master !== undefined).flatMap(({ shard }) => shard.ranges);
  const slotsServed = served.reduce((sum, { first, last }) => sum + last - first + 1, 0);
  const fields = {
    cluster_state: slotsServed === slotCount ? "ok" : "fail",
    cluster_slots_assigned: slotCount,
    cluster_slots_ok: slotsServed,
    cluster_slots_pfail: 0,
    cluster_slots_fail: slotCount - slotsServed,
    cluster_known_nodes: roles.view.nodes.length,
    cluster_size: roles.view.nodes.filter(({ name }) => roles.isMaster(name)).length,
    cluster_current_epoch: Math.max(0, ...roles.shards.map(({ shard }) => shard.term)),
    cluster_my_epoch: epochOfNode(roles, roles.view.self),
    cluster_stats_messages_sent: 0,
    cluster_stats_messages_received: 0,
    total_cluster_links_buffer_limit_exceeded: 0,
  };
  return Object.entries(fields)
    .map(([name, value]) => `${name}:${value}\r\n`)
    .join("");
}
