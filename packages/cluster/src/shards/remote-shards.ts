/** The doors of a node to the shards of which it has no replica. Each is opened when it is first needed, and stays for the life of the process. */
import { firstEpoch, type ShardMap } from "@quipu/routing";
import {
  drainInTime,
  RemoteShard,
  type ReplicaLimits,
  type Shard,
  type ShardOptions,
  type TakenBack,
} from "@quipu/shard";
import type { LogBackend } from "../backends/log-backend.ts";

/** What guests need to know of the node's shards. */
interface ShardsOfNode {
  readonly map: ShardMap;
  handlersChanged(): void;
  find(shard: number): Pick<Shard, "isServing" | "parts"> | undefined;
  /** A host has refused these, because the shard was split since `epoch`. */
  returned(shard: number, epoch: number, takenBack: readonly TakenBack[]): void;
}

export interface RemoteShardsOptions {
  readonly backend: Pick<LogBackend, "linkOf" | "nextIdentity">;
  readonly node: Pick<ShardOptions, "clock" | "random" | "writeTimes" | "gate"> & {
    readonly settings?: { readonly remoteShard?: Partial<ReplicaLimits> };
  };
  /** Of this node; undefined while it starts. */
  readonly shards: () => ShardsOfNode | undefined;
}

export class RemoteShards {
  readonly #options: RemoteShardsOptions;
  readonly #remoteShards = new Map<number, RemoteShard>();

  constructor(options: RemoteShardsOptions) {
    this.#options = options;
  }

  of(shard: number): RemoteShard {
    const known = this.#remoteShards.get(shard);
    if (known !== undefined) return known;
    const { backend, node, shards } = this.#options;
    const { clock, random, settings, writeTimes, gate } = node;
    const link = backend.linkOf(shard);
    const remoteShard = new RemoteShard({
      shard,
      link,
      clock,
      random,
      writeTimes,
      gate,
      limits: settings?.remoteShard,
      identity: () => backend.nextIdentity(),
      hosts: () => {
        const others = link.peers();
        // The only replica may have moved to this node while a record was in doubt. The guest has to end that record first.
        return others.length === 0 && shards()?.find(shard)?.isServing === true ? [link.member] : others;
      },
      epoch: () => shards()?.map.epochOf(shard) ?? firstEpoch,
      onSentBack: (epoch, takenBack) => shards()?.returned(shard, epoch, takenBack),
      // Every node has a replica of the first shard, and log time follows the clocks of the cluster in all shards.
      logClock: () => {
        const first = shards()?.find(0);
        return first?.isServing === true ? first.parts.replica?.logClock : undefined;
      },
      onReplaced: () => {
        this.#remoteShards.delete(shard);
        shards()?.handlersChanged();
      },
    });
    this.#remoteShards.set(shard, remoteShard);
    return remoteShard;
  }

  /** Undefined: no client of this node has used its door. */
  find(shard: number): RemoteShard | undefined {
    return this.#remoteShards.get(shard);
  }

  /** Of a shard, so far; 0 if no client of this node has used its door. */
  commandsAnswered(shard: number): number {
    return this.#remoteShards.get(shard)?.commandsAnswered ?? 0;
  }

  /** Answers what is in progress, as far as hosts reply in time. */
  async close(): Promise<void> {
    const { clock } = this.#options.node;
    const close = async (remoteShard: RemoteShard): Promise<void> => {
      await drainInTime(remoteShard, clock, false);
      remoteShard.close();
    };
    await Promise.all([...this.#remoteShards.values()].map(close));
  }
}
