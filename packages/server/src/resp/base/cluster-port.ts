/** What the server for Redis Cluster clients knows besides: the state of the cluster, and which slots this node serves. */
import type { Clock } from "@quipu/core";
import { type RedisClusterNode, RedisClusterRoles, type RedisClusterView } from "./cluster-view.ts";

/**
 * Maximum age of a view of the cluster. A shard that has just stopped refuses commands itself, so this only delays when
 * clients are sent to other nodes. It saves work for every request.
 */
const viewAgeMsMax = 50;
/**
 * Nodes learn of each other's shards about once a second. A client is sent to another node only if that has been the master for this long.
 * So two nodes with different views do not send a client to each other.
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
  /** The master of each forwarded shard, and since when it has been the same. By first slot. */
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
   * Where to send a client with a command on `slot`. "here": this node executes it, or forwards it. Undefined: no node serves the slot.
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
