/**
 * The log backend of a node in a datastore. It has no write-ahead log and no consensus group: the datastore orders and
 * keeps everything, and the links between nodes only make that faster.
 *
 *   datastore ─┬→ metadata log → topology: nodes, shards, chains, published checkpoints
 *              ├→ a virtual log for each shard
 *              └→ blobs: the checkpoints from which replicas start
 */
import { generationMax, type MemberId, memberOf, membersOf, nodeOf } from "@quipu/consensus";
import { type Clock, invariant, type Network, QuipuError, type Random, sleep } from "@quipu/core";
import { type Chain, openPeerHub, type PeerHub, startTicks, type VirtualLog } from "@quipu/log";
import { ShardMap } from "@quipu/routing";
import {
  CheckpointLink,
  type ControllerMonitor,
  type ReplicaLimits,
  type ShardLink,
  ShardLinks,
  type SnapshotLink,
  type WriteGate,
  type WriterIdentity,
} from "@quipu/shard";
import { z } from "zod";
import { type LogBackend, mutedWhileOut } from "../backends/log-backend.ts";
import type { ClusterLogs, ShardLogs } from "../logs/cluster-logs.ts";
import { replicasLink } from "../logs/placed-members.ts";
import { createShardLog } from "../logs/shard-log.ts";
import { metadataShard } from "../metadata/cluster-metadata.ts";
import { chainKey, registryKey } from "../metadata/register-names.ts";
import { decodeRegister, encodeRegister } from "../metadata/shared-register.ts";
import { transact } from "../metadata/transaction.ts";
import { registeredAs } from "../topology/datastore-nodes.ts";
import { registrySchema } from "../topology/node-registry.ts";
import type { PublishedCheckpoint } from "../topology/published.ts";
import { publishedOf } from "../topology/publishing.ts";
import { DatastoreLog } from "./datastore-log.ts";
import type { Datastore } from "./datastore.ts";
import type { Membership } from "./membership.ts";

export interface DatastoreBackendOptions {
  readonly datastore: Datastore;
  readonly membership: Membership;
  readonly network: Network;
  readonly clock: Clock;
  readonly random: Random;
  readonly monitor?: ControllerMonitor | undefined;
  readonly gate?: WriteGate | undefined;
  /** The number of shards and their replicas, if the cluster is created now. */
  readonly shards?: number;
  readonly replicas?: number;
  /** True if the archive no longer needs a sealed segment that ends at `upTo`. */
  readonly mayDrop: (shard: number, upTo: number) => boolean;
  /** See {@link DatastoreLogOptions.keptAbove}. */
  readonly keptAbove: (shard: number) => number;
  readonly onFatal: (error: unknown) => void;
}

/**
 * Limits that make a record, including the command that fills it, fit into one value of any datastore (960 KiB in
 * ZooKeeper). An oversized command is then refused alone, and does not fail the others in its record.
 */
export const datastoreReplicaLimits: Partial<ReplicaLimits> = {
  recordBytesTarget: 256 * 1024,
  commandBytesMax: 688 * 1024,
  // With the framing of its batch, such a record stays within the 16 KiB that the throttle counts as small.
  shortRecordBytesMax: 16 * 1024 - 128,
  // Records wait in the writer's queue, where they share a request. Answered clients send again over a few turns.
  recordsInFlightMax: 4,
};

const putBack = "Put the deleted data back, or restore a backup into an empty datastore";
const incarnationKey = "incarnation";
const incarnationSchema = z.number().int().min(1).max(0xffff_ffff);
/** The routes between nodes get a tick with each beat. A relay is found after a second of silence. */
const routeTicks = { tickMs: 250, pauseMs: 1_000 };
const silenceTicks = 4;
/** The longest wait of a starting node for the eviction of nodes that have the only replicas of a shard. */
const evictionsMsMax = 30_000;
const evictionsPollMs = 50;

export class DatastoreBackend implements LogBackend, ClusterLogs {
  readonly member: MemberId;
  readonly hub: PeerHub;
  readonly opening: ClusterLogs = this;
  readonly opened: Promise<ShardLogs>;
  readonly engines: ClusterLogs["engines"] = { group: () => undefined, groups: () => [], made: () => [] };
  readonly #options: DatastoreBackendOptions;
  readonly #links: ShardLinks;
  readonly #logs = new Map<number, DatastoreLog>();
  readonly #ticks: { stop(): void };
  #incarnation = 0;
  #raising: Promise<number> | undefined;

  constructor(options: DatastoreBackendOptions) {
    this.#options = options;
    const { datastore, membership, clock } = options;
    this.member = membership.member;
    const network = amongMembers(options.network, datastore);
    const mutes = mutedWhileOut(options.gate);
    this.hub = openPeerHub({ network, cluster: datastore.root.cluster, member: this.member, mutes });
    this.#ticks = startTicks(clock, routeTicks, (count) => {
      this.hub.routes.tick(silenceTicks, count);
      this.hub.routes.beat();
    });
    this.#links = new ShardLinks(this.hub);
    datastore.shareMetadata(this.#links.of(metadataShard));
    this.opened = this.#open();
    this.opened.catch(() => undefined);
  }

  get datastore(): Datastore {
    return this.#options.datastore;
  }

  get metadata(): Datastore["metadata"] {
    return this.datastore.metadata;
  }

  get topology(): Datastore["topology"] {
    return this.datastore.topology;
  }

  get identity(): LogBackend["identity"] {
    const { member } = this;
    const { cluster } = this.datastore.root;
    const { generation = 0 } = registeredAs(this.topology.registry, member)?.process ?? {};
    const own = { cluster, node: nodeOf(member), generation, incarnation: this.#incarnation };
    return { member, present: { ...own, state: "member", initialMembers: [], startsAfter: 0 } };
  }

  /** Another node may enter at any moment, without telling this one. */
  readonly isAlone = (): boolean => false;

  suspend(): void {
    // No acknowledged change depends on this node's directory.
  }

  /**
   * Records name the node's number, and not its process, so that the table of writers stays small however often nodes are
   * replaced. The generation tells this cluster's writers from those in a restored state.
   */
  async nextIdentity(): Promise<WriterIdentity> {
    const { datastore } = this;
    this.#raising ??= datastore.untilAnswered(() => this.#raise()).finally(() => (this.#raising = undefined));
    this.#incarnation = await this.#raising;
    const node = memberOf(nodeOf(this.member), 1 + (datastore.root.cluster % (generationMax - 1)));
    return { node, incarnation: this.#incarnation };
  }

  /** Only a member gets an incarnation, so those of a node number's next process are higher than all of this one's. */
  async #raise(): Promise<number> {
    await this.topology.sync();
    return await transact(this.metadata, (read) => {
      if (registeredAs(decodeRegister(registryKey, read(registryKey), registrySchema), this.member) === undefined)
        throw new QuipuError("OVERLOADED", "this node was evicted");
      const result = (decodeRegister(incarnationKey, read(incarnationKey), incarnationSchema) ?? 0) + 1;
      return { values: new Map([[incarnationKey, encodeRegister(incarnationKey, result, incarnationSchema)]]), result };
    });
  }

  linkOf(shard: number): ShardLink {
    return replicasLink(this.#links.of(shard), this.topology, shard);
  }

  /** Returns the link from which a new replica of the shard fetches its state. */
  checkpointLinkOf(shard: number): SnapshotLink {
    const { datastore, monitor, onFatal } = this.#options;
    const published = (): readonly PublishedCheckpoint[] => publishedOf(this.topology.state, shard).checkpoints;
    const lost = new Set<number>();
    // A node that serves other shards goes on, and waits for the rows to come back.
    const endStartIfAllLost = (text: string): void => {
      const isStarting = registeredAs(this.topology.registry, this.member)?.state === "joining";
      // The checkpoints of a merged shard are deleted on purpose.
      const isNeeded = isStarting && this.topology.map?.hasEnded(shard) === false;
      if (isNeeded && published().every(({ upload }) => lost.has(upload)))
        onFatal(new QuipuError("LOG_CORRUPT", `${datastore.service.description}, shard ${shard}: ${text}. ${putBack}`));
    };
    return new CheckpointLink({
      member: this.member,
      blobs: datastore.checkpointsOf(shard),
      published,
      onUnusable: (text, upload) => {
        monitor?.healthOf("published checkpoints").failed(`shard ${shard}: ${text}`, 0);
        if (upload === undefined) return;
        lost.add(upload);
        // Newer checkpoints may have replaced these. If the datastore is away, the replica tries again.
        this.topology.sync().then(
          () => endStartIfAllLost(text),
          () => undefined,
        );
      },
      onFatal,
    });
  }

  chainOf(shard: number): DatastoreLog {
    const log = this.#logs.get(shard);
    invariant(log !== undefined, `the log of shard ${shard} is not open`);
    return log;
  }

  createLog(shard: number, engine: string, base: number): Promise<Chain> {
    return createShardLog(this.#logOf(shard).store, shard, base, [engine, this.datastore.engine]);
  }

  openShard(shard: number): Promise<VirtualLog> | undefined {
    return this.metadata.known(chainKey(shard)) && this.#logOf(shard).open();
  }

  dropLog(shard: number): Promise<void> {
    this.#links.forget(shard);
    return this.#logOf(shard).close();
  }

  forget(map: ShardMap): Promise<void> {
    for (const [shard, log] of this.#logs) {
      if (!map.isForgotten(shard) || !log.isClosed) continue;
      this.#logs.delete(shard);
      this.#links.forget(shard);
      this.topology.forget(shard);
    }
    return Promise.resolve();
  }

  /** Removes the logs and checkpoints of a merged shard from the datastore, before the map forgets it. */
  async removeRemains(shard: number): Promise<void> {
    const { engine } = this.datastore;
    for (const { parameters } of this.topology.state.chainOf(shard)?.segments ?? []) await engine.discard(parameters);
    await this.datastore.checkpointsOf(shard).collect([], Infinity);
  }

  async close(): Promise<void> {
    this.#ticks.stop();
    for (const log of this.#logs.values()) await log.close();
  }

  async #open(): Promise<ShardLogs> {
    const { datastore, shards = 1, replicas, clock } = this.#options;
    const { topology } = this;
    await datastore.untilAnswered(() => topology.initialize({ replicas }));
    const level = registeredAs(topology.registry, this.member)?.process?.featureLevelMax;
    await datastore.untilAnswered(() => topology.openMap(() => ShardMap.even(shards), level));
    // After the loss of all nodes, this one should not be ready before it has taken over their shards.
    const untilMs = clock.monotonicMs() + evictionsMsMax;
    while (this.#missesReplicas && clock.monotonicMs() < untilMs)
      await datastore.untilAnswered(() => sleep(clock, evictionsPollMs));
    const map = topology.map as ShardMap;
    const opening = map.shards.map(async (shard) => [shard, await this.#logOf(shard).open()] as const);
    const logs = new Map(await Promise.all(opening));
    await Promise.all(map.shards.map((shard) => this.#logOf(shard).requireWhole()));
    return { map, logs };
  }

  /** True if a shard is only on nodes that this one cannot reach. */
  get #missesReplicas(): boolean {
    const running = [this.member, ...this.hub.peers()].map(nodeOf);
    return (this.topology.map?.shards ?? []).some((shard) => {
      const { nodes, leaving } = this.topology.placementOf(shard);
      return nodes.length > 0 && ![...nodes, ...leaving].some((node) => running.includes(node));
    });
  }

  #logOf(shard: number): DatastoreLog {
    let log = this.#logs.get(shard);
    if (log === undefined) {
      const mayDrop = (upTo: number): boolean => this.#options.mayDrop(shard, upTo);
      const keptAbove = (): number => this.#options.keptAbove(shard);
      const confirmMember = (): Promise<void> | undefined => this.#options.membership.confirm();
      log = new DatastoreLog({ ...this.#options, shard, link: this.linkOf(shard), mayDrop, keptAbove, confirmMember });
      this.#logs.set(shard, log);
    }
    return log;
  }
}

/**
 * Restricts a network to the members of the cluster. A node that was evicted, or one that runs on a physical copy of the
 * datastore, knows the secret too.
 */
function amongMembers(network: Network, { topology }: Datastore): Network {
  let known = { configuration: topology.members, members: new Set<number>(membersOf(topology.members)) };
  const isMember = (member: number): boolean => {
    const configuration = topology.members;
    if (configuration !== known.configuration) known = { configuration, members: new Set(membersOf(configuration)) };
    return known.members.has(member);
  };
  return {
    listen: (member, onFrame, onDown) =>
      network.listen(member, (from, frame) => (isMember(from) ? onFrame(from, frame) : true), onDown),
    send: (to, frame) => network.send(to, frame),
    peers: () => network.peers().filter(isMember),
  };
}
