/**
 * A cluster as Redis Cluster clients see it: nodes with their addresses, shards with their slots.
 * {@link RedisClusterRoles} turns the state of the cluster into the roles that clients expect.
 */
import type { Clock } from "@quipu/core";

export interface RedisClusterNode {
  readonly name: string;
  /** The node's id: 40 hexadecimal digits. All nodes report the same id, also after a restart. */
  readonly id: string;
  /** The address for Redis Cluster clients. */
  readonly host: string;
  readonly port: number;
  /** True if the local node can reach this node, and it accepts requests. */
  readonly isOnline: boolean;
  /** The last log position in the node's state. */
  readonly position: number;
}

export interface RedisClusterShard {
  readonly ranges: readonly SlotInterval[];
  /** The name of the node that leads the shard. Undefined if no leader is known. */
  readonly leader: string | undefined;
  /** The leader's term. Grows with each new leader. */
  readonly term: number;
  /** The names of the nodes that currently serve the shard. */
  readonly servedBy: readonly string[];
  /** True if this node has no replica of the shard, and forwards commands to nodes that have one. */
  readonly isForwarded?: boolean;
}

/** The hash slots from `first` to `last`, both included. */
export interface SlotInterval {
  readonly first: number;
  readonly last: number;
}

export interface RedisClusterView {
  /** Name of this node. */
  readonly self: string;
  readonly nodes: readonly RedisClusterNode[];
  /** All shards. Together they cover every slot exactly once. */
  readonly shards: readonly RedisClusterShard[];
}

/** A shard and the node that clients see as its master. `master` is undefined if no node serves the shard. */
export interface ShardRoles {
  readonly shard: RedisClusterShard;
  readonly master: RedisClusterNode | undefined;
}

/**
 * Decides which nodes are masters and which are replicas. In Redis, a node has one role for all its slots, and clients
 * rely on it: redis-py keeps the first role that it saw. So a node that leads any shard is a master. Every other node
 * is a replica of each shard that it serves.
 */
export class RedisClusterRoles {
  readonly view: RedisClusterView;
  readonly shards: readonly ShardRoles[];
  readonly #masters: ReadonlySet<string>;

  constructor(view: RedisClusterView) {
    this.view = view;
    const nodes = new Map(view.nodes.map((node) => [node.name, node]));
    this.shards = view.shards.map((shard) => {
      // While there is no leader, any node that serves the shard can be its master. Its commands wait for the next
      // leader.
      const isLeaderThere = shard.leader !== undefined && shard.servedBy.includes(shard.leader);
      const master = isLeaderThere ? shard.leader : shard.servedBy.toSorted()[0];
      return { shard, master: master === undefined ? undefined : nodes.get(master) };
    });
    this.#masters = new Set(this.shards.flatMap(({ master }) => (master === undefined ? [] : [master.name])));
  }

  isMaster(name: string): boolean {
    return this.#masters.has(name);
  }

  /** The nodes that serve the shard and are not masters. */
  replicasOf(shard: RedisClusterShard): readonly RedisClusterNode[] {
    return this.view.nodes.filter(({ name }) => shard.servedBy.includes(name) && !this.isMaster(name));
  }

  /** The master of a replica. Clients expect only one. */
  masterOf(node: RedisClusterNode): RedisClusterNode | undefined {
    return this.shards.find(({ shard, master }) => master !== undefined && shard.servedBy.includes(node.name))?.master;
  }

  /** Returns the slots of which the named node is the master. */
  rangesOf(name: string): readonly SlotInterval[] {
    const ranges = this.shards.filter(({ master }) => master?.name === name).flatMap(({ shard }) => shard.ranges);
    return ranges.toSorted((left, right) => left.first - right.first);
  }

  epochOf(name: string): number {
    return Math.max(0, ...this.shards.filter(({ master }) => master?.name === name).map(({ shard }) => shard.term));
  }

  roleOfSlot(slot: number): ShardRoles | undefined {
    return this.shards.find(({ shard }) => shard.ranges.some(({ first, last }) => slot >= first && slot <= last));
  }
}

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

/**
 * The additional state of the RESP server for Redis Cluster clients: a view of the cluster, and the slots that this
 * node serves.
 */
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
  ownerOf(slot: number): RedisClusterNode | "here" | undefined {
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
