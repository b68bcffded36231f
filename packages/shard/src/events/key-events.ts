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
import type { BusyKey } from "../replica/samplers.ts";
import type { RequestHandler } from "../requests/caller.ts";
import { readNow } from "../requests/promise-caller.ts";
import { Channels, type ChannelStart } from "./channels.ts";
import { coversAllSlots, type EventPosition, type EventQuery, isOnChannels, type Leg } from "./event.ts";
import { EventReader, type Followed, type ReaderHost, waitingMaxOf } from "./event-reader.ts";
import { EventSources } from "./event-sources.ts";
import { type EventPeers, RemoteFeeds, unservedMsMax } from "./remote-feeds.ts";
import { SendingTurns } from "./sending-turns.ts";
import { allSlots, SlotPositions } from "./slot-positions.ts";

/** A node that is behind may lack a split of each range of slots, and this many more. */
const unknownRangesMax = 16;
/** The time for which a reader waits for the last events before a split or a merge: enough to try three replicas. */
const lastEventsMsMax = 4_000;
/** The maximum number of readers on one node. Each has a connection, or serves the subscriptions of a user. */
const readersMax = 1_000;
/** The interval between checks for the present replicas, while there are readers. */
const checkIntervalMs = 50;

/** The replicas of a node. */
export interface WatchedShards {
  readonly map: ShardMap;
  /** The cluster whose logs the replicas apply. Undefined in an embedded server. */
  readonly cluster?: string | undefined;
  /** True if the replicas replay the logs of another cluster, which has delivered their messages already. */
  readonly isStandby?: boolean;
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
  /** Returns the error that ends all readers once another cluster has replaced this one, and has the new events. */
  readonly replaced?: () => QuipuError | undefined;
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
}

/** Where the present readers get their events. */
interface Supply extends Pick<WatchedShards, "cluster"> {
  readonly events: WatchedShards["events"];
  readonly sources: EventSources;
  readonly feeds: RemoteFeeds;
}

export class KeyEvents implements ReaderHost {
  readonly turns: SendingTurns;
  readonly channels: Channels;
  readonly unsent = { bytes: 0 };
  readonly #options: KeyEventsOptions;
  readonly #readers = new Set<EventReader>();
  readonly #owned = new OwnerUsage();
  #cancelCheck: (() => void) | undefined;
  /** The time since which a leg has been over for its replica or for this node's map, but not for both. */
  readonly #endingSinceMs = new WeakMap<Leg, number>();
  /** The time since which a replica that has arrived here has been ahead of a leg that another node feeds. */
  readonly #aheadSinceMs = new WeakMap<Leg, number>();
  #isCheckDue = false;
  #supply: Supply | undefined;

  constructor(options: KeyEventsOptions) {
    this.#options = options;
    this.turns = new SendingTurns(options.clock);
    this.channels = new Channels((query) => this.open(query), this.turns);
  }

  /**
   * Opens a reader. `after` is the position of an earlier reader of the same keys. If it is from another cluster, the
   * reader starts over: with the present value of its key, or with a gap for a prefix. Throws INVALID_ARGUMENT,
   * OVERLOADED or NOT_READY. The reader may need other nodes before it has begun: see {@link EventReader.begun}.
   */
  open(query: EventQuery, after?: EventPosition): EventReader {
    if (query.key.length > defaultLimits.keyBytesMax) {
      throw new QuipuError("INVALID_ARGUMENT", `a key or prefix can have at most ${defaultLimits.keyBytesMax} bytes`);
    }
    const shards = this.#servingShards();
    if (this.#readers.size >= readersMax) {
      throw new QuipuError(
        "OVERLOADED",
        `this node has reached its limit of ${readersMax} event readers; use another node`,
      );
    }
    const owner = query.user?.owner;
    if (!this.hasRoomFor(owner, query.user?.limits.readers)) {
      const text = `user ${owner} has reached its limit of ${this.#owned.countOf(owner)} event readers on this node; close some, or use another node`;
      throw new QuipuError("OVERLOADED", text);
    }
    const supply = this.#supplyOf(shards);
    const isForeign = after?.cluster !== undefined && shards.cluster !== undefined && after.cluster !== shards.cluster;
    // Each event carries the positions of all ranges, so a client must not be able to invent thousands.
    if (!isForeign && (after?.slots.runs.length ?? 0) > runsMaxOf(shards.map)) {
      throw new QuipuError(
        "NOT_READY",
        "the position names too many shards that this node does not know; use another node",
      );
    }
    // A reader of one key gets its present value as a change after position 0.
    const beginning = SlotPositions.all(coversAllSlots(query) || query.skipsPresentValue === true ? Infinity : 0);
    const reader = new EventReader(this, query, isForeign || after === undefined ? beginning : after.slots);
    if (isForeign && query.isPrefix) reader.lose("changes");
    this.#readers.add(reader);
    this.#owned.add(owner, 1, 0);
    supply.sources.add(reader);
    this.#connect(reader, supply);
    this.#checkLater();
    return reader;
  }

  #servingShards(): WatchedShards {
    const replaced = this.#options.replaced?.();
    if (replaced !== undefined) throw replaced;
    const shards = this.#options.shards();
    if (shards === undefined)
      throw new QuipuError("NOT_READY", "this node is not serving yet; retry, or use another node");
    return shards;
  }

  /**
   * Resolves when this node has seen all that any shard has committed so far, to the start for new subscriptions. A replica
   * that is behind would report old messages, which the client may have received from another node. Rejects as a
   * linearizable read does.
   */
  async catchUp(handler: RequestHandler): Promise<ChannelStart> {
    // The cheapest read that goes to every shard.
    await readNow(handler, { type: "knownScripts", database: 0, hashes: [] });
    const shards = this.#servingShards();
    const { map, events } = shards;
    const seenOf = (shard: number): number =>
      Math.max(shards.machineOf(shard)?.appliedLsn ?? 0, events?.peers.seenOf(shard) ?? 0);
    return { map, positions: map.shards.map(seenOf) };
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

  get cluster(): string | undefined {
    return this.#supply?.cluster;
  }

  waitingMax(): number {
    return waitingMaxOf(this.#readers.size);
  }

  legEnded(): void {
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
    const replaced = this.#options.replaced?.();
    if (replaced !== undefined) this.close(replaced);
    const shards = this.#options.shards();
    const supply = shards === undefined ? this.#supply : this.#supplyOf(shards);
    if (supply === undefined) return;
    const { sources, feeds } = supply;
    sources.refresh();
    for (const reader of this.#readers) this.#connect(reader, supply);
    feeds.check(sources.map);
    // As long as there is one shard, every node has it.
    if (sources.map.nextShard > 1) feeds.announce(this.#readers);
  }

  /** Brings the reader's legs in line with the map, and gives each a source: the local replica, or else another node. */
  #connect(reader: EventReader, { sources, feeds, events }: Supply): void {
    const wanted = legsOf(sources.map, reader.query);
    const outdated: Leg[] = [];
    for (const leg of reader.legs) {
      const { shard, epoch, end, isLive } = leg;
      if (wanted.get(shard)?.epoch === epoch) {
        if (end !== undefined && this.#waitedMs(this.#endingSinceMs, leg) >= unservedMsMax)
          reader.end(
            new QuipuError("NOT_READY", `shard ${shard} is being split or merged; retry, or use another node`),
          );
      } else if (end === undefined && isLive && this.#waitedMs(this.#endingSinceMs, leg) < lastEventsMsMax)
        outdated.push(leg);
      else {
        sources.serving(shard)?.leave(reader);
        feeds.leave(reader, shard);
        reader.unfollow(shard);
      }
    }
    for (const leg of wanted.values()) {
      if (reader.legOf(leg.shard) !== undefined) continue;
      if (outdated.every(({ slots }) => slots.without(leg.slots).size === slots.size)) reader.follow(leg);
    }
    for (const leg of reader.legs) {
      if (leg.end !== undefined) continue;
      const source = sources.serving(leg.shard);
      const isFed = leg.isLive && feeds.has(reader, leg.shard);
      // The other node still has the events that are missing here.
      if (isFed && source?.isAheadOf(reader, leg) === true && this.#waitedMs(this.#aheadSinceMs, leg) < lastEventsMsMax)
        continue;
      // A replica that has just arrived here may be behind the read of `catchUp`.
      const atLeast = leg.isLive || !isOnChannels(reader.query) ? 0 : (events?.peers.seenOf(leg.shard) ?? 0);
      if (source !== undefined && source.machine.appliedLsn >= atLeast && source.join(reader))
        feeds.leave(reader, leg.shard);
      else feeds.join(reader, leg);
    }
  }

  /** Returns the time since the first call for this leg. */
  #waitedMs(sinceMs: WeakMap<Leg, number>, leg: Readonly<Followed>): number {
    const nowMs = this.#options.clock.monotonicMs();
    if (!sinceMs.has(leg)) sinceMs.set(leg, nowMs);
    return nowMs - (sinceMs.get(leg) as number);
  }

  /**
   * Returns the supply for these replicas. Ends all readers if the cluster has changed. That happens when a standby is
   * promoted: its log continues at other positions.
   */
  #supplyOf(shards: WatchedShards): Supply {
    const { cluster, events } = shards;
    const present = this.#supply;
    if (present !== undefined && present.cluster === cluster && present.events === events) return present;
    this.close(new QuipuError("NOT_READY", "this node now belongs to another cluster; retry"));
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
      isStandby: first.isStandby,
    });
  }
}

const legsOfMaps = new WeakMap<ShardMap, ReadonlyMap<number, Leg>>();

/** Returns the legs that have the keys of a query at present, by shard. */
function legsOf(map: ShardMap, query: EventQuery): ReadonlyMap<number, Leg> {
  const isOnAll = coversAllSlots(query);
  const entryOf = (shard: number): readonly [number, Leg] => [
    shard,
    { shard, epoch: map.epochOf(shard), slots: isOnAll ? map.slotsOf(shard) : allSlots },
  ];
  if (!isOnAll) return new Map([entryOf(map.shardOf(slotOf(query.key)))]);
  const legs = legsOfMaps.get(map) ?? new Map(map.shards.map(entryOf).filter(([, { slots }]) => slots.size > 0));
  legsOfMaps.set(map, legs);
  return legs;
}

/** The slots of watched keys are cached, because each check needs them, and keys may be long. */
const slotsOfKeys = new WeakMap<Uint8Array, number>();

function slotOf(key: Uint8Array): number {
  if (!slotsOfKeys.has(key)) slotsOfKeys.set(key, keySlot(key));
  return slotsOfKeys.get(key) as number;
}

/** Returns the most runs that a true position can have. It may be from before all merges that the map has. */
function runsMaxOf({ ranges, merged }: ShardMap): number {
  return 2 * merged.reduce((sum, { sourceSlots }) => sum + sourceSlots.ranges.length, ranges.length) + unknownRangesMax;
}
