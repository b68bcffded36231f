/**
 * A cluster as Redis Cluster clients see it: nodes with their addresses, shards with their slots.
 * {@link RedisClusterRoles} turns the state of the cluster into the roles that clients expect.
 */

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
