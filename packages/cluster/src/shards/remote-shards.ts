/**
 * A node's request handlers for the shards of which it has no replica. Each is created when it is first needed, and
 * kept until the map forgets its shard.
 */
import type { MemberId } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { firstEpoch, type ShardMap } from "@quipu/routing";
import {
  defaultReplicaLimits,
  drainInTime,
  RemoteShard,
  type ClusterFailpoint,
  type Shard,
  type ShardOptions,
  type ReturnedRequest,
} from "@quipu/shard";
import type { LogBackend } from "../backends/log-backend.ts";

/** The parts of the node's shards that remote shards need. */
interface ShardsOfNode {
  readonly map: ShardMap;
  handlersChanged(): void;
  find(shard: number): Pick<Shard, "isServing" | "parts"> | undefined;
  /** Takes requests that a forwarding service has refused, because the shard has left `epoch`. */
  returned(shard: number, epoch: number, returned: readonly ReturnedRequest[]): void;
}

export interface RemoteShardsOptions {
  readonly backend: Pick<LogBackend, "linkOf" | "nextIdentity">;
  readonly node: Pick<ShardOptions, "clock" | "random" | "writeTimes" | "gate"> & {
    readonly failpoints?: { readonly cluster?: ClusterFailpoint };
  };
  /** The limits of the node's replicas. A forwarded record has to fit into the same logs. */
  readonly limits: ShardOptions["replica"];
  /** Returns this node's shards, or undefined while the node starts. */
  readonly shards: () => ShardsOfNode | undefined;
  /** True if the member's replica is about to be removed, and takes no forwarded requests. */
  readonly isDrained: (shard: number, member: MemberId) => boolean;
  readonly featureLevel: () => number;
  /** See {@link Placement.recoveredAt}. */
  readonly recoveredAt: (shard: number) => number | undefined;
}

export class RemoteShards {
  readonly #options: RemoteShardsOptions;
  readonly #remoteShards = new Map<number, RemoteShard>();
  /** The last recovery of its shard when each remote shard was created. */
  readonly #recoveredAt = new WeakMap<RemoteShard, number | undefined>();
  #isAbandoned = false;

  constructor(options: RemoteShardsOptions) {
    this.#options = options;
  }

  of(shard: number): RemoteShard {
    const known = this.#remoteShards.get(shard);
    if (known !== undefined) return known;
    const { backend, node, shards, isDrained } = this.#options;
    const { clock, random, writeTimes, gate } = node;
    const link = backend.linkOf(shard);
    const limits = { ...defaultReplicaLimits, ...this.#options.limits };
    const { recordBytesTarget, commandBytesMax, shortRecordBytesMax } = limits;
    const remoteShard = new RemoteShard({
      limits: { recordBytesTarget, commandBytesMax, shortRecordBytesMax },
      shard,
      link,
      clock,
      random,
      writeTimes,
      gate,
      failpoint: node.failpoints?.cluster,
      featureLevel: this.#options.featureLevel,
      identity: () => backend.nextIdentity(),
      replicas: () => {
        const others = link.peers().filter((member) => !isDrained(shard, member));
        // The only replica may have moved to this node while a record's outcome was unknown. The remote shard must
        // resolve that record first, so it forwards to this node.
        return others.length === 0 && shards()?.find(shard)?.isServing === true ? [link.member] : others;
      },
      epoch: () => shards()?.map.epochOf(shard) ?? firstEpoch,
      onReturned: (epoch, returned) => shards()?.returned(shard, epoch, returned),
      // Use the clock of the first shard: every node has a replica of it, and log time follows the cluster's clocks in
      // all shards.
      logClock: () => {
        const first = shards()?.find(0);
        return first?.isServing === true ? first.parts.replica?.logClock : undefined;
      },
      onReplaced: () => this.#drop(shard),
    });
    this.#remoteShards.set(shard, remoteShard);
    this.#recoveredAt.set(remoteShard, this.#options.recoveredAt(shard));
    if (this.#isAbandoned) remoteShard.close();
    return remoteShard;
  }

  #drop(shard: number): void {
    this.#remoteShards.delete(shard);
    this.#options.shards()?.handlersChanged();
  }

  /**
   * Replaces the remote shards of shards that were recovered. The new state may lack their last records, and all later ones
   * of the same writer would be void.
   */
  replaceRecovered(): void {
    for (const [shard, remoteShard] of [...this.#remoteShards]) {
      if (this.#recoveredAt.get(remoteShard) === this.#options.recoveredAt(shard)) continue;
      this.#drop(shard);
      remoteShard.close(new QuipuError("OVERLOADED", `shard ${shard} has just been recovered; retry`));
    }
  }

  /** Returns the remote shard, or undefined if no client of this node has used it yet. */
  find(shard: number): RemoteShard | undefined {
    return this.#remoteShards.get(shard);
  }

  /** Returns the number of commands that a remote shard has answered so far, or 0 if it was never used. */
  commandsAnswered(shard: number): number {
    return this.#remoteShards.get(shard)?.commandsAnswered ?? 0;
  }

  forget(map: ShardMap): void {
    for (const [shard, remoteShard] of this.#remoteShards) {
      if (!map.isForgotten(shard)) continue;
      remoteShard.close();
      this.#remoteShards.delete(shard);
    }
  }

  /** Closes all remote shards at once, and those that clients ask for later. */
  abandon(): void {
    this.#isAbandoned = true;
    for (const remoteShard of this.#remoteShards.values()) remoteShard.close();
  }

  /** Closes all remote shards. Requests in flight are answered if the other nodes reply in time. */
  async close(): Promise<void> {
    const { clock } = this.#options.node;
    const close = async (remoteShard: RemoteShard): Promise<void> => {
      await drainInTime(remoteShard, clock, false);
      remoteShard.close();
    };
    await Promise.all([...this.#remoteShards.values()].map(close));
  }
}
