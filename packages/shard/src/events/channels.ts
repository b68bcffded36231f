/**
 * The subscriptions of a node to channels (docs/design/interfaces.md#channels).
 *
 *   EventReader → Source → Topic → Subscriber
 *
 * A source is one reader of all channels with a prefix, which all subscriptions of a user below that prefix share. A topic
 * is a channel, or the channels with a prefix that contain a fragment: a piece of a pattern's literal text. The subscribers
 * of a topic share its messages in batches. So a message costs a lookup and the work of its receivers, however many
 * subscriptions there are.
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
/** The number of messages that are handed to subscribers at a time. Many topics or lookups make one count as several. */
const waveMessagesMax = 2_000;
/** The length of the longest fragment, which limits the lookups for each byte of a channel. */
const fragmentLengthMax = 16;
/** A character above all bytes. It follows the name of a channel, so that a fragment can ask for the end. */
const endOfName = "\u0100";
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
  /**
   * With `isPrefix`: the subscriber needs only the channels that contain all of these bytes, and end with the last. It may
   * get others too.
   */
  readonly literals?: readonly string[] | undefined;
}

export interface Subscription<Tag = unknown> {
  readonly tag: Tag;
  readonly topic: Topic;
  /** Equal for subscriptions with the same literals. */
  readonly pattern: string;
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
  /** Counts the topics by each beginning of their fragments. */
  readonly fragmentStarts: Map<string, number>;
}

/** The topics with one prefix. */
interface Prefix {
  readonly query: EventQuery;
  readonly byFragment: Map<string, Topic>;
}

interface Topic {
  readonly name: string;
  readonly fragment: string;
  /** Counts the subscriptions by {@link Subscription.pattern}. */
  readonly patterns: Map<string, number>;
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
      const text = `${who} subscriptions (a pattern counts as ${prefixWeight}) and has reached its limit; unsubscribe from some, or use another node`;
      throw new QuipuError("OVERLOADED", text);
    }
    const pattern = query.literals?.join(endOfName) ?? "";
    const topic = topicOf(this.#sourceOf(query), query, pattern);
    const subscription = { tag, topic, pattern, start, isRemoved: false };
    if (query.isPrefix) addCount(topic.patterns, pattern, 1);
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
    if (query.isPrefix) addCount(topic.patterns, subscription.pattern, -1);
    const others = subscribers.get(subscriber)?.filter((other) => other !== subscription) ?? [];
    if (others.length > 0) subscribers.set(subscriber, others);
    else subscribers.delete(subscriber);
    if (subscribers.size > 0) return;
    const prefix = query.isPrefix ? source.prefixes.get(topic.name) : undefined;
    countFragment(topic, -1);
    if (prefix === undefined) source.channels.delete(topic.name);
    else if (prefix.byFragment.delete(topic.fragment) && prefix.byFragment.size === 0) {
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
    const source = {
      name,
      account,
      reader,
      begun,
      channels: new Map(),
      prefixes: new Map(),
      byPrefix: new Interest(),
      fragmentStarts: new Map(),
    };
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
    for (const { byFragment } of prefixes.values()) topics.push(...byFragment.values());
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
    let [rank, counted] = [0, 0];
    while (account.handed < account.taken.length && counted < waveMessagesMax) {
      const [source, message] = account.taken[account.handed++] as readonly [Source, ChannelMessage];
      const { topics, steps } = topicsOf(source, message);
      counted += 1 + topics.length + (steps >> 4);
      this.#turns.spend(4 + steps + (message.key.length >> 3));
      for (const topic of topics) {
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

function addCount(counts: Map<string, number>, name: string, change: 1 | -1): void {
  const count = (counts.get(name) ?? 0) + change;
  if (count === 0) counts.delete(name);
  else counts.set(name, count);
}

function countFragment({ source, fragment }: Topic, change: 1 | -1): void {
  for (let end = 1; end <= fragment.length; end++) addCount(source.fragmentStarts, fragment.slice(0, end), change);
}

/** Returns the topic of a query, which it adds to the source if it is new. */
function topicOf(source: Source, { database, key, isPrefix, literals = [] }: ChannelQuery, pattern: string): Topic {
  const [name, query] = [stringOfBytes(key), { database, key, isPrefix }];
  let [topics, fragment] = [source.channels, ""];
  if (isPrefix) {
    const prefix: Prefix = source.prefixes.get(name) ?? { query, byFragment: new Map() };
    source.prefixes.set(name, prefix);
    source.byPrefix.add(prefix);
    [topics, fragment] = [prefix.byFragment, rarestFragment(prefix, literals, pattern)];
  }
  const id = isPrefix ? fragment : name;
  const present = topics.get(id);
  if (present !== undefined) return present;
  const topic = { name, fragment, source, query, patterns: isPrefix ? new Map() : noPatterns, subscribers: new Map() };
  topics.set(id, topic);
  countFragment(topic, 1);
  return topic;
}

/** Shared by the topics of single channels, and always empty. */
const noPatterns = new Map<string, number>();

/**
 * Returns the fragment that the pattern shares with the fewest others, or "" if it has no literals. What many patterns
 * have in common is likely to be in many channels. Among equals, the longest is the best.
 */
function rarestFragment({ byFragment }: Prefix, literals: readonly string[], pattern: string): string {
  const fragments: string[] = [];
  for (const [at, literal] of literals.entries()) {
    const text = at === literals.length - 1 && literal !== "" ? literal + endOfName : literal;
    for (let end = text.length; end > 0; end -= fragmentLengthMax) {
      const start = Math.max(0, end - fragmentLengthMax);
      fragments.push(text.slice(start, start + fragmentLengthMax));
    }
  }
  const othersOf = (fragment: string): number => {
    const patterns = byFragment.get(fragment)?.patterns ?? noPatterns;
    return patterns.has(pattern) ? -1 : patterns.size;
  };
  return fragments.sort((left, right) => othersOf(left) - othersOf(right) || right.length - left.length)[0] ?? "";
}

/** Returns the topic of the message's channel, and then those of its prefixes, with the steps for finding them. */
function topicsOf(
  { channels, byPrefix, fragmentStarts }: Source,
  { database, key }: ChannelMessage,
): { readonly topics: readonly Topic[]; readonly steps: number } {
  const name = stringOfBytes(key);
  const own = channels.get(name);
  const topics = own === undefined ? [] : [own];
  let audience = byPrefix.isEmpty ? undefined : byPrefix.of(database, key);
  let steps = 1;
  if (audience === undefined) return { topics, steps };
  const [text, found] = [name + endOfName, new Set([""])];
  for (let start = 0; fragmentStarts.size > 0 && start < name.length; start++) {
    for (let end = start + 1; end <= text.length; end++, steps++) {
      const part = text.slice(start, end);
      if (!fragmentStarts.has(part)) break;
      found.add(part);
    }
  }
  // A single byte is looked up faster than a step.
  steps += fragmentStarts.size > 0 ? name.length >> 2 : 0;
  for (; audience !== undefined; audience = audience.wider) {
    for (const { byFragment } of audience.watchers as Set<Prefix>) {
      for (const fragment of found.size < byFragment.size ? found : byFragment.keys()) {
        const topic = byFragment.get(fragment);
        if (topic !== undefined && found.has(fragment)) topics.push(topic);
        steps++;
      }
    }
  }
  return { topics, steps };
}
