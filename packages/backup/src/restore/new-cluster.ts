/**
 * Initializes an empty data directory as a new single-node cluster, whose logs continue above the states that a restore or
 * a recovery stores in it. The identity is written last.
 */
import {
  type ClusterIdentity,
  clusterMetadataDirectory,
  clusterWalDirectory,
  drawCluster,
  IdentityRegister,
  isUsed,
  KnownClusterRegister,
  logStartAbove,
  newGeneration,
  type StoppedNode,
  toStoredMap,
} from "@quipu/cluster";
import { type MemberId, memberOf } from "@quipu/consensus";
import { type Disk, invalidConfiguration, invariant, type Random } from "@quipu/core";
import { fileMetadataStore } from "@quipu/log";
import { firstEpoch, type ShardMap } from "@quipu/routing";
import type { CounterMachine } from "@quipu/state";
import type { StateStore, StoredLogStart } from "@quipu/store";

export interface NewClusterPorts {
  /** The disk of an empty data directory, which this process has locked. */
  readonly disk: Disk;
  readonly store: StateStore;
  readonly random: Random;
}

/** The only node, and the last incarnation under which it has written. In a recovery, also what it has been before. */
type FirstNode = Pick<ClusterIdentity, "node" | "incarnation"> &
  Partial<Pick<ClusterIdentity, "cluster" | "generation">>;

export class NewCluster {
  /** The initial member. Its generation is new, so it is a new writer too. */
  readonly member: MemberId;
  readonly #ports: NewClusterPorts;
  readonly #first: FirstNode;
  readonly #generation: number;

  private constructor(ports: NewClusterPorts, first: FirstNode) {
    this.#ports = ports;
    this.#first = first;
    this.#generation = newGeneration(ports.random, first.generation);
    this.member = memberOf(first.node, this.#generation);
  }

  /** Rejects with INVALID_CONFIGURATION if the directory is not empty. */
  static async begin(ports: NewClusterPorts, first: FirstNode): Promise<NewCluster> {
    const { disk, store } = ports;
    const hasNode = (await isUsed(disk, clusterMetadataDirectory)) || (await isUsed(disk, clusterWalDirectory));
    if (!hasNode && (await store.shards()).length === 0) return new NewCluster(ports, first);
    throw invalidConfiguration("the data directory is not empty; use a new one");
  }

  /** Returns the start of the shard's log, which must be stored with the machine's state. */
  logStartAbove(shard: number, { appliedLsn }: CounterMachine): StoredLogStart | undefined {
    return logStartAbove(shard, this.member, appliedLsn);
  }

  /** Drops the stored shards that `map` lacks, and stores the identity. Resolves to the id of the cluster. */
  async finish(map: ShardMap, featureLevel: number, { inherited, known }: Partial<StoppedNode> = {}): Promise<number> {
    const { disk, store, random } = this.#ports;
    for (const shard of await store.shards()) if (!map.shards.includes(shard)) await store.remove(shard);
    const starts = await startsOf(map, store);
    const { node, incarnation, cluster: former } = this.#first;
    let cluster = drawCluster(random);
    while (cluster === former) cluster = drawCluster(random);
    if (!(await disk.exists(clusterMetadataDirectory))) await disk.makeDirectory(clusterMetadataDirectory);
    await disk.syncDirectory(".");
    const metadata = await fileMetadataStore(disk, clusterMetadataDirectory);
    if (known !== undefined) await new KnownClusterRegister(metadata).store(known);
    const fresh = { generation: this.#generation, state: "new", initialMembers: [node] } as const;
    await new IdentityRegister(metadata).store({
      cluster,
      node,
      incarnation,
      featureLevel,
      inherited,
      ...fresh,
      ...starts,
    });
    return cluster;
  }
}

/** Returns the part of an identity that lets a new cluster continue above the stored states. */
async function startsOf(map: ShardMap, store: StateStore): Promise<Pick<ClusterIdentity, "startsAfter" | "shards">> {
  const positionOf = async (shard: number): Promise<number> => {
    const manifest = await store.manifest(shard);
    invariant(manifest !== undefined, `B5: the identity is written before the state of shard ${shard}`);
    return manifest.position;
  };
  const startsAfter = await positionOf(0);
  if (map.shards.length === 1 && map.epochOf(0) === firstEpoch) return { startsAfter };
  const others = map.shards.filter((shard) => shard !== 0);
  const startAfter = await Promise.all(others.map(async (shard) => [shard, await positionOf(shard)] as const));
  return { startsAfter, shards: { map: toStoredMap(map), startAfter } };
}
