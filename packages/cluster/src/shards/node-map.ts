/**
 * Applies splits and merges to one node's routing (docs/design/sharding.md#splits). The node updates its own map at the
 * moment when its clients switch to the new shard, and resubmits the requests that were in flight.
 *
 * If the local replica serves the clients, that moment is when it applies the split. If a remote shard serves them, it
 * is when that has no record of the old epoch in flight any more. So the maps of two nodes may differ for a while.
 *
 * A merge has two such moments, one for each shard. The requests for the first wait until the second.
 */
import type { Clock } from "@quipu/core";
import type { AnnouncedMerge, ShardMap, ShardMerge, ShardSplit, SlotSet } from "@quipu/routing";
import {
  type ClusterFailpoint,
  refuseAll,
  type Shard,
  type ShardHandler,
  type ShardSplits,
  type SplitApplied,
  stopping,
  type ReturnedRequest,
} from "@quipu/shard";
import { storedUpTo } from "../logs/stored-positions.ts";
import { BufferingHandler } from "./buffering-handler.ts";
import type { RemoteShards } from "./remote-shards.ts";
import { SplitChildren } from "./split-children.ts";

/** Resubmits requests that a split has interrupted. `slots` are the slots that the shard had before the split. */
export type SendAgain = (returned: readonly ReturnedRequest[], slots: SlotSet) => void;

export interface NodeMapOptions {
  readonly map: ShardMap;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly remoteShards: Pick<RemoteShards, "of" | "find">;
  readonly shardOf: (shard: number) => Shard | undefined;
  /** The shards that have a replica on this node, but whose clients use replicas on other nodes. */
  readonly elsewhere: Set<number>;
  /** Resolves to true if the store has a state of the shard, or a part of one. */
  readonly hasState: (shard: number) => Promise<boolean>;
  readonly takesPart: (shard: number) => boolean;
  readonly serveHere: (shard: number) => void;
  /** Called when the map no longer has the shard. */
  readonly ended: (shard: number) => void;
  /** Tests only. */
  readonly failpoint: ClusterFailpoint | undefined;
}

/**
 * The time for which requests wait for the local replica of a split child after it has its state. They then go to a
 * replica on another node.
 */
const heldMsMax = 5_000;

/** Keeps a node's own shard map, and switches its clients to other shards at a split or a merge. */
export class NodeMap {
  readonly #options: NodeMapOptions;
  readonly #states: SplitChildren;
  #map: ShardMap;
  /** The shard map in the cluster's metadata. */
  #register: ShardMap;
  /** The handlers that buffer requests for split children whose local replica does not serve yet. */
  readonly #held = new Map<number, BufferingHandler>();
  /**
   * The handlers that buffer requests for shards that are ahead of the map because of a merge. These shards have no
   * request in flight.
   */
  readonly #paused = new Map<number, BufferingHandler>();
  /** The shards whose remote shard is finishing its requests in flight. */
  readonly #retiring = new Set<number>();
  /** By shard, the requests that a forwarding service has refused and that were not resubmitted yet. */
  readonly #returned = new Map<number, readonly ReturnedRequest[]>();
  /** For each shard that was split or merged, its slots before the last change. */
  readonly #slotsBefore = new Map<number, SlotSet>();
  #mapWaiters: (() => void)[] = [];
  #isStopped = false;
  /** Resubmits requests through the router. Until there is a router, it refuses them. */
  sendAgain: SendAgain = refuseAll;

  constructor(options: NodeMapOptions) {
    const { map, takesPart, shardOf } = options;
    this.#options = options;
    this.#map = map.with({ merges: certainOf(map) });
    this.#register = map;
    this.#states = new SplitChildren({
      originOf: (shard) => this.#map.originOf(shard),
      hasReplica: (shard) => shardOf(shard) !== undefined,
      isStored: (child) => {
        const replica = shardOf(child);
        return replica === undefined ? !takesPart(child) : storedUpTo(replica) > 0;
      },
    });
  }

  stop(): void {
    this.#isStopped = true;
    for (const handler of [...this.#held.values(), ...this.#paused.values()]) handler.close(stopping());
    this.#held.clear();
    this.#paused.clear();
    this.#states.stop();
    this.#wakeMapWaiters();
  }

  /**
   * Returns the initial state of a split child. After `stop`, resolves at once: nothing would answer the replica, and
   * the node would never finish stopping.
   */
  #initialStateOf(child: number): ReturnType<SplitChildren["initialStateOf"]> {
    return this.#isStopped ? Promise.resolve(undefined) : this.#states.initialStateOf(child);
  }

  /** Called when this node no longer has a replica of the shard. */
  closed(shard: number): void {
    this.#states.closed(shard);
    this.#release(shard);
  }

  /** See {@link SplitChildren.releaseChildren}. */
  releaseChildren(shard: number): void {
    this.#states.releaseChildren(shard);
  }

  // The map

  /** The shard map by which this node's clients are routed. */
  get map(): ShardMap {
    return this.#map;
  }

  /** Replaces the map with a copy, which makes the router look up the request handlers again. */
  handlersChanged(): void {
    this.#map = this.#map.copy();
  }

  learn(register: ShardMap): void {
    if (register !== this.#register) {
      this.#map = this.#map.learn(register).learnMerges([...register.merged, ...certainOf(register)]);
      for (const { source } of this.#map.merged) {
        if (!register.isForgotten(source)) continue;
        this.#map = this.#map.forget(source);
        this.#slotsBefore.delete(source);
      }
    }
    this.#register = register;
    this.#wakeMapWaiters();
    for (const { shard } of this.#map.splits) this.#followForwarder(shard);
    this.#followMerges();
  }

  #wakeMapWaiters(): void {
    for (const resolve of this.#mapWaiters.splice(0)) resolve();
  }

  /** Updates the map, so that this node's clients use the new shard, and resubmits the interrupted requests. */
  #divide({ shard, child }: ShardSplit, returned: readonly ReturnedRequest[]): void {
    this.#switchTo(this.#map.divide(child), [[shard, returned]]);
    // The new shard may itself have been split already.
    this.#followForwarder(child);
    if (this.#options.shardOf(child)?.isServing === true) void this.#followReplica(child);
  }

  /** Adopts a map in which these shards have other slots, and resubmits all requests that were meant for them. */
  #switchTo(map: ShardMap, changed: readonly (readonly [shard: number, returned: readonly ReturnedRequest[]])[]): void {
    const interrupted = changed.map(([shard, returned]) => {
      const slots = this.#map.slotsOf(shard);
      const buffered = [this.#held, this.#paused].flatMap((handlers) => handlers.get(shard)?.returnAll() ?? []);
      const requests = [...returned, ...(this.#returned.get(shard) ?? []), ...buffered];
      this.#returned.delete(shard);
      this.#slotsBefore.set(shard, slots);
      if (this.#forwards(shard) || this.#epochHere(shard) <= map.epochOf(shard)) this.#paused.delete(shard);
      return { requests, slots };
    });
    this.#map = map;
    for (const { requests, slots } of interrupted) this.sendAgain(requests, slots);
  }

  /** True if the clients of this node use the shard's replicas on other nodes. */
  #forwards(shard: number): boolean {
    return this.#options.elsewhere.has(shard) || this.#options.shardOf(shard) === undefined;
  }

  /** The epoch of the local replica; 0 if there is none. */
  #epochHere(shard: number): number {
    return this.#options.shardOf(shard)?.machine.epoch ?? 0;
  }

  /** The highest epoch that a replica of the shard is known to have. */
  #epochHeard(shard: number): number {
    return Math.max(this.#epochHere(shard), this.#options.remoteShards.find(shard)?.serviceEpoch ?? 0);
  }

  // Merges

  /** Called when a local replica has frozen for a merge, or has got the slots of its source. */
  #merged(shard: number, merge: ShardMerge, returned: readonly ReturnedRequest[]): void {
    const isSource = shard === merge.source;
    const isNew =
      !this.#map.hasEnded(shard) && this.#map.epochOf(shard) < (isSource ? merge.sourceEpoch : merge.targetEpoch);
    // The record may arrive before the metadata.
    if (isNew) this.#map = this.#map.learnMerges([merge]);
    if (isNew && !this.#forwards(shard)) this.#pause(shard, returned);
    else this.sendAgain(returned, isSource ? merge.sourceSlots : merge.targetSlots);
    this.#followMerges();
  }

  #pause(shard: number, returned: readonly ReturnedRequest[]): void {
    const { clock, shardOf, remoteShards } = this.#options;
    if (this.#isStopped) return refuseAll(returned);
    if (!this.#paused.has(shard)) {
      const before = this.#forwards(shard) ? remoteShards.of(shard) : shardOf(shard)?.handler;
      this.#paused.set(shard, new BufferingHandler(clock, () => before?.stampNowMs() ?? 0));
      this.handlersChanged();
    }
    this.#paused.get(shard)?.keep([...returned, ...(this.#held.get(shard)?.returnAll() ?? [])]);
  }

  #followMerges(): void {
    for (const merge of this.#map.merges) if (!this.#isStopped) this.#followMerge(merge);
  }

  /** Pauses the source once it is frozen. Then updates the map, once the target has its slots. */
  #followMerge(merge: AnnouncedMerge): void {
    const { source, target } = merge;
    const isNext = (shard: number): boolean =>
      this.#map.shards.includes(shard) && this.#map.mergeOf(shard) === merge && !this.#retiring.has(shard);
    if (!isNext(source)) return;
    const isDone = this.#register.hasEnded(source) || this.#epochHeard(target) >= merge.targetEpoch;
    if (!this.#paused.has(source)) {
      const isFrozen = isDone || this.#epochHeard(source) >= merge.sourceEpoch;
      if (isFrozen && this.#forwards(source))
        return this.#changeOver(source, (returned) => this.#pause(source, returned));
      // A replica that serves pauses when it applies the freeze.
      if (!isFrozen || this.#options.shardOf(source)?.isServing === true) return;
      this.#pause(source, []);
    }
    if (!isNext(target) || !isDone) return;
    if (this.#forwards(target)) this.#changeOver(target, (returned) => this.#join(merge, returned));
    else if (this.#paused.has(target)) this.#join(merge, []);
  }

  #join({ id, source, target }: ShardMerge, ofTarget: readonly ReturnedRequest[]): void {
    this.#switchTo(this.#map.join(id), [
      [target, ofTarget],
      [source, []],
    ]);
    this.#held.delete(source);
    this.#options.ended(source);
    this.#wakeMapWaiters();
    if (this.#options.shardOf(target)?.isServing === true) void this.#followReplica(target);
  }

  // Replicas of this node

  ofShard(shard: number): ShardSplits {
    return {
      initialState: async () => {
        // Treat a damaged state as present: it must be repaired, not replaced by the older state from the split.
        const isStored = await this.#options.hasState(shard).catch(() => true);
        return isStored ? undefined : await this.#initialStateOf(shard);
      },
      applied: (applied) => this.#applied(shard, applied),
      merged: (merge, returned) => this.#merged(shard, merge, returned),
      reached: (epoch, isServing) => this.#reached(shard, epoch, isServing),
      isHeld: () => this.#options.failpoint !== "old-half-stored-first" && this.#states.blocksCheckpoint(shard),
    };
  }

  #applied(shard: number, { split: { child, epoch, leaving, staying }, returned, child: state }: SplitApplied): void {
    const { elsewhere, takesPart } = this.#options;
    const split = { shard, child, epoch, leaving };
    const slots = leaving.with(staying);
    // A state fetched from another node may already include changes that the map lacks. The map must apply those first.
    const isNext = this.#map.shards.includes(shard) && this.#map.epochOf(shard) === epoch - 1;
    // The split record may arrive before the metadata that announces it.
    if (isNext) this.#map = this.#map.learn({ past: [], splits: [split] });
    const divided = this.#states.divide(split, state);
    if (elsewhere.has(shard)) {
      this.sendAgain(returned, slots);
      void divided.then(() => this.#followForwarder(shard));
    } else if (isNext) {
      // A child replica that is ahead of the map would accept commands for slots that it has given away. It serves only
      // once the map has caught up.
      const isAhead = (this.#options.shardOf(child)?.machine.epoch ?? 0) > epoch;
      if (isAhead) elsewhere.add(child);
      else if (takesPart(child)) this.#hold(child, shard, divided);
      this.#divide(split, returned);
    } else this.sendAgain(returned, slots);
  }

  /**
   * Called when a replica's state has reached `epoch`. A state fetched from another node may include splits that this
   * node never applied.
   */
  async #reached(shard: number, epoch: number, isServing: boolean): Promise<void> {
    this.#states.reached(shard, epoch);
    if (isServing) await this.#followReplica(shard);
  }

  /** If clients use the local replica, resolves when the map shows all changes that this replica has applied. */
  async #followReplica(shard: number): Promise<void> {
    const { elsewhere, shardOf } = this.#options;
    const isBehind = (): boolean => this.#map.epochOf(shard) < (shardOf(shard)?.machine.epoch ?? 0);
    while (!this.#isStopped && !elsewhere.has(shard) && isBehind()) {
      const split = this.#map.splitOf(shard);
      if (split !== undefined && this.#map.shards.includes(shard)) this.#divide(split, []);
      // The parent's split must be applied first, which calls this again.
      else if (!this.#map.shards.includes(shard)) return;
      else {
        const changed = new Promise<void>((resolve) => void this.#mapWaiters.push(resolve));
        const merge = this.#map.mergeOf(shard);
        if (merge !== undefined) this.#merged(shard, merge, []);
        // The merge needs a frozen source that serves.
        if (merge?.source === shard) return;
        await changed;
      }
    }
  }

  // New shards

  /**
   * Buffers the requests for a split child until its local replica serves. `divided` resolves when the child's state is
   * ready.
   */
  #hold(child: number, parent: number, divided: Promise<void>): void {
    const { shardOf, clock, elsewhere, remoteShards } = this.#options;
    elsewhere.delete(child);
    if (shardOf(child)?.isServing === true) return;
    const handler = new BufferingHandler(clock, () => shardOf(parent)?.handler.stampNowMs() ?? 0);
    this.#held.set(child, handler);
    const releaseLate = (): void => {
      clock.setTimer(heldMsMax, () => {
        if (this.#held.get(child) !== handler || this.#isStopped) return;
        const remoteShard = remoteShards.of(child);
        // A single node has no other replica to turn to, so it keeps waiting.
        if (!remoteShard.hasReachableReplica) return releaseLate();
        elsewhere.add(child);
        this.#release(child, remoteShard);
      });
    };
    // Start the timeout only when the state is ready, because other nodes need just as long to split a large state.
    void divided.then(releaseLate);
  }

  #release(child: number, target?: ShardHandler): void {
    const handler = this.#held.get(child);
    if (handler === undefined) return;
    this.#held.delete(child);
    handler.release(target ?? this.#options.remoteShards.of(child));
    this.handlersChanged();
  }

  /** True while requests are buffered for the local replica of this split child. */
  isAwaited(shard: number): boolean {
    return this.#held.has(shard);
  }

  /** Returns the buffering handler of a shard whose requests have to wait, otherwise undefined. */
  handlerOf(shard: number): ShardHandler | undefined {
    return this.#paused.get(shard) ?? this.#held.get(shard);
  }

  /** Called when the local replica of a split child begins to serve. */
  serves(child: number, { handler }: Pick<Shard, "handler">): void {
    if (this.#held.has(child)) this.#release(child, handler);
    else this.#options.serveHere(child);
  }

  // Remote shards

  /** True if the local replica is at the same epoch as the map by which clients are routed. */
  isUpToDate(shard: number): boolean {
    const isSame = this.#options.shardOf(shard)?.machine.epoch === this.#map.epochOf(shard);
    if (!isSame) this.#followForwarder(shard);
    return isSame && !this.#retiring.has(shard) && !this.#map.hasEnded(shard);
  }

  /** True if a replica or the cluster's metadata shows that the split has happened. */
  #isSplit({ shard, child, epoch }: ShardSplit): boolean {
    return this.#epochHeard(shard) >= epoch || this.#register.past.some((split) => split.child === child);
  }

  /** Applies a split to the map for a shard whose clients use replicas on other nodes. */
  #followForwarder(shard: number): void {
    // A shard that is not in the map yet is handled after its parent's split.
    const split = this.#map.shards.includes(shard) ? this.#map.splitOf(shard) : undefined;
    if (split === undefined || !this.#forwards(shard) || this.#retiring.has(shard) || !this.#isSplit(split)) return;
    this.#changeOver(shard, (returned) => this.#divide(split, returned));
  }

  /** Calls `change` when the remote shard has no record of the old epoch in flight, with the requests that are left. */
  #changeOver(shard: number, change: (returned: readonly ReturnedRequest[]) => void): void {
    const { elsewhere, shardOf, remoteShards, serveHere } = this.#options;
    const changeOver = (returned: readonly ReturnedRequest[]): void => {
      this.#retiring.delete(shard);
      if (this.#isStopped) return refuseAll(returned);
      change(returned);
      this.#followForwarder(shard);
      this.#followMerges();
      if (elsewhere.has(shard) && shardOf(shard)?.isServing === true) serveHere(shard);
    };
    const remoteShard = remoteShards.find(shard);
    if (remoteShard === undefined) return changeOver([]);
    this.#retiring.add(shard);
    remoteShard.changeOver(changeOver);
  }

  /**
   * Takes back requests that a forwarding service has refused because `epoch` is outdated. They are resubmitted once
   * the map has the split or the merge.
   */
  returned(shard: number, epoch: number, returned: readonly ReturnedRequest[]): void {
    const slots = this.#slotsBefore.get(shard);
    if (slots !== undefined && this.#map.epochOf(shard) > epoch) return this.sendAgain(returned, slots);
    const kept = [...(this.#returned.get(shard) ?? []), ...returned];
    this.#returned.set(shard, kept);
    // Refuse the requests after a timeout, because this node may be cut off from the cluster's metadata.
    this.#options.clock.setTimer(heldMsMax, () => {
      if (this.#returned.get(shard) !== kept) return;
      this.#returned.delete(shard);
      refuseAll(kept);
    });
    this.#followForwarder(shard);
    this.#followMerges();
  }
}

/** A node routes only by merges that will happen. */
function certainOf({ merges }: ShardMap): readonly AnnouncedMerge[] {
  return merges.filter(({ phase }) => phase === "certain");
}
