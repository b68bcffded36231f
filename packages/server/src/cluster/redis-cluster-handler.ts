/** The door for clients that know clusters. */
import type { ClusterNode } from "@quipu/cluster";
import { type RequestHandler, Router, StableHandler } from "@quipu/shard";
import type { RuntimeStart } from "../core/runtime-start.ts";
import { RedisClusterRoles, type RedisClusterView } from "../resp/base/cluster-view.ts";

/**
 * These clients ask every master for its DBSIZE, KEYS or SCAN and put the answers together, so each node tells only of the slots
 * that it is told to be master of. While there is one shard, there is one master.
 */
export function redisClusterHandler(
  start: RuntimeStart,
  node: ClusterNode,
  view: () => RedisClusterView,
): RequestHandler {
  const asked = (): ReadonlySet<number> => {
    const roles = new RedisClusterRoles(view());
    return new Set(roles.rangesOf(roles.view.self).map(({ first }) => node.shards.map.shardOf(first)));
  };
  const handlerOf = (handler: RequestHandler): RequestHandler =>
    handler instanceof Router ? handler.askingOnly(asked) : handler;
  const opened = new StableHandler<RequestHandler>(
    () => node.machine,
    () => node.machine.appliedLsn,
    () => start.refusal(),
  );
  start.onHandler((handler) => (opened.target = handlerOf(handler)));
  return opened;
}
