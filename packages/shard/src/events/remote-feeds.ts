/**
 * Fetches events from other nodes, for the shards that no replica serves here (docs/design/interfaces.md#events). A feed
 * polls one replica of one shard, for all readers with the same query. If that fails, it continues at another one.
 */
import type { MemberId } from "@quipu/consensus";
import { type Clock, QuipuError, type Random } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import type { EventQuery, Leg } from "./event.ts";
import { type EventLink, pollMsMax, type PollReply } from "./event-messages.ts";
import type { EventReader, Followed } from "./event-reader.ts";
import { leaseMs } from "./event-service.ts";
import { queryName } from "./interest.ts";
import type { SlotPositions } from "./slot-positions.ts";

/** A poll without a reply for this long goes to another replica. */
const replyMsMax = pollMsMax + 500;
/** Readers are ended if no replica has served them for this long: longer than an election or a restart. */
export const unservedMsMax = 6_000;
/** Queries with longer keys are not announced, so that a message has less than 400 KB. */
const announcedKeyBytesMax = 256;

/** The other nodes of a cluster. */
export interface EventPeers {
  readonly link: EventLink;
  readonly random: Pick<Random, "uint32">;
  /** Returns the other nodes that have a replica of the shard. */
  readonly replicasOf: (shard: number) => readonly MemberId[];
  /** Returns the highest position of the shard that this node's clients have seen on other nodes. */
  readonly seenOf: (shard: number) => number;
}

interface Feed extends Leg {
  readonly name: string;
  readonly query: EventQuery;
  readonly readers: Set<EventReader>;
  /** The position of the next poll. No reader is behind it. */
  after: SlotPositions;
  isLive: boolean;
  /** See {@link FeedStart.atLeast}. */
  readonly atLeast: number;
  /** The time of the last reply. */
  servedMs: number;
  /** The poll that waits for its reply. */
  asked: Asked | undefined;
}

interface Asked {
  readonly node: MemberId;
  readonly id: number;
  readonly sequence: number;
  readonly sentMs: number;
}

export class RemoteFeeds {
  readonly #peers: EventPeers | undefined;
  readonly #clock: Pick<Clock, "monotonicMs">;
  /** By leg and query, the oldest first. There are several while new readers catch up. */
  readonly #feeds = new Map<string, Set<Feed>>();
  readonly #byId = new Map<number, Feed>();
  /** The feeds of each reader, by shard. */
  readonly #ofReaders = new Map<EventReader, Map<number, Feed>>();
  /** By shard, the node that new feeds ask. */
  readonly #chosen = new Map<number, MemberId>();
  #announced = { readers: new WeakSet<EventReader>(), peers: "", atMs: -Infinity };

  /** Without `peers`, readers only wait for a local replica. */
  constructor(peers: EventPeers | undefined, clock: Pick<Clock, "monotonicMs">) {
    this.#peers = peers;
    this.#clock = clock;
    peers?.link.replies.add(([node, reply]) => this.#onReply(node, reply));
  }

  /** Fetches the leg's events for the reader, unless that is done already. */
  join(reader: EventReader, leg: Readonly<Followed>): void {
    const { shard, epoch, slots, isLive } = leg;
    if (this.has(reader, shard)) return;
    const { query } = reader;
    const name = `${shard} ${epoch} ${queryName(query)}`;
    const after = reader.seenIn(leg);
    const feeds = this.#feeds.get(name) ?? new Set();
    // A new reader needs a poll of its own: an earlier one may not cover what its client has just written.
    const same = isLive ? [...feeds].find((feed) => feed.isLive && feed.after.text === after.text) : undefined;
    if (same !== undefined) return this.#add(reader, same);
    const servedMs = this.#clock.monotonicMs();
    const atLeast = isLive ? 0 : (this.#peers?.seenOf(shard) ?? 0);
    const feed: Feed = {
      name,
      shard,
      epoch,
      slots,
      query,
      readers: new Set(),
      after,
      isLive,
      atLeast,
      servedMs,
      asked: undefined,
    };
    this.#feeds.set(name, feeds.add(feed));
    this.#add(reader, feed);
    this.#poll(feed);
  }

  #add(reader: EventReader, feed: Feed): void {
    feed.readers.add(reader);
    this.#ofReaders.set(reader, (this.#ofReaders.get(reader) ?? new Map<number, Feed>()).set(feed.shard, feed));
  }

  has(reader: EventReader, shard: number): boolean {
    return this.#ofReaders.get(reader)?.has(shard) === true;
  }

  leave(reader: EventReader, shard: number): void {
    const feed = this.#ofReaders.get(reader)?.get(shard);
    if (feed === undefined) return;
    this.#ofReaders.get(reader)?.delete(shard);
    feed.readers.delete(reader);
    if (feed.readers.size > 0) return;
    this.#hangUp(feed);
    this.#feeds.get(feed.name)?.delete(feed);
    if (this.#feeds.get(feed.name)?.size === 0) this.#feeds.delete(feed.name);
  }

  leaveAll(reader: EventReader): void {
    for (const shard of this.#ofReaders.get(reader)?.keys() ?? []) this.leave(reader, shard);
    this.#ofReaders.delete(reader);
  }

  /** Repeats the polls that have failed, and ends the readers that nobody serves. Call it periodically. */
  check(map: ShardMap): void {
    map.prune(this.#chosen);
    const nowMs = this.#clock.monotonicMs();
    for (const feed of [...this.#feeds.values()].flatMap((feeds) => [...feeds])) {
      if (feed.readers.size === 0) continue;
      if (nowMs - feed.servedMs >= unservedMsMax) {
        const text = `this node cannot reach a replica of shard ${feed.shard} that serves events; retry, or use another node`;
        for (const reader of feed.readers) reader.end(new QuipuError("NOT_READY", text));
        continue;
      }
      if (nowMs - (feed.asked?.sentMs ?? nowMs) >= replyMsMax) this.#failed(feed);
      if (feed.asked === undefined) this.#poll(feed);
    }
  }

  /**
   * Tells all nodes which keys are watched here, so that each replica remembers their recent events, and can take over
   * from another without leaving one out. Call it periodically.
   */
  announce(readers: ReadonlySet<EventReader>): void {
    const link = this.#peers?.link;
    const peers = link?.peers ?? [];
    const atMs = this.#clock.monotonicMs();
    if (atMs - this.#announced.atMs >= leaseMs / 3 || peers.join() !== this.#announced.peers) {
      this.#announced = { readers: new WeakSet(), peers: peers.join(), atMs };
    }
    const queries = new Map<string, EventQuery>();
    for (const reader of readers) {
      if (this.#announced.readers.has(reader) || reader.query.key.length > announcedKeyBytesMax) continue;
      this.#announced.readers.add(reader);
      queries.set(queryName(reader.query), reader.query);
    }
    if (queries.size > 0) link?.send(peers, { type: "watched", queries: [...queries.values()] });
  }

  #poll(feed: Feed): void {
    if (this.#peers === undefined) return;
    const { link, random } = this.#peers;
    const { shard, query, after, isLive, atLeast, asked } = feed;
    const start = asked === undefined ? { leg: feed, query, after, isLive, atLeast } : undefined;
    const node = asked?.node ?? this.#choose(this.#peers, shard);
    if (node === undefined) return;
    // Random, so that a late reply to an earlier process of this node fits no feed.
    const id = asked?.id ?? random.uint32() * 0x10_0000 + (random.uint32() % 0x10_0000);
    const sequence = (asked?.sequence ?? 0) + 1;
    feed.asked = { node, id, sequence, sentMs: this.#clock.monotonicMs() };
    this.#byId.set(id, feed);
    link.send([node], { type: "poll", feed: id, sequence, start });
  }

  #choose({ replicasOf, random }: EventPeers, shard: number): MemberId | undefined {
    const nodes = replicasOf(shard);
    const node = nodes.find((each) => each === this.#chosen.get(shard)) ?? nodes[random.uint32() % nodes.length];
    if (node !== undefined) this.#chosen.set(shard, node);
    return node;
  }

  /** Gives up the node that the feed has asked. The next poll goes to the replica after it. */
  #failed(feed: Feed): void {
    const nodes = this.#peers?.replicasOf(feed.shard) ?? [];
    const next = nodes[(nodes.findIndex((node) => node === feed.asked?.node) + 1) % nodes.length];
    if (next !== undefined) this.#chosen.set(feed.shard, next);
    this.#hangUp(feed);
  }

  #hangUp(feed: Feed): void {
    const { asked } = feed;
    if (asked === undefined) return;
    feed.asked = undefined;
    this.#byId.delete(asked.id);
    this.#peers?.link.send([asked.node], { type: "close", feed: asked.id });
  }

  #onReply(node: MemberId, { feed: id, sequence, page }: PollReply): void {
    const feed = this.#byId.get(id);
    if (feed?.asked?.node !== node || feed.asked.sequence !== sequence) return;
    if (page === "refused") return this.#failed(feed);
    feed.servedMs = this.#clock.monotonicMs();
    if (page !== "searching") {
      const { shard, slots, name } = feed;
      feed.after = feed.after.begun(slots, page.upTo).raised(slots, page.upTo);
      feed.isLive = true;
      // The oldest feed takes over the readers of this one, unless it is ahead of them.
      const [oldest = feed] = this.#feeds.get(name) ?? [];
      const shared =
        oldest !== feed && oldest.isLive && oldest.after.highest(slots) <= feed.after.lowest() ? oldest : undefined;
      for (const reader of feed.readers) {
        reader.receive(shard, page);
        const goesOn = page.end === undefined && reader.legOf(shard) !== undefined;
        if (!goesOn || shared !== undefined) this.leave(reader, shard);
        if (goesOn && shared !== undefined) this.#add(reader, shared);
      }
    }
    if (feed.readers.size > 0) this.#poll(feed);
  }
}
