/**
 * What a node does when shards are split (decision 0041): it changes its own map at the moment from which on its clients use the new shard, and
 * sends again what was on its way then.
 *
 * Where the replica of this node serves the clients, that is when it applies the split. Where a guest does, it is when the guest has no record
 * of the old epoch in progress any more. So the maps of two nodes may differ for a while.
 */
import type { Clock } from "@quipu/core";
import type { ShardMap, ShardSplit, SlotSet } from "@quipu/routing";
import {
  type ClusterFailpoint,
  type ShardHandler,
  refuseAll,
  type Shard,
  type ShardSplits,
  type SplitApplied,
  stopping,
  type TakenBack,
} from "@quipu/shard";
import { storedUpTo } from "../logs/stored-positions.ts";
import type { RemoteShards } from "./remote-shards.ts";
import { BufferingHandler } from "./buffering-handler.ts";
import { SplitChildren } from "./split-children.ts";

/** `slots`: those that the shard had before. */
export type SendAgain = (takenBack: readonly TakenBack[], slots: SlotSet) => void;

export interface NodeSplitsOptions {
  readonly map: ShardMap;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly remoteShards: Pick<RemoteShards, "of" | "find">;
  readonly shardOf: (shard: number) => Shard | undefined;
  /** Shards with a replica on this node whose clients use replicas on other nodes. */
  readonly elsewhere: Set<number>;
  /** The store has a state of the shard, or a part of one. */
  readonly hasState: (shard: number) => Promise<boolean>;
  readonly takesPart: (shard: number) => boolean;
  readonly serveHere: (shard: number) => void;
  /** Tests only. */
  readonly failpoint: ClusterFailpoint | undefined;
}

/** If the replica of a new shard has its state and does not serve after this time, clients of this node use that of another one. */
const heldMsMax = 5_000;

export class NodeSplits {
  readonly #options: NodeSplitsOptions;
  readonly #states: SplitChildren;
  #map: ShardMap;
  /** As the cluster's metadata have it. */
  #register: ShardMap;
  /** Of new shards whose replica on this node does not serve yet. */
  readonly #held = new Map<number, BufferingHandler>();
  /** Shards whose guest finishes what it has in progress. */
  readonly #retiring = new Set<number>();
  /** Refused by hosts, and not sent again yet. */
  readonly #returned = new Map<number, readonly TakenBack[]>();
  /** Of shards that were split: their slots before the last time. */
  readonly #slotsBefore = new Map<number, SlotSet>();
  #onLearned: (() => void)[] = [];
  #isStopped = false;
  /** The router, once there is one. */
  sendAgain: SendAgain = refuseAll;

  constructor(options: NodeSplitsOptions) {
    const { map, takesPart, shardOf } = options;
    this.#options = options;
    this.#map = map;
    this.#register = map;
    this.#states = new SplitChildren({
      birthOf: (shard) => this.#map.birthOf(shard),
      hasReplica: (shard) => shardOf(shard) !== undefined,
      isSafe: (child) => {
        const replica = shardOf(child);
        return replica === undefined ? !takesPart(child) : storedUpTo(replica) > 0;
      },
    });
  }

  stop(): void {
    this.#isStopped = true;
    for (const handler of this.#held.values()) handler.close(stopping());
    this.#held.clear();
    for (const shard of this.#map.shards) this.#states.closed(shard);
    for (const { child } of this.#map.splits) this.#states.closed(child);
    this.#tellLearned();
  }

  /** A replica may ask after `stop` has released all who waited. Nobody would answer it then, and the node would never stop. */
  #bornState(child: number): ReturnType<SplitChildren["of"]> {
    return this.#isStopped ? Promise.resolve(undefined) : this.#states.of(child);
  }

  /** This node has no replica of the shard any more. */
  closed(shard: number): void {
    this.#states.closed(shard);
    this.#release(shard);
  }

  // The map

  /** Of this node's clients. */
  get map(): ShardMap {
    return this.#map;
  }

  /** The router asks for the doors again. */
  handlersChanged(): void {
    this.#map = this.#map.copy();
  }

  learn(register: ShardMap): void {
    this.#register = register;
    const learned = this.#map.learn(register);
    this.#map = learned;
    this.#tellLearned();
    for (const { shard } of this.#map.splits) this.#followForwarder(shard);
  }

  #tellLearned(): void {
    for (const resolve of this.#onLearned.splice(0)) resolve();
  }

  /** From here on clients of this node use the new shard. */
  #divide({ shard, child }: ShardSplit, takenBack: readonly TakenBack[]): void {
    const slots = this.#map.slotsOf(shard);
    const returned = this.#returned.get(shard) ?? [];
    const held = this.#held.get(shard)?.takeBack() ?? [];
    this.#returned.delete(shard);
    this.#slotsBefore.set(shard, slots);
    this.#map = this.#map.divide(child);
    this.sendAgain([...takenBack, ...returned, ...held], slots);
    // The new shard may have been split, too.
    this.#followForwarder(child);
    if (this.#options.shardOf(child)?.isServing === true) void this.#followReplica(child);
  }

  // Replicas of this node

  ofShard(shard: number): ShardSplits {
    return {
      born: async () => {
        // What is damaged has to be repaired, not replaced by something older.
        const isStored = await this.#options.hasState(shard).catch(() => true);
        return isStored ? undefined : await this.#bornState(shard);
      },
      applied: (applied) => this.#applied(shard, applied),
      reached: (epoch, isServing) => this.#reached(shard, epoch, isServing),
      isHeld: () => this.#options.failpoint !== "old-half-stored-first" && this.#states.isHeld(shard),
    };
  }

  #applied(shard: number, { split: { child, epoch, leaving, staying }, takenBack, child: state }: SplitApplied): void {
    const { elsewhere, takesPart } = this.#options;
    const split = { shard, child, epoch, leaving };
    const slots = leaving.with(staying);
    // A state from another node may be past splits that the map lacks. The map must follow those first.
    const isNext = this.#map.shards.includes(shard) && this.#map.slotsOf(shard).without(slots).size === 0;
    // The record may come before the news of its announcement.
    if (isNext) this.#map = this.#map.learn({ past: [], splits: [split] });
    const divided = this.#states.divide(split, state);
    if (elsewhere.has(shard)) {
      this.sendAgain(takenBack, slots);
      void divided.then(() => this.#followForwarder(shard));
    } else if (isNext && this.#map.epochOf(shard) < epoch) {
      // Such a replica would take commands for slots that it has given away, so it serves only when the map has followed.
      const isAhead = (this.#options.shardOf(child)?.machine.epoch ?? 0) > epoch;
      if (isAhead) elsewhere.add(child);
      else if (takesPart(child)) this.#hold(child, shard, divided);
      this.#divide(split, takenBack);
    } else this.sendAgain(takenBack, slots);
  }

  /** A state that was fetched from another node may be behind splits that this node's replica has never applied. */
  async #reached(shard: number, epoch: number, isServing: boolean): Promise<void> {
    this.#states.reached(shard, epoch);
    if (isServing) await this.#followReplica(shard);
  }

  /** Resolves when the map has all splits of the shard that its replica has, if clients use that replica. */
  async #followReplica(shard: number): Promise<void> {
    const { elsewhere, shardOf } = this.#options;
    const isBehind = (): boolean => this.#map.epochOf(shard) < (shardOf(shard)?.machine.epoch ?? 0);
    while (!this.#isStopped && !elsewhere.has(shard) && isBehind()) {
      const split = this.#map.splitOf(shard);
      if (split !== undefined && this.#map.shards.includes(shard)) this.#divide(split, []);
      // Its parent comes first, and then this is called again.
      else if (!this.#map.shards.includes(shard)) return;
      else await new Promise<void>((resolve) => void this.#onLearned.push(resolve));
    }
  }

  // New shards

  /** Keeps what clients ask of the new shard until its replica on this node serves. `divided`: it can have its state. */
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
        // A server that is alone has only its own replica.
        if (!remoteShard.hasHosts) return releaseLate();
        elsewhere.add(child);
        this.#release(child, remoteShard);
      });
    };
    // Other nodes divide a large state for as long as this one.
    void divided.then(releaseLate);
  }

  #release(child: number, target?: ShardHandler): void {
    const handler = this.#held.get(child);
    if (handler === undefined) return;
    this.#held.delete(child);
    handler.release(target ?? this.#options.remoteShards.of(child));
    this.handlersChanged();
  }

  /** The replica of a new shard on this node is waited for. */
  isAwaited(shard: number): boolean {
    return this.#held.has(shard);
  }

  /** Of a shard that {@link NodeSplits.isAwaited}. */
  handlerOf(shard: number): ShardHandler | undefined {
    return this.#held.get(shard);
  }

  /** The replica of a new shard serves. */
  serves(child: number, { handler }: Pick<Shard, "handler">): void {
    if (this.#held.has(child)) this.#release(child, handler);
    else this.#options.serveHere(child);
  }

  // Guests

  /** The replica on this node, and the clients of this node, are at the same epoch. */
  isUpToDate(shard: number): boolean {
    const isSame = this.#options.shardOf(shard)?.machine.epoch === this.#map.epochOf(shard);
    if (!isSame) this.#followForwarder(shard);
    return isSame && !this.#retiring.has(shard);
  }

  /** Another node has said that the shard was split, or the metadata say it. */
  #isSplit({ shard, child, epoch }: ShardSplit): boolean {
    const { shardOf, remoteShards } = this.#options;
    const heard = Math.max(shardOf(shard)?.machine.epoch ?? 0, remoteShards.find(shard)?.serviceEpoch ?? 0);
    return heard >= epoch || this.#register.past.some((split) => split.child === child);
  }

  /** Clients that use replicas on other nodes change over. */
  #followForwarder(shard: number): void {
    const { elsewhere, shardOf, remoteShards, serveHere } = this.#options;
    // A shard that the map lacks is followed when its parent has been.
    const split = this.#map.shards.includes(shard) ? this.#map.splitOf(shard) : undefined;
    const hasForwarder = elsewhere.has(shard) || shardOf(shard) === undefined;
    if (split === undefined || !hasForwarder || this.#retiring.has(shard) || !this.#isSplit(split)) return;
    const changeOver = (takenBack: readonly TakenBack[]): void => {
      this.#retiring.delete(shard);
      if (this.#isStopped) return refuseAll(takenBack);
      this.#divide(split, takenBack);
      this.#followForwarder(shard);
      if (elsewhere.has(shard) && shardOf(shard)?.isServing === true) serveHere(shard);
    };
    const remoteShard = remoteShards.find(shard);
    if (remoteShard === undefined) return changeOver([]);
    this.#retiring.add(shard);
    remoteShard.changeOver(changeOver);
  }

  /** The host of a guest has refused what was sent under this epoch. */
  returned(shard: number, epoch: number, takenBack: readonly TakenBack[]): void {
    const slots = this.#slotsBefore.get(shard);
    if (slots !== undefined && this.#map.epochOf(shard) > epoch) return this.sendAgain(takenBack, slots);
    const kept = [...(this.#returned.get(shard) ?? []), ...takenBack];
    this.#returned.set(shard, kept);
    // This node may hear nothing of the cluster's metadata.
    this.#options.clock.setTimer(heldMsMax, () => {
      if (this.#returned.get(shard) !== kept) return;
      this.#returned.delete(shard);
      refuseAll(kept);
    });
    this.#followForwarder(shard);
  }
}
