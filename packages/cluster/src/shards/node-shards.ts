/**
 * The shards of a node: one replica of each shard that is placed here. All share one state store and one writer id.
 * Replicas are added and removed while the node runs. shard-routes.ts decides what happens to each shard; this file
 * reports the events to it, and performs its effects.
 */
import { invariant, Listeners, type Lsn, QuipuError, unreachable } from "@quipu/core";
import type { VirtualLog } from "@quipu/log";
import type { ShardMap, SlotSet } from "@quipu/routing";
import {
  type BusyKey,
  type BusySlot,
  defaultSnapshotSettings,
  EventLink,
  EventService,
  EventSources,
  refuseAll,
  type ReplicaEvent,
  Sampler,
  Shard,
  type ShardHandler,
  type ShardOptions,
  type ShardSet,
  type ShardLink,
  stopping,
  type ReturnedRequest,
  type WatchedShards,
} from "@quipu/shard";
import type { StateStore } from "@quipu/store";
import { firstPositionAbove } from "../topology/log-beginning.ts";
import { BufferingHandler } from "./buffering-handler.ts";
import { type AppliedLog, KeptLogs } from "./kept-logs.ts";
import type { RemoteShards } from "./remote-shards.ts";
import { ReplacedLogs, type ReplacedRecords } from "./replaced-logs.ts";
import {
  buffersRequests,
  type Route,
  type ShardEffect,
  type ShardEvent,
  type ShardsOnNode,
  startingShards,
  step,
} from "./shard-routes.ts";

export interface NodeShardsOptions {
  readonly map: ShardMap;
  /** The logs of the shards that have a replica here, by shard. */
  readonly logs: ReadonlyMap<number, VirtualLog>;
  readonly store: StateStore;
  readonly linkOf: (shard: number) => ShardLink;
  /** Only in a datastore: see {@link ShardOptions.checkpointLink}. */
  readonly checkpointLinkOf?: ((shard: number) => ShardOptions["checkpointLink"]) | undefined;
  /** The options that all shards share. */
  readonly common: Omit<ShardOptions, "shard" | "log" | "store" | "link" | "trimLimit">;
  /** Returns the first position of the present segment of a log; 0 while the shard is the target of a merge. */
  readonly logStartOf: (shard: number) => number;
  /** See {@link ShardOptions.trimLimit}. */
  readonly trimLimitOf: (shard: number) => number;
  /** True if the logs are in a datastore that is running out of space. */
  readonly isNearlyFull: () => boolean;
  /** True if the shard's replica is still empty or about to be removed. The node does not wait for it at the start. */
  readonly isElsewhere: (shard: number) => boolean;
  /** True if this node should have a replica of the shard. */
  readonly takesPart: (shard: number) => boolean;
  /** True while no node may run a replica of the shard. */
  readonly isRecovering: (shard: number) => boolean;
  /** Only in a datastore: returns the parent of a split child that has no checkpoint yet. */
  readonly tiedParentOf: (shard: number) => number | undefined;
  /** The remote shards, which forward this node's requests for shards whose replicas are on other nodes. */
  readonly remoteShards: Pick<RemoteShards, "of" | "find" | "commandsAnswered">;
  /** True if an archiver may be started once the node serves. Until then, all logs are kept for it. */
  readonly isArchived?: (() => boolean) | undefined;
  readonly observeLog?: ((log: VirtualLog, shard: number) => VirtualLog) | undefined;
}

/** The time after the start for which the node waits for an archiver. After that, moves proceed without it. */
const archiverMsMax = 60_000;
/** The time for which requests wait for the local replica of a split child. They then go to another node. */
const awaitingMsMax = 5_000;
/** The interval at which a tied child checks whether this node has a replica of its parent. */
const parentPollMs = 50;

/** The replicas on one node, and the request handler for every shard of the cluster. */
export class NodeShards implements ShardSet {
  /** Where readers of events get them. */
  readonly events: NonNullable<WatchedShards["events"]>;
  /** Hands returned requests to the router, with the slots that their shard had. Without one, they are refused. */
  readonly returns: Listeners<readonly [returned: readonly ReturnedRequest[], slots: SlotSet]> = new Listeners();
  /** The size of all records that the replicas have applied since the node started. */
  recordBytesApplied = 0;
  readonly #eventService: EventService;
  readonly #options: NodeShardsOptions;
  readonly #sampler: Sampler;
  readonly #state: ShardsOnNode;
  // The objects on which the effects act. Where a request goes depends only on the state.
  readonly #shards = new Map<number, Shard>();
  readonly #buffers = new Map<number, BufferingHandler>();
  #map: ShardMap;
  /** The cluster's map, as it was last learned. */
  #clusterMap: ShardMap;
  #isStepping = false;
  /** Set while the node starts. */
  #afterStep: (() => void) | undefined;
  readonly #keptLogs: KeptLogs;
  readonly #replacedLogs = new ReplacedLogs(defaultSnapshotSettings.heldLogBytesMax);
  #archiver: ArchiveNeeds | undefined;
  /** The time at which the node began to serve. */
  #startedMs = Infinity;
  #isStopped = false;

  constructor(options: NodeShardsOptions) {
    this.#options = options;
    const { map, logs, common, isNearlyFull } = options;
    const isArchived = (): boolean => this.#archiver !== undefined || options.isArchived?.() === true;
    this.#keptLogs = new KeptLogs({ clock: common.clock, isArchived, isNearlyFull });
    this.#state = startingShards(map, new Map([...logs.keys()].map((shard) => [shard, !options.isElsewhere(shard)])));
    this.#map = this.#state.map;
    this.#clusterMap = map;
    this.#sampler = new Sampler(common.clock);
    this.events = this.#newEvents();
    this.#eventService = new EventService(this.events.sources, this.events.peers.link, common.clock);
    for (const [shard, log] of logs) this.#shards.set(shard, this.#newShard(shard, log));
  }

  /**
   * The shard map. It is a new object whenever the cluster's shards or this node's request handlers for them have
   * changed.
   */
  get map(): ShardMap {
    return this.#map;
  }

  /**
   * Starts the replicas. Resolves when each one that this node's clients need is serving or has failed on a record.
   * Rejects if one cannot start, or is stopped first.
   */
  async start(): Promise<void> {
    const initial = [...this.#shards];
    const isNeeded = (number: number, shard: Shard): boolean => this.find(number) === shard && this.hasReplica(number);
    const isAwaited = ([number, shard]: [number, Shard]): boolean =>
      isNeeded(number, shard) && !shard.isServing && shard.failure === undefined;
    await new Promise<void>((resolve, reject) => {
      this.#afterStep = (): void => {
        if (!initial.some(isAwaited)) resolve();
      };
      for (const [number, shard] of initial) {
        // Ignore the error if the replica was moved to another node meanwhile. Fatal errors have already been reported.
        shard.start().catch((error: unknown) => {
          if (this.#isStopped || isNeeded(number, shard)) reject(error as Error);
        });
      }
      this.#afterStep();
    }).finally(() => (this.#afterStep = undefined));
    this.#startedMs = this.#options.common.clock.monotonicMs();
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    for (const buffer of this.#buffers.values()) buffer.close(stopping());
    this.#eventService.close();
    await Promise.all(this.all().map((shard) => shard.stop()));
  }

  /** Tells all replicas that a second node is joining the cluster; see {@link Shard.share}. */
  share(): void {
    for (const shard of this.#shards.values()) shard.share();
  }

  // Adding and removing replicas

  /**
   * Adds a replica of the shard, which copies the state from another node. Other nodes serve this node's clients until
   * it is ready; then `onServing` is called.
   */
  open(shard: number, log: VirtualLog, onServing: () => void): void {
    this.#open(shard, log, false, onServing);
  }

  /**
   * Creates the replica of a split child on its log. The replica waits for its state, which comes from the local
   * replica of the parent shard or from another node.
   */
  expect(shard: number, log: VirtualLog): void {
    if (!this.#shards.has(shard)) this.#open(shard, log, true);
  }

  #open(shard: number, log: VirtualLog, isWanted: boolean, onServing?: () => void): void {
    if (this.#isStopped || this.#options.isRecovering(shard)) return;
    const opened = this.#newShard(shard, log);
    this.#shards.set(shard, opened);
    this.#step({ type: "opened", shard, isWanted });
    opened.start().then(
      () => {
        if (this.#shards.get(shard) === opened) onServing?.();
      },
      // Either a fatal error was already reported, or the replica was closed before it served.
      () => undefined,
    );
  }

  /** Switches this node's clients to the local replica, once other nodes have answered their earlier commands. */
  serveHere(shard: number): void {
    if (this.#state.shards.get(shard)?.replica?.isWanted === false)
      this.#step({ type: "wanted", shard, isWanted: true });
  }

  /**
   * Switches this node's clients to the replicas of other nodes. Their new commands wait until the local replica has
   * finished the earlier ones.
   */
  serveElsewhere(shard: number): void {
    if (this.#state.shards.get(shard)?.replica?.isWanted === true)
      this.#step({ type: "wanted", shard, isWanted: false });
  }

  /** Stops a replica that is no longer needed. Its state stays in the store. */
  async close(shard: number, why: string = "has moved to other nodes"): Promise<void> {
    const closed = this.#shards.get(shard);
    this.#shards.delete(shard);
    this.#replacedLogs.drop([shard]);
    this.#step({ type: "removed", shard });
    this.events.sources.refresh();
    await closed?.abandon(new QuipuError("OVERLOADED", `shard ${shard} ${why}`));
    await closed?.discardKeys();
  }

  /** Stops the replica and the remote shard of a merged shard. Requests that they still have are in doubt. */
  async end(shard: number): Promise<void> {
    const { remoteShards } = this.#options;
    const remoteShard = this.map.hasEnded(shard) ? remoteShards.find(shard) : remoteShards.of(shard);
    remoteShard?.close(new QuipuError("OVERLOADED", `shard ${shard} was merged into another shard; retry`));
    await this.close(shard);
  }

  /** Deletes the state of a shard that has no replica here. */
  async removeState(shard: number): Promise<void> {
    invariant(!this.#shards.has(shard), `the state of shard ${shard} is in use`);
    await this.#options.store.remove(shard);
  }

  /** Drops the notes about shards that the map has forgotten. */
  forget(map: ShardMap): void {
    this.#keptLogs.forget(map);
    this.#sampler.forget(map);
  }

  /** Resolves to true if the store has a state of the shard. */
  hasState(shard: number): Promise<boolean> {
    return this.#options.store.has(shard);
  }

  // Events and effects

  /** Takes note of the shard map in the cluster's metadata. Called regularly, also if the map has not changed. */
  learn(map: ShardMap): void {
    if (map !== this.#clusterMap) this.#step({ type: "learned", map });
    this.#clusterMap = map;
    if (!this.#expectsArchiving) this.#replacedLogs.drop();
    this.#dropUnplacedChildren();
  }

  /** Takes requests that a forwarding service has refused, because the shard has left `epoch`. */
  returned(shard: number, epoch: number, returned: readonly ReturnedRequest[]): void {
    this.#step({ type: "refused", shard, epoch, returned });
  }

  /** Ends the wait for split children that will get no replica on this node. */
  #dropUnplacedChildren(): void {
    for (const { child } of [...this.#state.shards.values()].flatMap(({ replica }) => replica?.children ?? []))
      if (!this.#shards.has(child) && !this.#options.takesPart(child)) this.#step({ type: "removed", shard: child });
  }

  #step(event: ShardEvent): void {
    invariant(!this.#isStepping, `the event "${event.type}" comes while the effects of another one are performed`);
    const { map } = this.#state;
    const effects = step(this.#state, event);
    if (map !== this.#state.map || effects.some(({ type }) => type === "routed")) this.handlersChanged();
    this.#isStepping = true;
    try {
      for (const effect of effects) this.#perform(effect);
    } finally {
      this.#isStepping = false;
    }
    this.#afterStep?.();
  }

  #perform(effect: ShardEffect): void {
    switch (effect.type) {
      case "routed":
        return;
      case "inherit":
        return this.of(effect.shard).inherit(effect.machine);
      case "serve":
        return this.of(effect.shard).serve();
      case "leave":
        return void this.#leave(effect.shard).catch(this.#options.common.onFatal);
      case "handOver":
        return void this.#handOver(effect.shard).catch(this.#options.common.onFatal);
      case "drain":
        return void this.#drain(effect.shard).catch(this.#options.common.onFatal);
      case "startTimer":
        return this.#startTimer(effect.shard);
      case "declareUnneeded":
        return this.#options.store.declareUnneeded(effect.shard);
      case "buffer":
        return this.#bufferOf(effect.shard).keep(effect.returned);
      case "release":
        return this.#takeBuffer(effect.shard)?.release(this.handler(effect.shard));
      case "reroute": {
        const all = effect.buffers.map(({ shard, slots }) => [this.#takeBuffer(shard)?.returnAll(), slots] as const);
        for (const [returned = [], slots] of all) this.#sendAgain(returned, slots);
        return;
      }
      case "sendAgain":
        return this.#sendAgain(effect.returned, effect.slots);
      default:
        return unreachable(effect);
    }
  }

  #sendAgain(returned: readonly ReturnedRequest[], slots: SlotSet): void {
    if (!this.returns.notify([returned, slots])) refuseAll(returned);
  }

  async #leave(shard: number): Promise<void> {
    const { isServing, parts, machine } = this.of(shard);
    const flushed = (isServing ? parts.replica?.flush() : undefined) ?? Promise.resolve();
    await this.#options.remoteShards.of(shard).followReplica(flushed, () => machine.appliedLsn);
    this.#step({ type: "flushed", shard });
  }

  #handOver(shard: number): Promise<void> {
    const remoteShard = this.#options.remoteShards.of(shard);
    return remoteShard.handOver((batches) => {
      this.#step({ type: "idle", shard });
      const replica = this.#routeOf(shard)?.type === "local" ? this.of(shard).parts.replica : undefined;
      replica?.adopt(batches, () => remoteShard.seen);
      return replica !== undefined;
    });
  }

  async #drain(shard: number): Promise<void> {
    // An idle remote shard answers at once, and that must come after this step.
    await Promise.resolve();
    const drained = (returned: readonly ReturnedRequest[]): void => this.#step({ type: "drained", shard, returned });
    const remoteShard = this.#options.remoteShards.find(shard);
    if (remoteShard === undefined) drained([]);
    else await remoteShard.changeOver(drained);
  }

  #startTimer(shard: number): void {
    const { common, remoteShards } = this.#options;
    common.clock.setTimer(awaitingMsMax, () => {
      if (this.#isStopped || this.#routeOf(shard)?.type !== "awaiting") return;
      this.#step({ type: "timedOut", shard, hasOtherReplica: remoteShards.of(shard).hasReachableReplica });
    });
  }

  #routeOf(shard: number): Route | undefined {
    return this.#state.shards.get(shard)?.route;
  }

  #bufferOf(shard: number): BufferingHandler {
    let buffer = this.#buffers.get(shard);
    if (buffer === undefined) {
      buffer = new BufferingHandler(this.#options.common.clock, () => this.find(0)?.handler.stampNowMs() ?? 0);
      this.#buffers.set(shard, buffer);
      if (this.#isStopped) buffer.close(stopping());
    }
    return buffer;
  }

  /** Returns the shard's buffer, which the caller empties. It stays in place only if it is the shard's handler. */
  #takeBuffer(shard: number): BufferingHandler | undefined {
    const buffer = this.#buffers.get(shard);
    if (!buffersRequests(this.#routeOf(shard))) this.#buffers.delete(shard);
    return buffer;
  }

  // The shards

  /** Returns the local replicas with their shard numbers, in ascending order. */
  entries(): Iterable<readonly [number, Shard]> {
    return [...this.#shards].sort(([left], [right]) => left - right);
  }

  all(): readonly Shard[] {
    return [...this.entries()].map(([, shard]) => shard);
  }

  /** Returns the local replica of the shard, or undefined if there is none. */
  find(shard: number): Shard | undefined {
    return this.#shards.get(shard);
  }

  /** By shard, the number of this node's client commands that were answered, by local or remote replicas. */
  get commandsAnswered(): ReadonlyMap<number, number> {
    const answered = (shard: number): number => {
      const here = this.#shards.get(shard)?.parts.replica?.statistics.commandsAnswered ?? 0;
      return here + this.#options.remoteShards.commandsAnswered(shard);
    };
    return new Map(this.map.shards.map((shard) => [shard, answered(shard)]));
  }

  /** For each shard with a local replica, the slot that gets a large share of its changes. */
  get busiestSlots(): readonly BusySlot[] {
    return this.#sampler.busiestSlots;
  }

  /** Returns the busiest keys of all shards with a local replica. */
  busiestKeys(countMax: number): readonly BusyKey[] {
    return this.#sampler.busiestKeys(countMax);
  }

  /** Returns the local replica of the shard, which must exist. */
  of(shard: number): Shard {
    const found = this.#shards.get(shard);
    invariant(found !== undefined, `this node has no replica of shard ${shard}`);
    return found;
  }

  /** Returns the request handler that this node's clients use for the shard. */
  handler(shard: number): ShardHandler {
    const route = this.#routeOf(shard);
    if (buffersRequests(route)) return this.#bufferOf(shard);
    return route?.type === "local" ? this.of(shard).handler : this.#options.remoteShards.of(shard);
  }

  /** True if this node's clients use the local replica of the shard, or will again after a pause. */
  hasReplica(shard: number): boolean {
    const { route, replica } = this.#state.shards.get(shard) ?? {};
    return replica?.isWanted === true && (route?.type === "paused" ? route.resume : route?.type) === "local";
  }

  isBeyondLog(shard: number, position: number): boolean {
    return position >= firstPositionAbove(this.#options.logStartOf(shard));
  }

  isLeaderless(shard: number): boolean {
    return this.hasReplica(shard) && this.#shards.get(shard)?.isLeaderless === true;
  }

  /** The error for clients while the node is sick or full. */
  get aside(): QuipuError | undefined {
    return this.#options.common.gate?.aside;
  }

  /**
   * True if the node can serve. Replicas that are still copying their state are ignored, since other nodes serve for
   * them. So are replicas that failed on a record, unless all shards did: such a failure may last, and may happen on
   * all nodes.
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

  /**
   * Returns a record of the shard's log with its voided commands marked, for readers outside the node: see
   * {@link VoidedCommands.mark}.
   */
  markVoided(shard: number, position: number, record: Uint8Array): Uint8Array {
    return this.#options.common.voided?.mark(shard, position, record) ?? record;
  }

  /** Returns the time for which this node's oldest record for the shard has been waiting, here or at another node. */
  waitingMsOf(shard: number): number {
    const here = this.#shards.get(shard)?.parts.replica?.waitingMs ?? 0;
    return Math.max(here, this.#options.remoteShards.find(shard)?.waitingMs ?? 0);
  }

  /** Makes the router look up the request handlers again. */
  handlersChanged(): void {
    this.#map = this.#state.map.copy();
  }

  /** True if no other node has a replica of any shard. */
  get isAlone(): boolean {
    return this.#options.common.isAlone?.() === true;
  }

  /**
   * Registers the archiver. The log of each shard is then kept whole until the archiver calls {@link keepLog} for it.
   */
  archiveWith(archiver: ArchiveNeeds): void {
    this.#archiver = archiver;
  }

  /** True if the archive no longer needs a sealed segment of the log that ends at `upTo`. */
  mayDrop(shard: number, upTo: number): boolean {
    return this.#archiver?.mayDrop(shard, upTo) ?? !this.#awaitsArchiver;
  }

  /**
   * Announces that the replica is about to be removed. Returns true if the archive no longer needs it. If false, ask again
   * within a second.
   */
  requestLeave(shard: number): boolean {
    if (this.#archiver !== undefined) return this.#archiver.requestLeave(shard);
    if (!this.#awaitsArchiver) return true;
    // The archiver comes when the node has started. The start must not wait for a split that this replica may never get.
    this.#step({ type: "departing", shard });
    return false;
  }

  /** True if a snapshot may replace the log: what the replica has applied is archived, or is copied if no archiver runs yet. */
  #mayReplaceLog(shard: number, log: VirtualLog, appliedLsn: Lsn): boolean {
    if (!this.#expectsArchiving) return true;
    // A running archiver needs the copy too, because the snapshot waits only briefly for it.
    const isCopied = this.#replacedLogs.copy(shard, log, appliedLsn);
    return (this.#archiver?.requestLeave(shard) ?? true) && isCopied;
  }

  /** See {@link ReplacedLogs.read}. */
  readReplaced(shard: number, from: number, trimmedUpTo: Lsn, bytesMax: number): ReplacedRecords {
    return this.#replacedLogs.read(shard, from, trimmedUpTo, bytesMax);
  }

  get #expectsArchiving(): boolean {
    return this.#archiver !== undefined || this.#awaitsArchiver;
  }

  get #awaitsArchiver(): boolean {
    const { isArchived, common } = this.#options;
    return isArchived?.() === true && common.clock.monotonicMs() - this.#startedMs < archiverMsMax;
  }

  /**
   * Keeps the records above `position` from being trimmed, until the returned function is called, `isAbandoned` returns
   * true, or they exceed the limits of {@link KeptLogs}.
   */
  keepLog(shard: number, position: number, reader: "archiver" | "backup", isAbandoned?: () => boolean): () => void {
    if (reader === "archiver") {
      this.#keptLogs.knownToArchiver.add(shard);
      this.#replacedLogs.release(shard, position);
    }
    // A backup can be made again, so it gets no more memory than a replica that fetches a state.
    const bytesMax = reader === "backup" ? this.#options.common.snapshots?.heldLogBytesMax : undefined;
    return this.#keptLogs.add(shard, {
      position,
      recordBytesBefore: this.#appliedOf(shard).recordBytes,
      bytesMax,
      isFixed: reader === "backup",
      progressMs: reader === "archiver" ? () => this.#archiver?.progressMs : undefined,
      isAbandoned,
    });
  }

  /**
   * Keeps the records above `position` for a while, because a standby cluster is reading from there and will return.
   */
  expectAgain(shard: number, position: number): void {
    this.#keptLogs.expectAgain(shard, position, this.#appliedOf(shard).recordBytes);
  }

  /** Returns the position above which this node's readers need the log. Infinity if they have all that it has applied. */
  keptAbove(shard: number): number {
    const applied = this.#appliedOf(shard);
    const limit = this.#keptLogs.readersLimitOf(shard, applied);
    return limit < applied.position ? limit : Infinity;
  }

  #appliedOf(shard: number): AppliedLog {
    return this.#shards.get(shard)?.applied ?? { position: 0, recordBytes: 0 };
  }

  #newEvents(): NodeShards["events"] {
    const { common, linkOf, remoteShards } = this.#options;
    const sources = new EventSources({
      clock: common.clock,
      map: () => this.map,
      machines: () =>
        new Map(
          [...this.#shards].flatMap(([shard, { parts }]) =>
            parts.replica === undefined ? [] : [[shard, parts.replica.machine]],
          ),
        ),
      // A replica without a leader may be cut off, and that of a sick node may be stuck. Its readers would never know.
      isServing: (shard) =>
        this.hasReplica(shard) && this.of(shard).isServing && !this.isLeaderless(shard) && this.aside === undefined,
      failpoint: common.failpoint,
    });
    const peers = {
      link: new EventLink(linkOf(0)),
      random: common.random,
      replicasOf: (shard: number) => linkOf(shard).peers(),
      seenOf: (shard: number) => remoteShards.find(shard)?.seen ?? 0,
    };
    return { sources, peers };
  }

  #newShard(shard: number, log: VirtualLog): Shard {
    const { common, observeLog, linkOf, trimLimitOf } = this.#options;
    const { activity } = common;
    let configurationChanges = 0;
    const created: Shard = new Shard({
      ...common,
      shard,
      log: observeLog === undefined ? log : observeLog(log, shard),
      store: this.#options.store,
      link: linkOf(shard),
      checkpointLink: this.#options.checkpointLinkOf?.(shard),
      trimLimit: () => Math.min(trimLimitOf(shard), this.#keptLogs.limitOf(shard, this.#appliedOf(shard))),
      mayReplaceLog: () => this.#mayReplaceLog(shard, log, created.machine.appliedLsn),
      onEvent: (event) => this.#onEvent(shard, created, event),
      onRecord: (record) => {
        const { machine } = created;
        this.recordBytesApplied += record.length;
        activity?.stir("traffic");
        if (machine.mayAwaitOtherShards) activity?.stir("transactions");
        if (machine.configurationChanges !== configurationChanges) activity?.alert();
        configurationChanges = machine.configurationChanges;
        this.#sampler.applied(shard, record, machine);
      },
    });
    return created;
  }

  #onEvent(shard: number, replica: Shard, event: ReplicaEvent): void {
    if (this.find(shard) !== replica) return;
    this.#options.common.activity?.alert();
    // A tied child has no snapshot to fetch. Its parent is placed here too, but the logs open in any order (S6).
    const parent = event.type === "needsState" && !this.#isStopped ? this.#options.tiedParentOf(shard) : undefined;
    if (parent !== undefined && !this.#shards.has(parent))
      return void this.#options.common.clock.setTimer(parentPollMs, () => this.#onEvent(shard, replica, event));
    this.#step({ ...event, shard });
    if (event.type === "loaded") this.events.sources.refresh();
    if (event.type === "split") this.#dropUnplacedChildren();
  }
}

/** Returns a view of a node's shards for readers of events. */
export function watchedShards(shards: NodeShards, cluster?: string): WatchedShards {
  return {
    map: shards.map,
    cluster,
    events: shards.events,
    machineOf(number) {
      const shard = shards.hasReplica(number) ? shards.find(number) : undefined;
      return shard?.isServing === true ? shard.machine : undefined;
    },
    busiestKeys: (countMax) => shards.busiestKeys(countMax),
  };
}

/**
 * The checks that an archiver must pass before a segment is dropped or a replica is removed. Both delete records
 * without a trim.
 */
interface ArchiveNeeds {
  readonly progressMs?: number | undefined;
  mayDrop(shard: number, upTo: number): boolean;
  requestLeave(shard: number): boolean;
}
