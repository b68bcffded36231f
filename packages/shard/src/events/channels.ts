/**
 * The subscriptions of a node to channels (docs/design/interfaces.md#channels).
 *
 *   EventReader → Source → Topic → Subscriber
 *
 * A source is one reader of all channels with a prefix, which all subscriptions of a user below that prefix share. A topic
 * is a channel, or the channels with a prefix and a suffix. The subscribers of a topic share its messages in batches. So a
 * message costs a lookup and the work of its receivers, however many subscriptions there are.
 */
import { QuipuError, stringOfBytes } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import { isWithinShare, OwnerUsage } from "@quipu/state";
import type { ChannelMessage, ChannelRange, EventQuery } from "./event.ts";
import { type EventReader, messageBytesOf } from "./event-reader.ts";
import { Interest } from "./interest.ts";
import type { SendingTurns } from "./sending-turns.ts";

/** The maximum number of subscriptions on one node: some 250 MB. One user's share is 150,000. */
const subscriptionsMax = 200_000;
/** A subscription to a prefix counts as this many, because it may have to look at every message. */
const prefixWeight = 20;
/** The number of messages, counted once for each lookup of a topic, that are handed to subscribers at a time. */
const waveMessagesMax = 2_000;
/** Only this much of a suffix is compared, which limits the lookups for a message. */
const suffixBytesMax = 16;
/** The memory of a subscriber's place in a batch. */
const parcelBytes = 64;

/** The positions up to which the shards had committed when a subscription began. */
export interface ChannelStart {
  readonly map: ShardMap;
  /** For each of the map's shards. */
  readonly positions: readonly number[];
}

/** A channel, or the channels with a prefix. */
export interface ChannelQuery extends Pick<EventQuery, "database" | "key" | "isPrefix" | "user"> {
  /** A prefix of `key`, below which the user may read all channels. */
  readonly scope: Uint8Array;
  /** With `isPrefix`: the subscriber needs only the channels that end with this. It may get others too. */
  readonly suffix?: Uint8Array | undefined;
}

export interface Subscription<Tag = unknown> {
  readonly tag: Tag;
  readonly topic: Topic;
  readonly start: ChannelStart;
  isRemoved: boolean;
}

/** The sources of one user, or of all clients that have none. */
interface Account {
  readonly owner: string | undefined;
  readonly sources: Map<string, Source>;
  /** The messages that were taken from the sources, in the order of the log. The first `handed` are handed out. */
  taken: readonly (readonly [Source, ChannelMessage])[];
  handed: number;
  /** The size of the batches that wait, each counted once, and counted once for each of its subscribers. */
  heldBytes: number;
  owedBytes: number;
  isScheduled: boolean;
}

interface Source {
  readonly name: string;
  readonly account: Account;
  readonly reader: EventReader;
  /** Resolves when no later message can be missed. */
  readonly begun: Promise<void>;
  readonly channels: Map<string, Topic>;
  readonly prefixes: Map<string, Prefix>;
  readonly byPrefix: Interest;
}

/** The topics with one prefix. */
interface Prefix {
  readonly query: EventQuery;
  readonly bySuffix: Map<string, Topic>;
  /** The lengths of the suffixes, including those that have gone. */
  readonly lengths: Set<number>;
}

interface Topic {
  readonly name: string;
  readonly suffix: string;
  readonly source: Source;
  readonly query: EventQuery;
  /** The lists are replaced and never changed, because parcels refer to them. */
  readonly subscribers: Map<Subscriber, readonly Subscription[]>;
}

/** The messages of one topic in one wave. */
interface Batch {
  readonly account: Account;
  /** Equal for the batches that are handed out together. */
  readonly wave: number;
  /** Each message with its rank in the wave. */
  readonly messages: (readonly [rank: number, message: ChannelMessage])[];
  bytes: number;
  /** The number of subscribers that have not finished with the batch. */
  holders: number;
}

/** An item in the queue of a subscriber. */
interface Parcel {
  readonly batch: Batch;
  readonly subscriptions: readonly Subscription[];
  next: Parcel | undefined;
}

export interface SubscriberOptions {
  /** A subscriber for which more than this waits has missed messages. */
  readonly backlogBytesMax: number;
  /** Called when messages have come, with the memory that they take. */
  readonly onMessages: (bytes: number) => void;
  /**
   * Called when messages may be missing: because too many had to wait, or else because of `error`. The subscriber gets no
   * more, and its subscriptions have to be removed.
   */
  readonly onMissed: (error: QuipuError | undefined) => void;
}

/** The queue of one client, for all its subscriptions. */
export class Subscriber<Tag = unknown> {
  readonly #options: SubscriberOptions;
  #first: Parcel | undefined;
  #last: Parcel | undefined;
  #parcels = 0;
  #backlogBytes = 0;
  #backlogLength = 0;
  /** The backlog by account. There are several only if the client has changed its user. */
  readonly #owed = new Map<Account, number>();
  #isClosed = false;

  constructor(options: SubscriberOptions) {
    this.#options = options;
  }

  /** The size of the messages that wait. */
  get backlogBytes(): number {
    return this.#backlogBytes;
  }

  /** The number of messages that wait, counted once for each subscription. */
  get backlogLength(): number {
    return this.#backlogLength;
  }

  /** This subscriber's part of the memory of waiting messages. The parts of all subscribers add up to that memory. */
  get heldBytes(): number {
    let bytes = this.#parcels * parcelBytes;
    for (const [{ heldBytes, owedBytes }, owed] of this.#owed) bytes += (owed * heldBytes) / owedBytes;
    return Math.ceil(bytes);
  }

  /**
   * Takes the messages that wait, in the order of the log. As in Redis, the subscriptions to prefixes get a message last.
   * Yields undefined for one that is not due, so that the caller can pause. Finish one call before the next.
   */
  *take(): Generator<readonly [Tag, ChannelMessage] | undefined, void> {
    while (this.#first !== undefined) {
      const { wave } = this.#first.batch;
      const due: (readonly [number, ChannelMessage, readonly Subscription[]])[] = [];
      for (let parcel: Parcel | undefined = this.#first; parcel?.batch.wave === wave; parcel = parcel.next) {
        for (const [rank, message] of parcel.batch.messages) due.push([rank, message, parcel.subscriptions]);
      }
      for (const [, message, subscriptions] of due.sort(([left], [right]) => left - right)) {
        for (const { tag, start, isRemoved } of subscriptions) {
          if (this.#isClosed) return;
          yield isRemoved || !isAfter(message, start) ? undefined : [tag as Tag, message];
        }
      }
      while (this.#first?.batch.wave === wave) this.#release(this.#first);
    }
  }

  /** Drops the messages that wait, and takes no more. */
  close(): void {
    this.#isClosed = true;
    while (this.#first !== undefined) this.#release(this.#first);
  }

  // For Channels

  /** Queues a batch. Its `holders` includes this subscriber. */
  receive(batch: Batch, subscriptions: readonly Subscription[]): void {
    const parcel = { batch, subscriptions, next: undefined };
    if (this.#last === undefined) this.#first = parcel;
    else this.#last.next = parcel;
    this.#last = parcel;
    this.#count(parcel, 1);
    if (this.#isClosed) this.close();
    else if (this.#backlogBytes > this.#options.backlogBytesMax) this.miss(undefined);
    else this.#options.onMessages(parcelBytes + batch.bytes / batch.holders);
  }

  miss(error: QuipuError | undefined): void {
    if (this.#isClosed) return;
    this.close();
    this.#options.onMissed(error);
  }

  #release(parcel: Parcel): void {
    const { batch, next } = parcel;
    this.#first = next;
    if (next === undefined) this.#last = undefined;
    this.#count(parcel, -1);
    if (--batch.holders === 0) batch.account.heldBytes -= batch.bytes;
  }

  #count({ batch: { account, bytes, messages }, subscriptions }: Parcel, sign: 1 | -1): void {
    this.#backlogLength += sign * messages.length * subscriptions.length;
    this.#parcels += sign;
    this.#backlogBytes += sign * bytes;
    account.owedBytes += sign * bytes;
    const owed = (this.#owed.get(account) ?? 0) + sign * bytes;
    if (owed === 0) this.#owed.delete(account);
    else this.#owed.set(account, owed);
  }
}

/** True unless the message was committed before the start. A source may be behind the node's other reads. */
function isAfter({ shard, position }: ChannelMessage, { map, positions }: ChannelStart): boolean {
  const before = positions[map.shards.indexOf(shard)];
  return before === undefined ? !map.merged.some(({ source }) => source === shard) : position > before;
}

export class Channels {
  readonly #open: (query: EventQuery) => EventReader;
  readonly #turns: SendingTurns;
  readonly #accounts = new Map<string | undefined, Account>();
  readonly #owned = new OwnerUsage();
  #count = 0;
  #waves = 0;

  constructor(open: (query: EventQuery) => EventReader, turns: SendingTurns) {
    this.#open = open;
    this.#turns = turns;
  }

  /** True if the user may add one more subscription. `limit` is the user's own limit, if an admin has set one. */
  hasRoomFor(owner: string | undefined, limit: number = Infinity, weight = 1): boolean {
    const [own, all] = [this.countOf(owner) + weight - 1, this.#count + weight - 1];
    return own < limit && isWithinShare(owner === undefined ? 0 : own, all, subscriptionsMax);
  }

  get count(): number {
    return this.#count;
  }

  countOf(owner: string | undefined): number {
    return this.#owned.countOf(owner);
  }

  /**
   * Gives the subscriber the messages after `start`, which comes from {@link KeyEvents.catchUp}. Some may be missed until
   * {@link Channels.begun} has resolved. Throws OVERLOADED, and as {@link KeyEvents.open}.
   */
  add<Tag>(subscriber: Subscriber<Tag>, query: ChannelQuery, start: ChannelStart, tag: Tag): Subscription<Tag> {
    const { user } = query;
    const [owner, weight] = [user?.owner, weightOf(query)];
    if (!this.hasRoomFor(owner, user?.limits.subscriptions, weight)) {
      const who = owner === undefined ? `this node has ${this.#count}` : `user ${owner} has ${this.countOf(owner)}`;
      const text = `${who} subscriptions, where a pattern counts as ${prefixWeight}, and may have no more; end some, or ask another node`;
      throw new QuipuError("OVERLOADED", text);
    }
    const topic = topicOf(this.#sourceOf(query), query);
    const subscription = { tag, topic, start, isRemoved: false };
    topic.subscribers.set(subscriber, topic.subscribers.get(subscriber)?.concat(subscription) ?? [subscription]);
    this.#count += weight;
    this.#owned.add(owner, weight, 0);
    return subscription;
  }

  /** Resolves when these subscriptions miss no later message. Rejects as {@link EventReader.begun}. */
  async begun(subscriptions: readonly Subscription[]): Promise<void> {
    await Promise.all(new Set(subscriptions.map(({ topic }) => topic.source.begun)));
  }

  remove(subscriber: Subscriber, subscription: Subscription): void {
    if (subscription.isRemoved) return;
    subscription.isRemoved = true;
    const { topic } = subscription;
    const { source, query, subscribers } = topic;
    this.#count -= weightOf(query);
    this.#owned.add(source.account.owner, -weightOf(query), 0);
    const others = subscribers.get(subscriber)?.filter((other) => other !== subscription) ?? [];
    if (others.length > 0) subscribers.set(subscriber, others);
    else subscribers.delete(subscriber);
    if (subscribers.size > 0) return;
    const prefix = query.isPrefix ? source.prefixes.get(topic.name) : undefined;
    if (prefix === undefined) source.channels.delete(topic.name);
    else if (prefix.bySuffix.delete(topic.suffix) && prefix.bySuffix.size === 0) {
      source.prefixes.delete(topic.name);
      source.byPrefix.delete(prefix);
    }
    if (source.channels.size + source.prefixes.size === 0) this.#close(source);
  }

  #sourceOf({ database, scope, user }: ChannelQuery): Source {
    const [owner, name] = [user?.owner, `${database} ${stringOfBytes(scope)}`];
    const present = this.#accounts.get(owner)?.sources.get(name);
    if (present !== undefined) return present;
    const reader = this.#open({ database, key: scope, isPrefix: true, user });
    const account = this.#accounts.get(owner) ?? newAccount(owner);
    const begun = reader.begun().then(() => {
      reader.onEvents = () => this.#schedule(account);
      this.#schedule(account);
    });
    const source = { name, account, reader, begun, channels: new Map(), prefixes: new Map(), byPrefix: new Interest() };
    // The callers of `begun` get the error.
    begun.catch(() => this.#close(source));
    this.#accounts.set(owner, account);
    account.sources.set(name, source);
    return source;
  }

  #close(source: Source): void {
    const { account, name, reader } = source;
    if (account.sources.get(name) !== source) return;
    account.sources.delete(name);
    if (account.sources.size === 0) this.#accounts.delete(account.owner);
    reader.close();
  }

  /** Hands out messages later, because a replica may be in the middle of applying a record. */
  #schedule(account: Account): void {
    if (account.isScheduled) return;
    account.isScheduled = true;
    const handOut = (): void => {
      if (account.handed === account.taken.length) this.#take(account);
      account.isScheduled = account.taken.length > 0;
      if (!account.isScheduled) return;
      this.#handOut(account);
      this.#turns.run(handOut, 0, account.owner);
    };
    void Promise.resolve().then(() => this.#turns.run(handOut, 0, account.owner));
  }

  /** Takes what the readers have. Subscribers hear of missing messages before they get a later one. */
  #take(account: Account): void {
    const taken: (readonly [Source, ChannelMessage])[] = [];
    for (const source of account.sources.values()) {
      const { reader } = source;
      if (!reader.hasBegun) continue;
      if (reader.hasGap || reader.endedBecause !== undefined) {
        this.#close(source);
        this.#lose(source, reader.query, reader.endedBecause);
        continue;
      }
      for (const range of reader.takeLost()) this.#lose(source, range, undefined);
      for (const message of reader.takeMessages()) taken.push([source, message]);
    }
    this.#turns.spend(account.sources.size + taken.length);
    if (account.sources.size > 1)
      taken.sort(([, left], [, right]) => left.position - right.position || left.index - right.index);
    [account.taken, account.handed] = [taken, 0];
  }

  #lose({ channels, prefixes }: Source, { key, isPrefix }: ChannelRange, error: QuipuError | undefined): void {
    const lost = stringOfBytes(key);
    const topics = [...(isPrefix ? channels.values() : [channels.get(lost) ?? []].flat())];
    for (const { bySuffix } of prefixes.values()) topics.push(...bySuffix.values());
    this.#turns.spend(topics.length);
    for (const { name, query, subscribers } of topics) {
      const isHit = (isPrefix ? name.startsWith(lost) : name === lost) || (query.isPrefix && lost.startsWith(name));
      if (isHit) for (const subscriber of subscribers.keys()) subscriber.miss(error);
    }
  }

  /** Hands the next wave of messages to their subscribers. */
  #handOut(account: Account): void {
    const batches = new Map<Topic, Batch>();
    const wave = this.#waves++;
    let [rank, lookups] = [0, 0];
    while (account.handed < account.taken.length && lookups < waveMessagesMax) {
      const [source, message] = account.taken[account.handed++] as readonly [Source, ChannelMessage];
      const topics = topicsOf(source, message);
      lookups += topics.length;
      this.#turns.spend(4 + topics.length + (message.key.length >> 3));
      for (const topic of topics) {
        if (topic === undefined) continue;
        const batch = batches.get(topic) ?? { account, wave, messages: [], bytes: 0, holders: 0 };
        batches.set(topic, batch);
        batch.messages.push([rank++, message]);
        batch.bytes += messageBytesOf(message);
      }
    }
    for (const [{ subscribers }, batch] of batches) {
      // A copy, because a subscriber that is too far behind removes its subscriptions.
      const receivers = [...subscribers];
      batch.holders = receivers.length;
      if (batch.holders > 0) account.heldBytes += batch.bytes;
      this.#turns.spend(batch.messages.length + 5 * receivers.length);
      for (const [subscriber, subscriptions] of receivers) subscriber.receive(batch, subscriptions);
    }
  }
}

function newAccount(owner: string | undefined): Account {
  return { owner, sources: new Map(), taken: [], handed: 0, heldBytes: 0, owedBytes: 0, isScheduled: false };
}

function weightOf({ isPrefix }: Pick<EventQuery, "isPrefix">): number {
  return isPrefix ? prefixWeight : 1;
}

/** Returns the topic of a query, which it adds to the source if it is new. */
function topicOf(source: Source, { database, key, isPrefix, suffix: end }: ChannelQuery): Topic {
  const [name, query] = [stringOfBytes(key), { database, key, isPrefix }];
  const suffix = end === undefined ? "" : stringOfBytes(end.subarray(-suffixBytesMax));
  let [topics, id] = [source.channels, name];
  if (isPrefix) {
    const prefix: Prefix = source.prefixes.get(name) ?? { query, bySuffix: new Map(), lengths: new Set() };
    source.prefixes.set(name, prefix);
    source.byPrefix.add(prefix);
    prefix.lengths.add(suffix.length);
    [topics, id] = [prefix.bySuffix, suffix];
  }
  const topic = topics.get(id) ?? { name, suffix, source, query, subscribers: new Map() };
  topics.set(id, topic);
  return topic;
}

/** Returns the topic of the message's channel, and then those of its prefixes. A lookup in vain gives undefined. */
function topicsOf({ channels, byPrefix }: Source, { database, key }: ChannelMessage): readonly (Topic | undefined)[] {
  const name = stringOfBytes(key);
  const topics = [channels.get(name)];
  if (byPrefix.isEmpty) return topics;
  for (let audience = byPrefix.of(database, key); audience !== undefined; audience = audience.wider) {
    for (const { bySuffix, lengths } of audience.watchers as Set<Prefix>) {
      for (const length of lengths)
        if (length <= name.length) topics.push(bySuffix.get(name.slice(name.length - length)));
    }
  }
  return topics;
}
