/**
 * Reports changes of keys to the clients that watch them (docs/design/interfaces.md#events). Events are derived from the
 * records that replicas apply. So they are not replicated, and a reader can resume from its position on any other node.
 *
 *   replica here  → ShardEvents ──────────────────────────────┬→ EventReader → a client that watches a key or a prefix
 *   replica there → ShardEvents → EventService → RemoteFeeds ─┘
 *
 * Replicas come and go, so this class checks periodically where each reader has to get the events of each shard.
 */
import { type Clock, QuipuError } from "@quipu/core";
import { keySlot, type ShardMap } from "@quipu/routing";
import { type CounterMachine, defaultLimits, isWithinShare, OwnerUsage } from "@quipu/state";
import type { EventFailpoint } from "../common/failpoint.ts";
import type { BusyKey } from "../replica/samplers.ts";
import type { ShardPositions } from "../requests/caller.ts";
import type { EventPosition, EventQuery } from "./event.ts";
import { EventReader, type ReaderHost, SendingTurns, waitingMaxOf } from "./event-reader.ts";
import { EventSources } from "./event-sources.ts";
import { type EventPeers, RemoteFeeds } from "./remote-feeds.ts";

/** A node that is behind may lack a split of each shard, and this many more. */
const unknownShardsMax = 16;
/** The maximum number of readers on one node. Each has a connection. */
const readersMax = 1_000;
/** The interval between checks for the present replicas, while there are readers. */
const checkIntervalMs = 50;

/** The replicas of a node. */
export interface WatchedShards {
  readonly map: ShardMap;
  /** The cluster whose logs the replicas apply. Undefined on an external-log node. */
  readonly cluster?: string | undefined;
  /** Returns the shard's machine, or undefined if the node has no serving replica of the shard. */
  machineOf(shard: number): CounterMachine | undefined;
  /** Absent if no other node can stand in for these replicas, as on a standby. */
  readonly events?: { readonly sources: EventSources; readonly peers: EventPeers };
  /** Returns the keys with the most changes, the busiest first. Absent if changes are not counted. */
  busiestKeys?(countMax: number): readonly BusyKey[];
}

export interface KeyEventsOptions {
  /** Returns the node's replicas, or undefined while the node does not serve. */
  readonly shards: () => WatchedShards | undefined;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly failpoint?: EventFailpoint | undefined;
}

/** Where the present readers get their events. */
interface Supply extends Pick<WatchedShards, "cluster"> {
  readonly events: WatchedShards["events"];
  readonly sources: EventSources;
  readonly feeds: RemoteFeeds;
}

export class KeyEvents implements ReaderHost {
  readonly turns: SendingTurns;
  readonly #options: KeyEventsOptions;
  readonly #readers = new Set<EventReader>();
  readonly #owned = new OwnerUsage();
  #cancelCheck: (() => void) | undefined;
  #isCheckDue = false;
  #supply: Supply | undefined;

  constructor(options: KeyEventsOptions) {
    this.#options = options;
    this.turns = new SendingTurns(options.clock);
  }

  /**
   * Opens a reader. `after` is the position of an earlier reader of the same keys. If it is from another cluster, the
   * reader starts over: with the present value of its key, or with a gap for a prefix. Throws INVALID_ARGUMENT,
   * OVERLOADED or NOT_READY. The reader may need other nodes before it has begun: see {@link EventReader.begun}.
   */
  open(query: EventQuery, after?: EventPosition): EventReader {
    if (query.key.length > defaultLimits.keyBytesMax) {
      throw new QuipuError("INVALID_ARGUMENT", `a key or prefix has at most ${defaultLimits.keyBytesMax} bytes`);
    }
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
    const supply = this.#supplyOf(shards);
    const isForeign = after?.cluster !== undefined && shards.cluster !== undefined && after.cluster !== shards.cluster;
    // Each event carries the positions of all shards, so a client must not be able to invent thousands.
    if (!isForeign && (after?.shards.size ?? 0) > 2 * shards.map.shards.length + unknownShardsMax) {
      throw new QuipuError(
        "NOT_READY",
        "the position names many shards that this node does not know; ask another node",
      );
    }
    const positions = isForeign ? undefined : after?.shards;
    const reader = new EventReader(this, query, positions);
    if (isForeign && query.isPrefix) reader.lose("changes");
    this.#readers.add(reader);
    this.#owned.add(owner, 1, 0);
    supply.sources.add(reader);
    // A reader of one key gets its present value as a change after position 0.
    const isFromNow = positions === undefined && (query.isPrefix || query.skipsPresentValue === true);
    for (const shard of firstShards(shards.map, query, positions)) reader.follow(shard, isFromNow ? undefined : 0);
    connect(reader, supply);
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
    return this.#supply?.cluster;
  }

  waitingMax(): number {
    return waitingMaxOf(this.#readers.size);
  }

  followsMore(): void {
    if (this.#isCheckDue) return;
    this.#isCheckDue = true;
    // Later, because a replica may be in the middle of a split.
    this.#options.clock.setTimer(0, () => {
      this.#isCheckDue = false;
      this.#check();
    });
  }

  closed(reader: EventReader): void {
    if (!this.#readers.delete(reader)) return;
    this.#owned.add(reader.query.user?.owner, -1, 0);
    this.#supply?.sources.delete(reader);
    this.#supply?.feeds.leaveAll(reader);
    if (this.#readers.size > 0) return;
    this.#cancelCheck?.();
    this.#cancelCheck = undefined;
  }

  // Sources

  #checkLater(): void {
    this.#cancelCheck ??= this.#options.clock.setTimer(checkIntervalMs, () => {
      this.#cancelCheck = undefined;
      this.#check();
      if (this.#readers.size > 0) this.#checkLater();
    });
  }

  #check(): void {
    const shards = this.#options.shards();
    const supply = shards === undefined ? this.#supply : this.#supplyOf(shards);
    if (supply === undefined) return;
    const { sources, feeds } = supply;
    sources.refresh();
    const roots = rootsOf(sources.map);
    for (const reader of this.#readers) {
      // On a standby, a shard can appear whose split the map no longer has.
      if (reader.query.isPrefix) for (const shard of roots) reader.follow(shard, 0);
      connect(reader, supply);
    }
    feeds.check();
    // As long as there is one shard, every node has it.
    if (sources.map.nextShard > 1) feeds.announce(this.#readers);
  }

  /**
   * Returns the supply for these replicas. Ends all readers if the cluster has changed. That happens when a standby is
   * promoted: its log continues at other positions.
   */
  #supplyOf(shards: WatchedShards): Supply {
    const { cluster, events } = shards;
    const present = this.#supply;
    if (present !== undefined && present.cluster === cluster && present.events === events) return present;
    this.close(new QuipuError("NOT_READY", "this node belongs to another cluster now; ask it again"));
    const sources = events?.sources ?? this.#ownSources(shards);
    this.#supply = { cluster, events, sources, feeds: new RemoteFeeds(events?.peers, this.#options.clock) };
    return this.#supply;
  }

  #ownSources(first: WatchedShards): EventSources {
    const { clock, shards } = this.#options;
    const map = (): ShardMap => (shards() ?? first).map;
    const entryOf = (shard: number): readonly (readonly [number, CounterMachine])[] => {
      const machine = shards()?.machineOf(shard);
      return machine === undefined ? [] : [[shard, machine]];
    };
    return new EventSources({
      clock,
      map,
      machines: () => new Map(map().shards.flatMap(entryOf)),
      isServing: () => true,
    });
  }
}

/** Gives the reader a source for each of its shards: the local replica if it serves, otherwise another node. */
function connect(reader: EventReader, { sources, feeds }: Supply): void {
  for (const shard of reader.shards) {
    if (sources.serving(shard)?.join(reader) === true) feeds.leave(reader, shard);
    else feeds.join(reader, shard);
  }
}

/** Returns the shards that a new reader follows at first. They hand it on to those that were split off since `after`. */
function firstShards(
  map: ShardMap,
  { key, isPrefix }: EventQuery,
  after: ShardPositions | undefined,
): readonly number[] {
  // Also without a position: the replica of a parent may still have changes from before its split to report.
  if (isPrefix) return rootsOf(map);
  const present = map.shardOf(keySlot(key));
  let shard: number | undefined = present;
  while (shard !== undefined && after?.has(shard) !== true) shard = map.originOf(shard)?.shard;
  return [shard ?? present];
}

/** Returns the shards that come from no split. */
function rootsOf(map: ShardMap): readonly number[] {
  return map.shards.filter((shard) => map.originOf(shard) === undefined);
}
