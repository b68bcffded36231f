/** The virtual log of one shard on a node in a datastore. A node without a replica knows its chain, but reads no records. */
import { type MemberId, nodeOf } from "@quipu/consensus";
import { type Clock, lsn, QuipuError } from "@quipu/core";
import { type LogletEngine, type LogletName, type MetadataStore, openVirtualLog, type VirtualLog } from "@quipu/log";
import type { ShardLink } from "@quipu/shard";
import { placedMembers } from "../logs/placed-members.ts";
import { chainStoreOf, type ShardLog } from "../logs/shard-log.ts";
import { StoredPositions, type StoredReplica } from "../logs/stored-positions.ts";
import { chainKey } from "../metadata/register-names.ts";
import { awaitsReplicas, hasReplicaOn } from "../topology/placement.ts";
import { publishedOf, trimLimitOf } from "../topology/publishing.ts";
import type { Datastore } from "./datastore.ts";
import type { OneWriterOptions } from "./forwarding-loglet.ts";
import { OneWriter } from "./one-writer.ts";

export interface DatastoreLogOptions extends Pick<OneWriterOptions, "shard" | "random" | "confirmMember"> {
  readonly datastore: Datastore;
  readonly link: ShardLink;
  readonly clock: Clock;
  /** True if the archive no longer needs a sealed segment that ends at this position. */
  readonly mayDrop: (upTo: number) => boolean;
  /** Returns the position above which a backup, a standby or the archive still reads from this node, or Infinity. */
  readonly keptAbove: () => number;
}

export class DatastoreLog implements ShardLog {
  readonly groups = undefined;
  readonly store: MetadataStore;
  hasReplica: boolean;
  isClosed = false;
  readonly #options: DatastoreLogOptions;
  readonly #engine: LogletEngine;
  /** A move needs these reports, because its old replicas serve until the new ones do. So does a reader of the log. */
  readonly #replicas: StoredPositions;
  #log: VirtualLog | undefined;

  constructor(options: DatastoreLogOptions) {
    this.#options = options;
    const { shard, datastore, link, clock, keptAbove } = options;
    const { metadata, topology, engine, service } = datastore;
    this.store = chainStoreOf(shard, metadata, topology);
    this.hasReplica = hasReplicaOn(topology.placementOf(shard), nodeOf(link.member));
    const writer = new OneWriter({
      ...options,
      leader: () => topology.leaderOf(shard),
      isReplicated: () => service.isReplicated,
    });
    this.#engine = {
      ...engine,
      // A node without a replica does not read the log.
      open: async (parameters) =>
        this.hasReplica ? writer.add(await engine.open(parameters, options.confirmMember), parameters) : undefined,
    };
    this.#replicas = new StoredPositions({
      shard,
      link,
      clock,
      configuration: () => placedMembers(topology.members, topology.placementOf(shard)),
      isNeeded: () => this.hasReplica && (keptAbove() < Infinity || awaitsReplicas(topology.placementOf(shard))),
      reported: keptAbove,
    });
  }

  get isLeader(): boolean {
    const { shard, datastore, link } = this.#options;
    return this.#log !== undefined && this.hasReplica && datastore.topology.leaderOf(shard) === link.member;
  }

  get base(): number {
    return this.#log?.chain().segments.at(-1)?.base ?? 1;
  }

  /** The position up to which the log may be trimmed, whatever the nodes have on their disks. All replicas share the log. */
  get trimLimit(): number {
    const { datastore, shard } = this.#options;
    return Math.min(trimLimitOf(publishedOf(datastore.topology.state, shard)), ...this.#replicas.ofOthers());
  }

  serves(member: MemberId): boolean {
    return this.#replicas.serves(member, 0);
  }

  hasStored(member: MemberId): boolean {
    return this.#replicas.hasStored(member, 0);
  }

  isAlive(member: MemberId): boolean {
    return this.#replicas.isAlive(member);
  }

  follow(replica: StoredReplica | undefined): void {
    this.#replicas.follow(replica);
  }

  report(): void {
    this.#replicas.report();
  }

  /** Opens the virtual log, and waits as long as the datastore does not answer. */
  async open(): Promise<VirtualLog> {
    const { shard, datastore, mayDrop } = this.#options;
    const { topology, service } = datastore;
    const log = await datastore.untilAnswered(() =>
      openVirtualLog({
        metadata: this.store,
        key: chainKey(shard),
        engines: { [service.engine]: this.#engine },
        initialEngine: service.engine,
        members: {
          configuration: () => placedMembers(topology.members, topology.placementOf(shard)),
          agreed: (upTo) => lsn(Math.min(upTo, this.trimLimit)),
          storedElsewhere: () => lsn(this.trimLimit),
          mayDrop,
        },
      }),
    );
    this.#log = log;
    if (this.isClosed) await log.close();
    return log;
  }

  /** Rejects with LOG_CORRUPT if the log ends before its newest checkpoint. A replica would replay it, and serve less. */
  async requireWhole(): Promise<void> {
    const { shard, datastore } = this.#options;
    const log = this.#log;
    const position = publishedOf(datastore.topology.state, shard).checkpoints.at(-1)?.position;
    if (log === undefined || position === undefined || !this.hasReplica) return;
    const { tail } = await datastore.untilAnswered(() => log.tail());
    if (tail > position) return;
    const what = `the log of shard ${shard} ends at position ${tail - 1}, before its checkpoint at ${position}`;
    throw new QuipuError("LOG_CORRUPT", `${datastore.service.description}: ${what}: were its newest batches deleted?`);
  }

  async reopen(hasReplica: boolean): Promise<VirtualLog> {
    await this.#log?.close();
    this.hasReplica = hasReplica;
    if (!hasReplica) this.follow(undefined);
    return await this.open();
  }

  /** The empty loglet stays, because a node that has not heard of the merge yet would take a missing one for damage. */
  emptySegment({ parameters }: LogletName): Promise<void> {
    const { datastore } = this.#options;
    return datastore.untilAnswered(async () => {
      const loglet = await datastore.engine.open(parameters);
      try {
        await loglet?.trim(lsn((await loglet.tail()).tail - 1));
      } finally {
        await loglet?.close();
      }
    });
  }

  async close(): Promise<void> {
    this.isClosed = true;
    this.#replicas.close();
    this.#replicas.follow(undefined);
    await this.#log?.close();
  }
}
