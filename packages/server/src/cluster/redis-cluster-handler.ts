/** The request handler for Redis Cluster clients. */
import type { ClusterNode } from "@quipu/cluster";
import { type RequestHandler, Router, StableHandler } from "@quipu/shard";
import type { RuntimeStart } from "../runtime/runtime-start.ts";
import { RedisClusterRoles, type RedisClusterView } from "../resp/base/cluster-view.ts";

/**
 * Returns a handler that limits DBSIZE, KEYS and SCAN to the slots of which this node is announced as master. Redis
 * Cluster clients send these commands to every master and combine the answers. With one shard there is only one master.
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
