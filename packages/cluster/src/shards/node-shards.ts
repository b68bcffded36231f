/**
 * The shards of a cluster's node: a replica of each that is placed here, on one state store and under one number for their writers.
 * Replicas come and go while the node runs.
 */
import { invariant, type KeyValueStore, QuipuError } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ShardMap } from "@quipu/routing";
import {
  type BusyKey,
  type BusySlot,
  type ClusterFailpoint,
  GroupCommit,
  hasState,
  isStateRejected,
  isStateStored,
  KeySampler,
  type ShardHandler,
  removeState,
  Shard,
  type ShardOptions,
  type ShardSet,
  ShardStores,
  SlotSampler,
  type SnapshotLink,
  stopping,
  type TakenBack,
  type WatchedShards,
} from "@quipu/shard";
import type { RemoteShards } from "./remote-shards.ts";
import { type ArchiveNeeds, KeptLogs } from "./kept-logs.ts";
import { NodeSplits, type SendAgain } from "./node-splits.ts";

export interface NodeShardsOptions {
  readonly map: ShardMap;
  /** Of the shards that have a replica here, by their numbers. */
  readonly logs: ReadonlyMap<number, VirtualLog>;
  readonly store: KeyValueStore;
  readonly linkOf: (shard: number) => SnapshotLink;
  /** What is the same for all. */
  readonly common: Omit<ShardOptions, "shard" | "log" | "store" | "link" | "groupCommit" | "trimLimit">;
  /** See {@link ShardOptions.trimLimit}. */
  readonly trimLimitOf: (shard: number) => number;
  /** The replica of the shard is still empty, or about to go: the node starts without it. */
  readonly isElsewhere: (shard: number) => boolean;
  /** This node is to have a replica of the shard. */
  readonly takesPart: (shard: number) => boolean;
  /** Serve the clients of this node that use a shard whose replicas are on other nodes. */
  readonly remoteShards: Pick<RemoteShards, "of" | "find" | "commandsAnswered">;
  /** Whether an archiver may come when the node serves. Until then, all logs are kept for it. */
  readonly isArchived?: (() => boolean) | undefined;
  readonly observeLog?: (log: VirtualLog, shard: number) => VirtualLog;
  /** Tests only. */
  readonly failpoint?: ClusterFailpoint | undefined;
}

/** An archiver that has not come so long after the start will not come, and moves go on without it. */
const archiverMsMax = 60_000;

export class NodeShards implements ShardSet {
  readonly #options: NodeShardsOptions;
  readonly #groupCommit: GroupCommit;
  readonly #stores: ShardStores;
  readonly #sampler: SlotSampler;
  readonly #keySampler: KeySampler;
  readonly #splits: NodeSplits;
  readonly #shards: Map<number, Shard> = new Map();
  /** Shards whose replica on this node serves no client: it is still empty, or about to go. */
  readonly #elsewhere: Set<number> = new Set();
  /** Of these, shards whose replica takes over from the door elsewhere as soon as that has nothing in progress. */
  readonly #arriving: Set<number> = new Set();
  /** By shard whose replica the node waits for before it serves: ends the waiting. */
  readonly #awaited: Map<number, () => void> = new Map();
  readonly #keptLogs = new KeptLogs(() => this.#archiver !== undefined || this.#options.isArchived?.() === true);
  #archiver: ArchiveNeeds | undefined;
  /** When the node began to serve. */
  #startedMs = Infinity;
  #isStopped = false;

  constructor(options: NodeShardsOptions) {
    this.#options = options;
    const { map, logs, store, common } = options;
    this.#stores = new ShardStores(store);
    this.#splits = new NodeSplits({
      map,
      clock: common.clock,
      remoteShards: options.remoteShards,
      shardOf: (shard) => this.#shards.get(shard),
      hasState: (shard) => isStateStored(this.#storeOf(shard)),
      elsewhere: this.#elsewhere,
      takesPart: options.takesPart,
      serveHere: (shard) => this.serveHere(shard),
      failpoint: options.failpoint,
    });
    this.#groupCommit = new GroupCommit(common.clock);
    this.#sampler = new SlotSampler(common.clock);
    this.#keySampler = new KeySampler(common.clock);
    for (const [shard, log] of logs) {
      this.#shards.set(shard, this.#newShard(shard, log));
      if (options.isElsewhere(shard)) this.#elsewhere.add(shard);
    }
    this.#stores.onLost = (damaged): void => {
      for (const [number, shard] of this.#shards) if (number !== damaged) shard.storeLost();
    };
  }

  /** A new object if the shards of the cluster have changed, or the doors through which this node reaches them. */
  get map(): ShardMap {
    return this.#splits.map;
  }

  /** Resolves when all of them serve that clients of this node need, or have failed on a record; rejects where one is stopped before, or cannot. */
  async start(): Promise<void> {
    const starting = [...this.#shards].map(async ([number, shard]) => {
      const started = shard.start().catch((error: unknown) => {
        // Its replica was moved to another node meanwhile. What is fatal has been reported.
        if (this.#isStopped || (this.#shards.get(number) === shard && !this.#elsewhere.has(number))) throw error;
      });
      if (this.#elsewhere.has(number)) started.catch(() => undefined);
      else await Promise.race([started, new Promise<void>((resolve) => void this.#awaited.set(number, resolve))]);
    });
    await Promise.all(starting);
    this.#startedMs = this.#options.common.clock.monotonicMs();
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    this.#splits.stop();
    await Promise.all(this.all().map((shard) => shard.stop()));
  }

  /** The first other node joins the cluster; see {@link Shard.share}. */
  share(): void {
    for (const shard of this.#shards.values()) shard.share();
  }

  // Replicas that come and go

  /**
   * The node gets a replica of the shard, which copies the state from another node. Its clients are served elsewhere until it serves;
   * then `onServing` is called.
   */
  open(shard: number, log: VirtualLog, onServing: () => void): void {
    invariant(!this.#shards.has(shard), `shard ${shard} is opened twice`);
    if (this.#isStopped) return;
    const opened = this.#newShard(shard, log);
    this.#shards.set(shard, opened);
    this.serveElsewhere(shard);
    opened.start().then(
      () => {
        if (this.#shards.get(shard) === opened) onServing();
      },
      // What is fatal has been reported. Else it was closed before it served.
      () => undefined,
    );
  }

  /** Clients of this node use its own replica, once others have answered their earlier commands. */
  serveHere(shard: number): void {
    if (!this.#elsewhere.has(shard) || this.#arriving.has(shard)) return;
    this.#arriving.add(shard);
    const remoteShard = this.#options.remoteShards.of(shard);
    void remoteShard.handOver((batches) => {
      const { replica } = this.#shards.get(shard)?.parts ?? {};
      if (!this.#arriving.delete(shard) || replica === undefined || !this.#splits.isUpToDate(shard)) return false;
      replica.adopt(batches, () => remoteShard.seen);
      this.#elsewhere.delete(shard);
      this.handlersChanged();
      return true;
    });
  }

  /** Clients of this node use the replicas of other nodes from now on. Their new commands wait until this one has done the earlier ones. */
  serveElsewhere(shard: number): void {
    this.#arriving.delete(shard);
    if (this.#elsewhere.has(shard)) return;
    this.#elsewhere.add(shard);
    this.#awaited.get(shard)?.();
    const { replica } = this.#shards.get(shard)?.parts ?? {};
    if (replica !== undefined) {
      const { machine } = replica;
      void this.#options.remoteShards.of(shard).followReplica(replica.flush(), () => machine.appliedLsn);
    }
    this.handlersChanged();
  }

  /** Stops the replica, which others do not need any more. Its state stays in the store. */
  async close(shard: number): Promise<void> {
    const closed = this.#shards.get(shard);
    this.#shards.delete(shard);
    this.#elsewhere.delete(shard);
    this.#arriving.delete(shard);
    this.handlersChanged();
    this.#splits.closed(shard);
    await closed?.abandon(new QuipuError("OVERLOADED", `shard ${shard} has moved to other nodes`));
  }

  /** Deletes the state of a shard that has no replica here. Rejects with SHUTTING_DOWN if a part is left. */
  async removeState(shard: number): Promise<void> {
    invariant(!this.#shards.has(shard), `the state of shard ${shard} is in use`);
    const isRemoved = await removeState(this.#storeOf(shard), () => this.#isStopped);
    if (!isRemoved) throw stopping();
  }

  /** A part of the state may be gone. */
  isStateRejected(shard: number): Promise<boolean> {
    return isStateRejected(this.#storeOf(shard));
  }

  /** The store has a state of the shard, or a part of one. */
  hasState(shard: number): Promise<boolean> {
    return hasState(this.#storeOf(shard));
  }

  // Splits

  /** What the cluster's metadata say of the division of the slots. */
  learn(register: ShardMap): void {
    this.#splits.learn(register);
  }

  /**
   * The log of a shard that a split creates, or has created. The replica waits for its state: from the replica of the shard that is split, or
   * from another node.
   */
  expect(shard: number, log: VirtualLog): void {
    if (this.#isStopped || this.#shards.has(shard)) return;
    const opened = this.#newShard(shard, log);
    this.#shards.set(shard, opened);
    if (!this.#splits.isAwaited(shard)) this.#elsewhere.add(shard);
    opened.start().then(
      () => {
        if (this.#shards.get(shard) === opened) this.#splits.serves(shard, opened);
      },
      () => undefined,
    );
  }

  /** Who sends commands again that were on their way when their shard was split: the router, once there is one. */
  set sendAgain(sendAgain: SendAgain) {
    this.#splits.sendAgain = sendAgain;
  }

  /** A guest's host has refused these, because the shard was split since `epoch`. */
  returned(shard: number, epoch: number, takenBack: readonly TakenBack[]): void {
    this.#splits.returned(shard, epoch, takenBack);
  }

  // The shards

  /** With the numbers of the shards that have a replica here, ascending. */
  entries(): Iterable<readonly [number, Shard]> {
    return [...this.#shards].sort(([left], [right]) => left - right);
  }

  all(): readonly Shard[] {
    return [...this.entries()].map(([, shard]) => shard);
  }

  /** Undefined: the replicas of the shard are on other nodes. */
  find(shard: number): Shard | undefined {
    return this.#shards.get(shard);
  }

  /** By shard: commands of this node's clients, answered by its replicas and by those of other nodes. */
  get commandsAnswered(): ReadonlyMap<number, number> {
    const answered = (shard: number): number => {
      const here = this.#shards.get(shard)?.parts.replica?.statistics.commandsAnswered ?? 0;
      return here + this.#options.remoteShards.commandsAnswered(shard);
    };
    return new Map(this.map.shards.map((shard) => [shard, answered(shard)]));
  }

  /** Of each shard with a replica here, the slot that gets many of its changes. */
  get busiestSlots(): readonly BusySlot[] {
    return this.#sampler.busiest;
  }

  /** Of all shards that have a replica here. */
  busiestKeys(countMax: number): readonly BusyKey[] {
    return this.#keySampler.busiest(countMax);
  }

  /** Of a shard that has a replica here. */
  of(shard: number): Shard {
    const found = this.#shards.get(shard);
    invariant(found !== undefined, `this node has no replica of shard ${shard}`);
    return found;
  }

  /** What the clients of this node use: its own replica, or those of other nodes. */
  handler(shard: number): ShardHandler {
    const held = this.#splits.handlerOf(shard);
    if (held !== undefined) return held;
    const replica = this.#elsewhere.has(shard) ? undefined : this.#shards.get(shard);
    return replica?.handler ?? this.#options.remoteShards.of(shard);
  }

  hasReplica(shard: number): boolean {
    return this.#shards.has(shard) && !this.#elsewhere.has(shard) && !this.#splits.isAwaited(shard);
  }

  isLeaderless(shard: number): boolean {
    return this.hasReplica(shard) && this.#shards.get(shard)?.isLeaderless === true;
  }

  /**
   * Replicas that copy their state for the first time do not count: others serve in their place. Nor do those that have failed on a record,
   * unless there is no other shard: that may last, and happen on all nodes.
   */
  get isServing(): boolean {
    let failed = 0;
    for (const [number, shard] of this.#shards) {
      if (shard.isServing || !this.hasReplica(number)) continue;
      if (shard.failure === undefined) return false;
      failed += 1;
    }
    return failed < this.map.shards.length;
  }

  /** A record from the log of the shard as others must get it: see {@link VoidedCommands.mark}. */
  markVoided(shard: number, position: number, record: Uint8Array): Uint8Array {
    return this.#options.common.voided?.mark(shard, position, record) ?? record;
  }

  /** The router asks for the doors again. */
  handlersChanged(): void {
    this.#splits.handlersChanged();
  }

  /** No other node has a replica of any shard. */
  get isAlone(): boolean {
    return this.#options.common.isAlone?.() === true;
  }

  /** From now on, the log of each shard is kept whole until the archiver calls {@link keepLog} for it. */
  archiveWith(archiver: ArchiveNeeds): void {
    this.#archiver = archiver;
  }

  /** Whether the archive can do without a sealed segment of the log that ends at `upTo`. */
  mayDrop(shard: number, upTo: number): boolean {
    return this.#archiver?.mayDrop(shard, upTo) ?? !this.#awaitsArchiver;
  }

  /** Whether the archive can do without the replica on this node. If not, ask again within a second. */
  mayLeave(shard: number): boolean {
    return this.#archiver?.mayLeave(shard) ?? !this.#awaitsArchiver;
  }

  get #awaitsArchiver(): boolean {
    const { isArchived, common } = this.#options;
    return isArchived?.() === true && common.clock.monotonicMs() - this.#startedMs < archiverMsMax;
  }

  /** Records above `position` are not trimmed until the returned function is called, or they are too many. */
  keepLog(shard: number, position: number): () => void {
    return this.#keptLogs.add(shard, position, this.#recordBytesOf(shard));
  }

  /** A standby cluster reads from this position on, and will come again: the same for some time. */
  expectAgain(shard: number, position: number): void {
    this.#keptLogs.expectAgain(shard, position, this.#recordBytesOf(shard), this.#options.common.clock);
  }

  #recordBytesOf(shard: number): number {
    return this.#shards.get(shard)?.applied?.recordBytes ?? 0;
  }

  #storeOf(shard: number): KeyValueStore {
    return this.#stores.of(shard);
  }

  #newShard(shard: number, log: VirtualLog): Shard {
    const { common, observeLog, linkOf, trimLimitOf } = this.#options;
    return new Shard({
      ...common,
      groupCommit: this.#groupCommit,
      shard,
      log: observeLog === undefined ? log : observeLog(log, shard),
      store: this.#storeOf(shard),
      link: linkOf(shard),
      trimLimit: () => Math.min(trimLimitOf(shard), this.#keptLogs.limitOf(shard, this.#recordBytesOf(shard))),
      splits: this.#splits.ofShard(shard),
      onApplyFailure: (_, failure) => {
        this.#awaited.get(shard)?.();
        common.onApplyFailure?.(shard, failure);
      },
      onRecord: (record) => {
        this.#keySampler.applied(record);
        // A node that is alone has no other one to give a slot to.
        if (common.isAlone?.() !== true) this.#sampler.applied(shard, record);
      },
    });
  }
}

/** The shards of a node, as readers of events see them. */
export function watchedShards(shards: NodeShards, cluster?: string): WatchedShards {
  return {
    map: shards.map,
    cluster,
    machineOf(number) {
      const shard = shards.hasReplica(number) ? shards.find(number) : undefined;
      return shard?.isServing === true ? shard.machine : undefined;
    },
    busiestKeys: (countMax) => shards.busiestKeys(countMax),
  };
}
