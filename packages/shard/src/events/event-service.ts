/**
 * Serves the events of this node's replicas to other nodes (docs/design/interfaces.md#events). Each of their feeds has a
 * reader here, whose queue is the reply to the next poll. If that reader is gone, the node has to begin a new feed.
 */
import type { MemberId } from "@quipu/consensus";
import type { Clock } from "@quipu/core";
import { isWithinShare, OwnerUsage } from "@quipu/state";
import type { EventQuery } from "./event.ts";
import { type EventLink, type Poll, pollMsMax } from "./event-messages.ts";
import { EventReader, type ReaderHost, waitingMaxOf } from "./event-reader.ts";
import type { EventSources } from "./event-sources.ts";
import { queryName, type Watcher } from "./interest.ts";

/** The maximum number of feeds that a node serves. With more, their queues would be too short for a large record. */
const feedsMax = 8_000;
/** The maximum number of queries whose recent events a node remembers for others. Further ones need a search. */
const leasesMax = 8_000;
/** Feeds and queries are forgotten if their node has not named them for this long. */
export const leaseMs = 6_000;
const checkIntervalMs = 50;
/** Replies leave at about 32 MB/s at most, because the logs need the same connections. */
const bytesPerMs = 32 * 1024;

interface Lease extends Watcher {
  heardMs: number;
}

interface ServedFeed {
  readonly node: MemberId;
  readonly shard: number;
  readonly reader: EventReader;
  /** The last poll, and its time. */
  poll: Poll;
  heardMs: number;
  isAnswered: boolean;
}

export class EventService {
  readonly #sources: EventSources;
  readonly #link: EventLink;
  readonly #clock: Pick<Clock, "setTimer" | "monotonicMs">;
  readonly #host: ReaderHost;
  readonly #feeds = new Map<string, ServedFeed>();
  readonly #leases = new Map<string, Lease>();
  readonly #ownedFeeds = new OwnerUsage();
  readonly #ownedLeases = new OwnerUsage();
  /** The feeds whose polls are answered next. */
  readonly #due = new Set<ServedFeed>();
  #cancelCheck: (() => void) | undefined;
  #cancelSending: (() => void) | undefined;
  #isClosed = false;

  constructor(sources: EventSources, link: EventLink, clock: Pick<Clock, "setTimer" | "monotonicMs">) {
    this.#sources = sources;
    this.#link = link;
    this.#clock = clock;
    this.#host = {
      waitingMax: () => waitingMaxOf(this.#feeds.size),
      unsent: { bytes: 0 },
      closed: (reader) => sources.delete(reader),
      legEnded: (reader) => reader.onEvents(),
      turns: { run: (wake) => wake() },
    };
    link.requests.add(([node, message]) => {
      if (this.#isClosed) return message.type === "poll" ? this.#refuse(node, message) : undefined;
      if (message.type === "poll") this.#onPoll(node, message);
      else if (message.type === "close") this.#drop(nameOf(node, message));
      else for (const query of message.queries) this.#lease(query);
      this.#checkLater();
    });
  }

  /** Sends the other nodes to other replicas. */
  close(): void {
    this.#isClosed = true;
    this.#cancelCheck?.();
    this.#cancelSending?.();
    for (const { node, poll } of this.#feeds.values()) this.#refuse(node, poll);
  }

  #lease(query: EventQuery): void {
    const name = queryName(query);
    const known = this.#leases.get(name);
    const heardMs = this.#clock.monotonicMs();
    if (known !== undefined) known.heardMs = heardMs;
    else if (isWithinShare(this.#ownedLeases.countOf(query.user?.owner), this.#leases.size, leasesMax)) {
      const lease = { query, heardMs };
      this.#leases.set(name, lease);
      this.#ownedLeases.add(query.user?.owner, 1, 0);
      this.#sources.add(lease);
    }
  }

  #onPoll(node: MemberId, poll: Poll): void {
    const feed = this.#feeds.get(nameOf(node, poll));
    if (feed === undefined) return this.#open(node, poll);
    if (poll.sequence <= feed.poll.sequence) return;
    if (!feed.isAnswered || !this.#isServed(feed)) return this.#refuse(node, poll);
    feed.poll = poll;
    feed.heardMs = this.#clock.monotonicMs();
    feed.isAnswered = false;
    if (feed.reader.hasQueued || hasEnded(feed)) this.#wake(feed);
  }

  #open(node: MemberId, poll: Poll): void {
    if (poll.start === undefined) return this.#refuse(node, poll);
    const { leg, query, after, isLive, atLeast } = poll.start;
    const { shard } = leg;
    const hasRoom = isWithinShare(this.#ownedFeeds.countOf(query.user?.owner), this.#feeds.size, feedsMax);
    if (!hasRoom) return this.#refuse(node, poll);
    const reader = new EventReader(this.#host, query, after, isLive);
    const feed = { node, shard, reader, poll, heardMs: this.#clock.monotonicMs(), isAnswered: false };
    this.#feeds.set(nameOf(node, poll), feed);
    this.#ownedFeeds.add(query.user?.owner, 1, 0);
    this.#sources.add(reader);
    reader.follow(leg);
    reader.onEvents = () => this.#wake(feed);
    const source = this.#sources.serving(shard);
    if (source === undefined || source.machine.appliedLsn < atLeast || !source.join(reader)) this.#refuse(node, poll);
  }

  #isServed(feed: ServedFeed): boolean {
    return hasEnded(feed) || this.#sources.serving(feed.shard)?.has(feed.reader) === true;
  }

  #refuse(node: MemberId, poll: Poll): void {
    this.#drop(nameOf(node, poll));
    this.#link.send([node], { type: "reply", feed: poll.feed, sequence: poll.sequence, page: "refused" });
  }

  #drop(name: string): void {
    const feed = this.#feeds.get(name);
    if (feed === undefined) return;
    this.#feeds.delete(name);
    this.#ownedFeeds.add(feed.reader.query.user?.owner, -1, 0);
    this.#due.delete(feed);
    feed.reader.close();
  }

  #wake(feed: ServedFeed): void {
    if (feed.isAnswered) return;
    this.#due.add(feed);
    this.#cancelSending ??= this.#clock.setTimer(0, () => this.#send());
  }

  #send(): void {
    let bytes = 0;
    // The shortest replies go first, so that one user's flood of events does not hold up those of others.
    for (const feed of [...this.#due].sort((left, right) => left.reader.fullness - right.reader.fullness)) {
      if (bytes >= 4 * bytesPerMs) break;
      this.#due.delete(feed);
      const { node, reader, poll } = feed;
      const page = reader.takePage(feed.shard);
      feed.isAnswered = true;
      bytes += this.#link.send([node], {
        type: "reply",
        feed: poll.feed,
        sequence: poll.sequence,
        page: page ?? "searching",
      });
    }
    this.#cancelSending =
      bytes === 0 ? undefined : this.#clock.setTimer(Math.ceil(bytes / bytesPerMs), () => this.#send());
  }

  #checkLater(): void {
    if (this.#feeds.size + this.#leases.size === 0) return;
    this.#cancelCheck ??= this.#clock.setTimer(this.#feeds.size > 0 ? checkIntervalMs : pollMsMax / 2, () => {
      this.#cancelCheck = undefined;
      this.#check(this.#clock.monotonicMs());
      this.#checkLater();
    });
  }

  #check(nowMs: number): void {
    for (const [name, lease] of this.#leases) {
      if (nowMs - lease.heardMs < leaseMs) continue;
      this.#leases.delete(name);
      this.#ownedLeases.add(lease.query.user?.owner, -1, 0);
      this.#sources.delete(lease);
    }
    for (const feed of this.#feeds.values()) {
      if (nowMs - feed.heardMs >= leaseMs || !this.#isServed(feed)) this.#refuse(feed.node, feed.poll);
      else if (nowMs - feed.heardMs >= pollMsMax) this.#wake(feed);
    }
  }
}

function hasEnded({ reader, shard }: ServedFeed): boolean {
  return reader.legOf(shard)?.end !== undefined;
}

function nameOf(node: MemberId, { feed }: Pick<Poll, "feed">): string {
  return `${node} ${feed}`;
}
