/**
 * The additional state of the RESP server for Redis Cluster clients: a view of the cluster, and the slots that this
 * node serves.
 */
import type { Clock } from "@quipu/core";
import { type RedisClusterNode, RedisClusterRoles, type RedisClusterView } from "./cluster-view.ts";

/**
 * The maximum age of the cached view of the cluster. The cache saves work on every request. A shard that has just
 * stopped refuses commands itself, so an old view only delays redirections.
 */
const viewAgeMsMax = 50;
/**
 * A client is redirected to another node only if that node has been the master for this long, so that two nodes with
 * different views do not redirect a client to each other. Nodes learn of each other's shards about once a second.
 */
const steadyMsMin = 5_000;

interface Master {
  readonly name: string | undefined;
  readonly sinceMs: number;
}
type Masters = ReadonlyMap<number, Master>;

export class ClusterPort {
  readonly #view: () => RedisClusterView;
  readonly #clock: Clock;
  #roles: RedisClusterRoles | undefined;
  #isWhole = true;
  #seenAtMs = Number.NEGATIVE_INFINITY;
  /** The master of each forwarded shard and the time since which it is the master, by the shard's first slot. */
  #masters: Masters = new Map();

  constructor(view: () => RedisClusterView, clock: Clock) {
    this.#view = view;
    this.#clock = clock;
  }

  get roles(): RedisClusterRoles {
    const nowMs = this.#clock.monotonicMs();
    if (this.#roles === undefined || nowMs - this.#seenAtMs > viewAgeMsMax) {
      const view = this.#view();
      this.#roles = new RedisClusterRoles(view);
      this.#isWhole = view.shards.every(({ servedBy }) => servedBy.includes(view.self));
      this.#seenAtMs = nowMs;
      this.#masters = this.#mastersOf(this.#roles, nowMs);
    }
    return this.#roles;
  }

  #mastersOf({ shards }: RedisClusterRoles, nowMs: number): Masters {
    const masters = new Map<number, Master>();
    for (const { shard, master } of shards) {
      const first = shard.ranges[0]?.first;
      if (shard.isForwarded !== true || first === undefined) continue;
      const known = this.#masters.get(first);
      masters.set(
        first,
        known?.name === master?.name && known !== undefined ? known : { name: master?.name, sinceMs: nowMs },
      );
    }
    return masters;
  }

  /**
   * Returns the node to which a client with a command on `slot` is redirected, or "here" if this node executes or
   * forwards the command. Returns undefined if no node serves the slot.
   */
  placeOf(slot: number): RedisClusterNode | "here" | undefined {
    const role = this.roles.roleOfSlot(slot);
    if (role === undefined) return undefined;
    const { shard, master } = role;
    if (shard.servedBy.includes(this.roles.view.self)) return "here";
    if (shard.isForwarded !== true) return master;
    const sinceMs = this.#masters.get(shard.ranges[0]?.first ?? -1)?.sinceMs ?? Number.POSITIVE_INFINITY;
    return master !== undefined && this.#seenAtMs - sinceMs >= steadyMsMin ? master : "here";
  }

  /** True if this node serves every slot, as it nearly always does. Then no key has to be checked. */
  get isWhole(): boolean {
    void this.roles;
    return this.#isWhole;
  }
}
