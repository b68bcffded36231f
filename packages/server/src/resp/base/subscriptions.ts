/**
 * The subscriptions of one connection, to channels and to keyspace notifications (docs/design/interfaces.md#channels). It
 * sends their messages as fast as the client reads them, within the node's turns for sending.
 */
import { Budget, OutOfSteps, QuipuError, stringOfBytes } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import {
  type ChangeEvent,
  type ChannelQuery,
  type ChannelStart,
  type EventQuery,
  type EventReader,
  type KeyEvents,
  Subscriber,
  type Subscription as ChannelSubscription,
} from "@quipu/shard";
import { channelDatabases, globMatches } from "@quipu/state";
import { isNotificationChannel } from "@quipu/state/redis";
import { databaseCount } from "../../common/limits.ts";
import { keyText, literalStart } from "../../users/authorizing-handler.ts";
import type { User } from "../../users/rights.ts";
import type { RespConnection } from "./connection-interface.ts";
import type { SubscribedName, SubscriptionKind } from "./subscribers.ts";
import { heldBytesOf } from "./transaction-state.ts";

/** The letter before the words "subscribe", "unsubscribe" and "message". */
export const letters: Readonly<Record<SubscriptionKind, string>> = { channel: "", pattern: "p", sharded: "s" };

/** The memory of a subscription, besides the copies of its name and the positions at which it began. */
const subscriptionBytes = 1_200;
/** The steps for opening a subscription, and again for adding it. */
const subscribingSteps = 30;
/** The number of events taken from a reader at once, before the next reader has its turn. */
const eventsAtOnce = 100;
/** A connection sends until it has written this much, or taken this many steps. Then others go first. */
const sliceBytesMax = 32 * 1024;
const sliceStepsMax = 10_000;
/** The steps for looking at a message, for one write to a socket, and the bytes that a step copies. */
const messageSteps = 10;
const writeSteps = 200;
const bytesPerStep = 100;
/**
 * The steps for matching one pattern against one name. They suffice for any pattern and the longest channel. Only the
 * notification of a longer key can need more, and then its subscriber is disconnected.
 */
const matchStepsMax = 400_000;

interface Subscription extends SubscribedName {
  readonly id: string;
  readonly heldBytes: number;
  /** The readers of the keys whose notifications it covers. */
  readers: readonly EventReader[];
  channels: readonly ChannelSubscription[];
}

/** A message that a subscription may cover. */
type Candidate = readonly [subscription: Subscription, channel: Uint8Array, message: Uint8Array];

const none: readonly never[] = [];

export class Subscriptions {
  readonly #connection: RespConnection;
  readonly #events: KeyEvents;
  readonly #all = new Map<string, Subscription>();
  /** The subscriptions that have readers. */
  readonly #notified = new Set<Subscription>();
  #subscriber: Subscriber<Subscription>;
  #heldBytes = 0;
  /** True while a confirmation is due, which no message may overtake. */
  #isConfirming = false;
  /** The present round over all that waits. It is kept when a slice ends before it. */
  #round: Iterator<Candidate | undefined, void> | undefined;
  #isScheduled = false;
  /** Counts the news, so that a round notices those that come while it is paused. */
  #wakes = 0;
  #hasLeft = false;
  /** The last successful {@link KeyEvents.catchUp}, with the monotonic time at which it began. */
  #caughtUp: { readonly beganMs: number; readonly start: ChannelStart } | undefined;

  constructor(connection: RespConnection, events: KeyEvents) {
    this.#connection = connection;
    this.#events = events;
    this.#subscriber = this.#newSubscriber();
    connection.onLeave(() => {
      this.#hasLeft = true;
      this.end();
    });
  }

  #newSubscriber(): Subscriber<Subscription> {
    const { memory, limits } = this.#connection.server;
    return new Subscriber({
      backlogBytesMax: limits.outputBytesMax,
      onMessages: (bytes) => {
        memory.grew(bytes);
        this.#schedule();
      },
      onMissed: (error) => this.#disconnect(error),
    });
  }

  get heldBytes(): number {
    return this.#heldBytes + this.#subscriber.heldBytes;
  }

  /** Returns the number that a confirmation has. Redis counts shard channels apart from the rest. */
  countFor(kind: SubscriptionKind): number {
    const { sharded } = this.#connection.transaction.subscriptions;
    return kind === "sharded" ? sharded : this.#all.size - sharded;
  }

  names(kind: SubscriptionKind): readonly Uint8Array[] {
    return [...this.#all.values()].filter((each) => each.kind === kind).map(({ name }) => name);
  }

  /**
   * Subscribes to all names or to none, and resolves when nothing later can be missed: to the number for the confirmation
   * of each name. Messages wait for {@link Subscriptions.confirmed}. Rejects with QuipuError.
   */
  async open(names: readonly Uint8Array[], kind: SubscriptionKind): Promise<readonly number[]> {
    const namesBytes = heldBytesOf(names);
    const opened = new Map<string, Subscription>();
    this.#hold(namesBytes);
    try {
      const start = names.every(isNotificationChannel) ? undefined : await this.#catchUp();
      this.#isConfirming = true;
      const ids: string[] = [];
      await this.#inTurns(names, (name) => {
        const id = idOf(name, kind);
        ids.push(id);
        if (!this.#all.has(id) && !opened.has(id)) this.#open(opened, id, { name, kind }, start);
      });
      const all = [...opened.values()];
      const readers = all.flatMap((each) => each.readers).map((reader) => reader.begun());
      await Promise.all([...readers, this.#events.channels.begun(all.flatMap((each) => each.channels))]);
      const counts: number[] = [];
      await this.#inTurns(ids, (id) => {
        const subscription = opened.get(id);
        if (subscription !== undefined && opened.delete(id)) this.#add(subscription);
        counts.push(this.countFor(kind));
      });
      return counts;
    } catch (error) {
      for (const subscription of opened.values()) this.#release(subscription);
      this.confirmed();
      throw error;
    } finally {
      this.#heldBytes -= namesBytes;
    }
  }

  /** Starts the messages of new subscriptions. */
  confirmed(): void {
    this.#isConfirming = false;
    this.#changed();
    if (this.#hasLeft) this.end();
    else this.#schedule();
  }

  /** Visits the items, with pauses if there are many: clients that reconnect name all their channels in one command. */
  async #inTurns<Item>(items: readonly Item[], visit: (item: Item) => void): Promise<void> {
    const { turns } = this.#events;
    const sliceLength = Math.floor(sliceStepsMax / subscribingSteps);
    const owner = this.#connection.client.user?.owner;
    for (let first = 0; first < items.length; first += sliceLength) {
      if (first > 0) await new Promise<void>((resolve) => turns.run(resolve, sliceStepsMax, owner));
      for (const item of items.slice(first, first + sliceLength)) visit(item);
    }
  }

  /** One read serves all commands that had arrived before it began. */
  async #catchUp(): Promise<ChannelStart> {
    const { server, client } = this.#connection;
    if (this.#caughtUp !== undefined && client.lastActiveAtMs < this.#caughtUp.beganMs) return this.#caughtUp.start;
    const beganMs = server.clock.monotonicMs();
    const start = await this.#events.catchUp(server.replica);
    this.#caughtUp = { beganMs, start };
    return start;
  }

  #hold(bytes: number): void {
    this.#heldBytes += bytes;
    this.#connection.server.memory.grew(bytes);
  }

  #open(opened: Map<string, Subscription>, id: string, { name, kind }: SubscribedName, start?: ChannelStart): void {
    const { user } = this.#connection.client;
    if (user === undefined) throw new QuipuError("NOT_PERMITTED", "the user was removed");
    const { keys, channels } = queriesOf({ name, kind }, user);
    const heldBytes = subscriptionBytes + 4 * name.length + 8 * (start?.positions.length ?? 0);
    const subscription: Subscription = { id, name, kind, heldBytes, readers: none, channels: none };
    opened.set(id, subscription);
    this.#hold(heldBytes);
    for (const query of keys) subscription.readers = subscription.readers.concat(this.#events.open({ ...query, user }));
    if (start === undefined) return;
    for (const query of channels) {
      const added = this.#events.channels.add(this.#subscriber, query, start, subscription);
      subscription.channels = subscription.channels.concat(added);
    }
  }

  #add(subscription: Subscription): void {
    const { server, client, transaction } = this.#connection;
    for (const reader of subscription.readers) reader.onEvents = () => this.#onEvents(reader);
    if (subscription.readers.length > 0) this.#notified.add(subscription);
    this.#all.set(subscription.id, subscription);
    server.subscribers.add(client, subscription);
    transaction.subscriptions[subscription.kind] += 1;
  }

  delete(name: Uint8Array, kind: SubscriptionKind): void {
    const subscription = this.#all.get(idOf(name, kind));
    if (subscription !== undefined) this.#delete(subscription);
  }

  #delete(subscription: Subscription): void {
    const { server, client, transaction } = this.#connection;
    this.#all.delete(subscription.id);
    this.#notified.delete(subscription);
    this.#release(subscription);
    server.subscribers.delete(client, subscription);
    transaction.subscriptions[subscription.kind] -= 1;
    this.#changed();
  }

  #release({ readers, channels, heldBytes }: Subscription): void {
    for (const reader of readers) reader.close();
    for (const each of channels) this.#events.channels.remove(this.#subscriber, each);
    this.#heldBytes -= heldBytes;
  }

  /** Ends all subscriptions. */
  end(): void {
    for (const subscription of this.#all.values()) this.#delete(subscription);
    this.#round = undefined;
    this.#subscriber.close();
    // A client that has left may still have subscriptions on their way, which belong to the closed subscriber.
    if (!this.#hasLeft) this.#subscriber = this.#newSubscriber();
  }

  #changed(): void {
    this.#connection.transaction.isSubscribed = this.#all.size > 0;
    this.#connection.transactionChanged();
  }

  /**
   * A closed connection is how a Redis client learns that it may have missed messages. It reconnects, perhaps to another
   * node. Without `error`, the client was too slow.
   */
  #disconnect(error: QuipuError | undefined): void {
    this.#hasLeft = true;
    this.end();
    if (error !== undefined) return this.#connection.closeWhenAnswered();
    this.#connection.server.statistics.slowReadersDisconnected += 1;
    this.#connection.destroy();
  }

  // Sending

  #onEvents(reader: EventReader): void {
    if (reader.endedBecause === undefined) this.#schedule();
    else this.#disconnect(reader.endedBecause);
  }

  /** Sends later, because the replica may be in the middle of applying a record. */
  #schedule(): void {
    this.#wakes += 1;
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    void Promise.resolve().then(this.#sendInTurn);
  }

  readonly #sendInTurn = (): void => this.#events.turns.run(this.#send, 0, this.#connection.client.user?.owner);

  readonly #send = (): void => {
    const connection = this.#connection;
    // A message must not overtake a read that may still return an older value: clients clear caches by messages.
    if (connection.pendingReads > 0) return connection.afterReads(this.#sendInTurn);
    // The messages wait here, where all subscribers share them, and not as copies in the socket.
    if (connection.isCongested) return connection.afterDrain(this.#sendInTurn);
    try {
      if (this.#isConfirming || this.#sendSlice()) this.#isScheduled = false;
      else this.#events.turns.resume(this.#send, connection.client.user?.owner);
    } catch (error) {
      if (error instanceof OutOfSteps) this.#disconnect(undefined);
      else connection.abort(error);
    }
  };

  /** Sends some messages. Returns true if no more wait. Throws OutOfSteps. */
  #sendSlice(): boolean {
    const round = (this.#round ??= this.#candidates());
    const budget = new Budget(matchStepsMax);
    let bytes = 0;
    try {
      while (bytes < sliceBytesMax && budget.spent < sliceStepsMax) {
        const { done, value } = round.next();
        if (done === true) {
          this.#round = undefined;
          return true;
        }
        budget.begin();
        budget.spend(messageSteps);
        if (value !== undefined) bytes += this.#write(value, budget);
      }
      return false;
    } finally {
      this.#events.turns.spend(budget.spent + (bytes === 0 ? 0 : writeSteps + bytes / bytesPerStep));
      this.#connection.flush();
    }
  }

  /** Takes messages and notifications until none waits. Yields undefined for work that has found nothing to send. */
  *#candidates(): Generator<Candidate | undefined, void> {
    const mayRead = (key: Uint8Array): boolean => this.#connection.client.user?.mayRead(key) === true;
    for (let seen = -1; seen !== this.#wakes;) {
      seen = this.#wakes;
      for (const taken of this.#subscriber.take()) {
        yield taken !== undefined && mayRead(taken[1].key) ? [taken[0], taken[1].key, taken[1].message] : undefined;
      }
      for (const subscription of this.#notified) {
        for (const reader of subscription.readers) {
          if (reader.endedBecause !== undefined) return this.#disconnect(reader.endedBecause);
          for (const { event } of reader.take(eventsAtOnce)) {
            seen = -1;
            if (event.type !== "change" || !mayRead(event.key)) yield;
            else for (const [channel, message] of notificationsOf(event)) yield [subscription, channel, message];
          }
          yield;
        }
      }
    }
  }

  /** Writes a message, if the subscription still exists and covers the channel. Returns about its size. */
  #write([subscription, channel, message]: Candidate, budget: Budget): number {
    const { id, kind, name } = subscription;
    if (this.#all.get(id) !== subscription) return 0;
    // The name of a notification is a copy of its key.
    budget.spend(Math.floor(channel.length / bytesPerStep));
    if (kind === "pattern" ? !globMatches(name, channel, budget) : Buffer.compare(name, channel) !== 0) return 0;
    const words = kind === "pattern" ? [name, channel, message] : [channel, message];
    this.#connection.push((reply) => {
      reply.pushHeader(1 + words.length);
      reply.bulkText(`${letters[kind]}message`);
      for (const word of words) reply.bulk(word);
    });
    return words.reduce((sum, { length }) => sum + length, 32);
  }
}

function idOf(name: Uint8Array, kind: SubscriptionKind): string {
  return `${kind} ${stringOfBytes(name)}`;
}

function startsWith(bytes: Uint8Array, start: Uint8Array): boolean {
  return bytes.length >= start.length && start.every((byte, at) => byte === bytes[at]);
}

/** Returns the keys and channels to watch for a name. Throws NOT_PERMITTED if the user could never get a message. */
function queriesOf(
  { name, kind }: SubscribedName,
  user: User,
): { readonly keys: readonly EventQuery[]; readonly channels: readonly ChannelQuery[] } {
  const isPrefix = kind === "pattern";
  const start = isPrefix ? literalStart(name) : name;
  const isNotification = isNotificationChannel(start);
  const keys = kind === "sharded" || !(isPrefix || isNotification) ? none : notifiedKeys(start, isPrefix);
  if (keys.length > 0 && isNotification) return { keys, channels: none };
  const database = kind === "sharded" ? channelDatabases.sharded : channelDatabases.plain;
  // Only the user's own prefixes are watched, so that the messages of other users cannot fill a queue.
  const channels = scopesOf(user).flatMap((scope) => {
    const key = startsWith(start, scope) ? start : isPrefix && startsWith(scope, start) ? scope : undefined;
    return key === undefined ? [] : [{ database, key, isPrefix, scope, user }];
  });
  if (keys.length + channels.length === 0) {
    throw new QuipuError("NOT_PERMITTED", `user ${user.name} may not subscribe to ${keyText(name)}`);
  }
  return { keys, channels };
}

const scopesOfUsers = new WeakMap<User, readonly Uint8Array[]>();

/** Returns the prefixes that the user may read, without those inside another. */
function scopesOf(user: User): readonly Uint8Array[] {
  let scopes = scopesOfUsers.get(user);
  if (scopes === undefined) {
    const all = (user.isAdmin ? [""] : user.readable).map(encodeUtf8);
    scopes = all.filter((prefix) => !all.some((other) => other !== prefix && startsWith(prefix, other)));
    scopesOfUsers.set(user, scopes);
  }
  return scopes;
}

// The keyspace notifications of Redis: `SUBSCRIBE __keyspace@0__:stock:7` and `PSUBSCRIBE __keyevent@0__:*`. They are
// Quipu's events (docs/design/interfaces.md#events) in Redis' format.

const keyspaceOf = (database: number): Uint8Array => encodeUtf8(`__keyspace@${database}__:`);
const keyeventOf = (database: number): Uint8Array => encodeUtf8(`__keyevent@${database}__:`);

/** Returns the keys whose notifications go to the channel `start`, or with `isPrefix` to one that begins so. */
function notifiedKeys(start: Uint8Array, isPrefix: boolean): readonly EventQuery[] {
  return Array.from({ length: databaseCount }, (_, database) => {
    const [keyspace, keyevent] = [keyspaceOf(database), keyeventOf(database)];
    const query = { database, includesOperations: true, skipsPresentValue: true };
    if (startsWith(start, keyspace)) return [{ ...query, key: start.slice(keyspace.length), isPrefix }];
    const isWider = isPrefix && (startsWith(keyspace, start) || startsWith(keyevent, start));
    return isWider || startsWith(start, keyevent) ? [{ ...query, key: new Uint8Array(0), isPrefix: true }] : [];
  }).flat();
}

/** Returns the channel and the message of each notification of a change. */
function notificationsOf(event: ChangeEvent): readonly (readonly [Uint8Array, Uint8Array])[] {
  return notificationWords(event)
    .map(encodeUtf8)
    .flatMap((word) => [
      [Buffer.concat([keyspaceOf(event.database), event.key]), word] as const,
      [Buffer.concat([keyeventOf(event.database), word]), event.key] as const,
    ]);
}

type ChangedBy = NonNullable<ChangeEvent["changedBy"]>;

const ofValues: Readonly<Partial<Record<ChangedBy, string>>> = {
  add: "incrby",
  addWithin: "incrby",
  settle: "incrby",
  grant: "incrby",
  end: "grant_expired",
  addDecimal: "incrbyfloat",
  append: "append",
  expire: "expire",
  getAndExpire: "expire",
  persist: "persist",
  rename: "rename_to",
};

const ofKeys = { expire: "expire", persist: "persist", rename: "rename_to" } as const;

const ofHashes: Readonly<Partial<Record<ChangedBy, string>>> = {
  add: "hincrby",
  addDecimal: "hincrbyfloat",
  delete: "hdel",
  ...ofKeys,
};

const ofSets: Readonly<Partial<Record<ChangedBy, string>>> = { ...ofKeys, removeMembers: "srem" };

const ofSortedSets: Readonly<Partial<Record<ChangedBy, string>>> = {
  ...ofKeys,
  addToScore: "zincr",
  removeMembers: "zrem",
  removeRange: "zremrangebyscore",
  removeRanks: "zremrangebyrank",
};

/** Returns the notification names of a change. Usually there is one; a change with an expiry has two. */
function notificationWords(event: ChangeEvent): readonly string[] {
  if (event.value === null || event.changedBy?.endsWith("WithEnd") !== true) return [wordOf(event)];
  return [wordOf({ ...event, changedBy: event.changedBy.replace("WithEnd", "") as ChangedBy }), "expire"];
}

function wordOf({ value, changedBy = "unknown" }: ChangeEvent): string {
  if (value === null) return changedBy === "end" ? "expired" : changedBy === "rename" ? "rename_from" : "del";
  if (value === "set") return ofSets[changedBy] ?? "sadd";
  if (value === "zset") return ofSortedSets[changedBy] ?? "zadd";
  return value === "hash" ? (ofHashes[changedBy] ?? "hset") : (ofValues[changedBy] ?? "set");
}
