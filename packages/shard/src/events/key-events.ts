/**
 * Reports changes of keys to the clients that watch them (docs/design/interfaces.md#events). This node derives the
 * events from the records that its replicas apply. So events are not replicated, and a reader can resume from its
 * position on any other node.
 *
 *   replica → machine → ShardEvents → EventReader → a client that watches a key or a prefix
 *
 * Replicas come and go, so this class checks periodically which ones exist. The changes that a reader misses in between
 * are found in the same way as after a reconnect.
 */
import { type Clock, QuipuError } from "@quipu/core";
import { keySlot, type ShardMap } from "@quipu/routing";
import { type CounterMachine, isWithinShare, OwnerUsage } from "@quipu/state";
import type { EventFailpoint } from "../common/failpoint.ts";
import type { BusyKey } from "../replica/samplers.ts";
import type { EventPosition, EventQuery } from "./event.ts";
import { EventReader, type ReaderHost, SendingTurns } from "./event-reader.ts";
import { Interest } from "./interest.ts";
import { ShardEvents } from "./shard-events.ts";

/** A node that is behind may lack a split of each shard, and this many more. */
const unknownShardsMax = 16;
/** The maximum number of readers on one node. Each has a connection. */
const readersMax = 1_000;
/**
 * The maximum number of events that wait for all readers of a node together: some 60 MB, and at most 512 MB of keys. Each reader gets an equal
 * share.
 */
const waitingMax = 1_000_000;
/** The maximum number of events that wait for one reader. More would be stale by the time it reads them. */
const waitingMaxOfOne = 20_000;

/** Returns the number of events that may wait for each reader, if there are `readers` of them. */
function waitingMaxOf(readers: number): number {
  return Math.min(waitingMaxOfOne, Math.floor(waitingMax / Math.max(1, readers)));
}

/** The interval between checks for the present replicas, while there are readers. */
const checkIntervalMs = 50;
/**
 * If a shard has no serving replica for this long, its readers are ended and must go to another node. A replica that
 * copies its state is usually back sooner.
 */
const timeoutMs = 5_000;

/** The replicas of a node. */
export interface WatchedShards {
  readonly map: ShardMap;
  /** The cluster whose logs the replicas apply. Undefined on an external-log node. */
  readonly cluster?: string | undefined;
  /** Returns the shard's machine, or undefined if the node has no serving replica of the shard. */
  machineOf(shard: number): CounterMachine | undefined;
  /** Returns the keys with the most changes, the busiest first. Absent if changes are not counted. */
  busiestKeys?(countMax: number): readonly BusyKey[];
}

export interface KeyEventsOptions {
  /** Returns the node's replicas, or undefined while the node does not serve. */
  readonly shards: () => WatchedShards | undefined;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly failpoint?: EventFailpoint | undefined;
}

export class KeyEvents implements ReaderHost {
  readonly turns: SendingTurns;
  readonly #options: KeyEventsOptions;
  readonly #readers = new Set<EventReader>();
  readonly #interest = new Interest();
  /** The event source of each shard. Empty while there are no readers. */
  readonly #shards = new Map<number, ShardEvents>();
  /** By shard: the time since which this node has had no serving replica. */
  readonly #missingSinceMs = new Map<number, number>();
  readonly #owned = new OwnerUsage();
  #cancelCheck: (() => void) | undefined;
  /** The cluster to which the positions of the present readers belong. */
  #cluster: string | undefined;

  constructor(options: KeyEventsOptions) {
    this.#options = options;
    this.turns = new SendingTurns(options.clock);
  }

  /**
   * Opens a reader. `after` is the position of an earlier reader of the same keys. If it is from another cluster, the
   * reader starts over: with the present value of its key, or with a gap for a prefix. Throws OVERLOADED or NOT_READY.
   */
  open(query: EventQuery, after?: EventPosition): EventReader {
    const shards = this.#options.shards();
    if (shards === undefined)
      throw new QuipuError("NOT_READY", "this node does not serve yet; retry, or ask another node");
    if (this.#readers.size >= readersMax) {
      throw new QuipuError(
        "OVERLOADED",
        `this node has ${readersMax} readers of events, which is the limit; ask another node`,
      );
    }
    const owner = query.user?.owner;
    if (!this.hasRoomFor(owner, query.user?.limits.readers)) {
      const text = `user ${owner} has ${this.#owned.countOf(owner)} readers of events on this node, and may have no more; close some, or ask another node`;
      throw new QuipuError("OVERLOADED", text);
    }
    const missing = shards.map.shards.find(
      (shard) => isNeeded(shards.map, shard, query) && presentMachine(shards, shard) === undefined,
    );
    if (missing !== undefined) throw noReplica(missing);
    this.#endOfOtherCluster(shards);
    this.#refresh(shards);
    const isForeign = after?.cluster !== undefined && shards.cluster !== undefined && after.cluster !== shards.cluster;
    // Each event carries the positions of all shards, so a client must not be able to invent thousands.
    if (!isForeign && (after?.shards.size ?? 0) > 2 * shards.map.shards.length + unknownShardsMax) {
      throw new QuipuError(
        "NOT_READY",
        "the position names many shards that this node does not know; ask another node",
      );
    }
    const reader = new EventReader(this, query, isForeign ? undefined : after?.shards);
    if (isForeign && query.isPrefix) reader.lose("changes");
    this.#readers.add(reader);
    this.#owned.add(owner, 1, 0);
    this.#interest.add(reader);
    // A reader that begins now has missed nothing in a shard that was split off before.
    const isNew = isForeign || after === undefined;
    for (const [shard, events] of this.#shards) this.#join(shards.map, shard, events, reader, isNew);
    this.#checkLater();
    return reader;
  }

  /** Ends all readers. */
  close(why: QuipuError): void {
    for (const reader of this.#readers) reader.end(why);
  }

  /** True if the user may open one more reader. `limit` is the user's own limit, if an admin has set one. */
  hasRoomFor(owner: string | undefined, limit: number = Infinity): boolean {
    const own = this.#owned.countOf(owner);
    return own < limit && isWithinShare(own, this.#readers.size, readersMax);
  }

  readersOf(owner: string): number {
    return this.#owned.countOf(owner);
  }

  get readers(): number {
    return this.#readers.size;
  }

  // ReaderHost

  get failpoint(): EventFailpoint | undefined {
    return this.#options.failpoint;
  }

  get cluster(): string | undefined {
    return this.#cluster;
  }

  get waitingMax(): number {
    return waitingMaxOf(this.#readers.size);
  }

  appliedOf(shard: number): number | undefined {
    return this.#shards.get(shard)?.machine.appliedLsn;
  }

  closed(reader: EventReader): void {
    if (!this.#readers.delete(reader)) return;
    this.#owned.add(reader.query.user?.owner, -1, 0);
    this.#interest.delete(reader);
    if (this.#readers.size > 0) return;
    this.#cancelCheck?.();
    this.#cancelCheck = undefined;
    for (const events of this.#shards.values()) events.close();
    this.#shards.clear();
    this.#missingSinceMs.clear();
  }

  // Replicas

  #checkLater(): void {
    this.#cancelCheck ??= this.#options.clock.setTimer(checkIntervalMs, () => {
      this.#cancelCheck = undefined;
      const shards = this.#options.shards();
      if (shards !== undefined) this.#endOfOtherCluster(shards);
      if (shards !== undefined && this.#readers.size > 0) {
        this.#refresh(shards);
        this.#endWithout(shards.map);
      }
      if (this.#readers.size > 0) this.#checkLater();
    });
  }

  /**
   * Ends all readers if the cluster has changed. That happens when a standby is promoted: its log continues at other
   * positions.
   */
  #endOfOtherCluster({ cluster }: WatchedShards): void {
    if (cluster === this.#cluster) return;
    this.close(new QuipuError("NOT_READY", "this node belongs to another cluster now; ask it again"));
    this.#cluster = cluster;
  }

  /** Attaches the readers to the present machine of each shard. */
  #refresh(shards: WatchedShards): void {
    for (const shard of shards.map.shards) {
      const machine = shards.machineOf(shard);
      const present = this.#shards.get(shard);
      if (machine !== undefined && machine === present?.machine) continue;
      present?.close();
      this.#shards.delete(shard);
      if (machine === undefined || machine.isSplitting) {
        if (!this.#missingSinceMs.has(shard)) this.#missingSinceMs.set(shard, this.#options.clock.monotonicMs());
        continue;
      }
      this.#missingSinceMs.delete(shard);
      const { clock } = this.#options;
      const common = { interest: this.#interest, readers: this.#readers, clock };
      const events = new ShardEvents({ shard, machine, ...common });
      this.#shards.set(shard, events);
      for (const reader of this.#readers) this.#join(shards.map, shard, events, reader);
    }
  }

  #join(map: ShardMap, shard: number, events: ShardEvents, reader: EventReader, isNew = false): void {
    if (isNeeded(map, shard, reader.query)) events.join(reader, isNew ? [] : parentsOf(map, shard));
  }

  #endWithout(map: ShardMap): void {
    const nowMs = this.#options.clock.monotonicMs();
    for (const [shard, sinceMs] of this.#missingSinceMs) {
      if (nowMs - sinceMs < timeoutMs) continue;
      for (const reader of [...this.#readers]) if (isNeeded(map, shard, reader.query)) reader.end(noReplica(shard));
    }
  }
}

function presentMachine(shards: WatchedShards, shard: number): CounterMachine | undefined {
  const machine = shards.machineOf(shard);
  return machine?.isSplitting === true ? undefined : machine;
}

function isNeeded(map: ShardMap, shard: number, { key, isPrefix }: EventQuery): boolean {
  return isPrefix || map.shardOf(keySlot(key)) === shard;
}

/** Returns the shards from which this one was split off, the most recent first. */
function parentsOf(map: ShardMap, shard: number): readonly number[] {
  const parents: number[] = [];
  for (let split = splitInto(map, shard); split !== undefined; split = splitInto(map, split.shard)) {
    parents.push(split.shard);
  }
  return parents;
}

function splitInto({ past }: ShardMap, child: number): ShardMap["past"][number] | undefined {
  return past.find((split) => split.child === child);
}

function noReplica(shard: number): QuipuError {
  const text = `this node has no replica of shard ${shard} at present, which may have such keys; ask a node that has (quipu shards)`;
  return new QuipuError("NOT_READY", text);
}
