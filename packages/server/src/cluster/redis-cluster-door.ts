/** The door for clients that know clusters. */
import type { ClusterNode } from "@quipu/cluster";
import { type CounterDoor, Router, ShardDoor } from "@quipu/shard";
import type { CoreStart } from "../core/core-start.ts";
import { RedisClusterRoles, type RedisClusterView } from "../resp/base/cluster-view.ts";

/**
 * These clients ask every master for its DBSIZE, KEYS or SCAN and put the answers together, so each node tells only of the slots
 * that it is told to be master of. While there is one shard, there is one master.
 */
export function redisClusterDoor(start: CoreStart, node: ClusterNode, view: () => RedisClusterView): CounterDoor {
  const asked = (): ReadonlySet<number> => {
    const roles = new RedisClusterRoles(view());
    return new Set(roles.rangesOf(roles.view.self).map(({ first }) => node.shards.map.shardOf(first)));
  };
  const doorOf = (door: CounterDoor): CounterDoor => (door instanceof Router ? door.askingOnly(asked) : door);
  const opened = new ShardDoor<CounterDoor>(
    () => node.machine,
    () => node.machine.appliedLsn,
    () => start.refusal(),
  );
  start.onDoor((door) => (opened.target = doorOf(door)));
  return opened;
}
