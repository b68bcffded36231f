/**
 * The subscriptions of one connection, to channels and to keyspace notifications (docs/design/interfaces.md#channels). It
 * sends their messages as fast as the client reads them, within the node's turns for sending.
 */
import { Budget, OutOfSteps, QuipuError, stringOfBytes } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import {
  allDatabases,
  type ChangeEvent,
  type ChannelQuery,
  type ChannelStart,
  type EventQuery,
  type EventReader,
  type KeyEvents,
  Subscriber,
  type Subscription as ChannelSubscription,
} from "@quipu/shard";
import { channelDatabases, globMatches, literalStart } from "@quipu/state";
import { isNotificationChannel } from "@quipu/state/redis";
import { databaseCount } from "../../common/limits.ts";
import { keyText } from "../../users/authorizing-handler.ts";
import type { User } from "../../users/rights.ts";
import type { RespConnection } from "./connection-interface.ts";
import type { Counted, SubscribedName, SubscriptionKind } from "./subscribers.ts";
import { heldBytesOf } from "./transaction-state.ts";

/** The letter before the words "subscribe", "unsubscribe" and "message". */
export const letters: Readonly<Record<SubscriptionKind, string>> = { channel: "", pattern: "p", sharded: "s" };

/** The memory of a subscription, besides the copies of its name and the positions at which it began. */
const subscriptionBytes = 1_200;
/** The memory of a pattern in the index of channels, for each of its prefixes. */
const indexBytes = 1_200;
/** The steps for opening, adding or ending a subscription to a channel, and for a pattern or a reader besides. */
const subscribingSteps = 30;
const patternSteps = 100;
const readerSteps = 300;
/** The number of subscriptions that end together with their connection. The rest end in later turns. */
const endedAtOnce = 32;
/** The number of events or messages taken at once, before the next reader has its turn. */
const eventsAtOnce = 100;
/** A connection sends until it has written this much, or taken this many steps. Then others go first. */
const sliceBytesMax = 32 * 1024;
const sliceStepsMax = 10_000;
/** A connection whose backlog takes more steps than this waits apart from those with a few messages. */
const shortBacklogStepsMax = 500;
/** The steps for looking at a message, for one write to a socket, and the bytes that a step copies. */
const messageSteps = 10;
const writeSteps = 200;
const bytesPerStep = 100;
/**
 * The steps for matching one pattern against one name. They suffice for any pattern and the longest channel. Only the
 * notification of a longer key can need more, and then its subscriber is disconnected.
 */
const matchStepsMax = 400_000;

interface Subscription extends Counted {
  readonly id: string;
  readonly subscriber: Subscriber<Subscription>;
  readonly heldBytes: number;
  /** The readers of the keys whose notifications it covers. */
  readers: readonly EventReader[];
  channels: readonly ChannelSubscription[];
  prefixes: readonly Uint8Array[];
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
      void this.end();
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
        return stepsOf(opened.get(id));
      });
      const all = [...opened.values()];
      const readers = all.flatMap((each) => each.readers).map((reader) => reader.begun());
      await Promise.all([...readers, this.#events.channels.begun(all.flatMap((each) => each.channels))]);
      const counts: number[] = [];
      await this.#inTurns(ids, (id) => {
        const subscription = opened.get(id);
        if (subscription !== undefined && opened.delete(id)) this.#add(subscription);
        counts.push(this.countFor(kind));
        return stepsOf(subscription);
      });
      return counts;
    } catch (error) {
      await this.#inTurns([...opened.values()], (subscription) => this.#release(subscription));
      this.confirmed();
      throw error;
    } finally {
      this.#heldBytes -= namesBytes;
    }
  }

  /** Lets messages follow the confirmations of a command. */
  confirmed(): void {
    this.#isConfirming = false;
    this.#changed();
    if (this.#hasLeft) void this.end();
    else this.#schedule();
  }

  /**
   * Visits the items in the node's turns for sending: clients that reconnect name all their channels in one command, and
   * many do so at once. `visit` returns its steps.
   */
  #inTurns<Item>(items: readonly Item[], visit: (item: Item) => number): Promise<void> {
    const { turns } = this.#events;
    const owner = this.#connection.client.user?.owner;
    return new Promise((resolve, reject) => {
      let next = 0;
      const visitSlice = (): void => {
        let steps = 0;
        try {
          while (next < items.length && steps < sliceStepsMax) steps += visit(items[next++] as Item);
        } catch (error) {
          return reject(error as Error);
        } finally {
          turns.spend(steps);
        }
        if (next < items.length) turns.resume(visitSlice, owner);
        else resolve();
      };
      if (items.length === 0) resolve();
      else turns.run(visitSlice, 0, owner, items.length * subscribingSteps > shortBacklogStepsMax);
    });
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
    const [{ client }, subscriber] = [this.#connection, this.#subscriber];
    const { user } = client;
    if (user === undefined) throw new QuipuError("NOT_PERMITTED", "the user was removed");
    const { keys, channels } = queriesOf({ name, kind }, user);
    const heldBytes =
      subscriptionBytes +
      4 * name.length +
      (kind === "pattern" ? channels.length * indexBytes : 0) +
      8 * (start?.positions.length ?? 0);
    const subscription: Subscription = {
      id,
      name,
      kind,
      client,
      owner: user.owner,
      subscriber,
      heldBytes,
      readers: none,
      channels: none,
      prefixes: none,
    };
    opened.set(id, subscription);
    this.#hold(heldBytes);
    for (const query of keys) subscription.readers = subscription.readers.concat(this.#events.open({ ...query, user }));
    if (start === undefined) return;
    if (kind === "pattern") subscription.prefixes = channels.map(({ key }) => key);
    for (const query of channels) {
      const added = this.#events.channels.add(subscriber, query, start, subscription);
      subscription.channels = subscription.channels.concat(added);
    }
  }

  #add(subscription: Subscription): void {
    const { server, transaction } = this.#connection;
    for (const reader of subscription.readers) reader.onEvents = () => this.#onEvents(reader);
    if (subscription.readers.length > 0) this.#notified.add(subscription);
    this.#all.set(subscription.id, subscription);
    server.subscribers.add(subscription);
    transaction.subscriptions[subscription.kind] += 1;
  }

  /**
   * Unsubscribes from the names, and resolves to the number for the confirmation of each. Messages wait for
   * {@link Subscriptions.confirmed}.
   */
  async delete(names: readonly Uint8Array[], kind: SubscriptionKind): Promise<readonly number[]> {
    const namesBytes = heldBytesOf(names);
    const counts: number[] = [];
    this.#hold(namesBytes);
    this.#isConfirming = true;
    await this.#inTurns(names, (name) => {
      const subscription = this.#all.get(idOf(name, kind));
      if (subscription !== undefined) this.#delete(subscription);
      counts.push(this.countFor(kind));
      return stepsOf(subscription);
    });
    this.#heldBytes -= namesBytes;
    return counts;
  }

  #delete(subscription: Subscription): void {
    this.#all.delete(subscription.id);
    this.#notified.delete(subscription);
    this.#release(subscription);
    this.#connection.transaction.subscriptions[subscription.kind] -= 1;
  }

  /** Returns the steps that it took. */
  #release(subscription: Subscription): number {
    const { readers, channels, subscriber, heldBytes } = subscription;
    for (const reader of readers) reader.close();
    for (const each of channels) this.#events.channels.remove(subscriber, each);
    this.#connection.server.subscribers.delete(subscription);
    this.#heldBytes -= heldBytes;
    return stepsOf(subscription);
  }

  /** Ends all subscriptions. No message follows. Resolves when the node counts none of them any more. */
  end(): Promise<void> {
    const all = [...this.#all.values()];
    this.#all.clear();
    // Closing a reader may call this method again.
    const notified = [...this.#notified];
    this.#notified.clear();
    for (const subscription of notified) {
      for (const reader of subscription.readers) reader.close();
      subscription.readers = none;
    }
    if (all.length > 0) {
      Object.assign(this.#connection.transaction.subscriptions, { channel: 0, pattern: 0, sharded: 0 });
      this.#changed();
    }
    for (const subscription of all.splice(0, endedAtOnce)) this.#release(subscription);
    const released = this.#inTurns(all, (each) => this.#release(each));
    this.#round = undefined;
    this.#subscriber.close();
    // A client that has left may still have subscriptions on their way, which belong to the closed subscriber.
    if (!this.#hasLeft) this.#subscriber = this.#newSubscriber();
    return released.catch((error: unknown) => this.#connection.abort(error));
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
    void this.end();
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

  /** About the steps for sending all that waits. */
  get #backlogSteps(): number {
    let length = this.#subscriber.backlogLength;
    for (const { readers } of this.#notified) for (const reader of readers) length += reader.backlogLength;
    return length * messageSteps + this.#subscriber.backlogBytes / bytesPerStep;
  }

  readonly #sendInTurn = (): void => {
    const isLong = this.#backlogSteps > shortBacklogStepsMax;
    this.#events.turns.run(isLong ? this.#send : this.#sendFew, 0, this.#connection.client.user?.owner, isLong);
  };

  /** A burst may have come while the connection waited among those with a few messages. */
  readonly #sendFew = (): void => (this.#backlogSteps > shortBacklogStepsMax ? this.#sendInTurn() : this.#send());

  readonly #send = (): void => {
    const connection = this.#connection;
    // A message must not overtake a read that may still return an older value: clients clear caches by messages.
    if (connection.pendingReads > 0) {
      // This turn pays for the slice. While the connection waited for another turn, new reads would begin.
      this.#events.turns.spend(Math.min(this.#backlogSteps, sliceStepsMax));
      return connection.afterReads(this.#send);
    }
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
    let messages: ReturnType<Subscriber<Subscription>["take"]> | undefined;
    for (let seen = -1; seen !== this.#wakes || messages !== undefined;) {
      seen = this.#wakes;
      messages ??= this.#subscriber.take();
      // Messages get at least as much of a round as the look at every reader.
      for (let left = eventsAtOnce + this.#notified.size; left > 0 && messages !== undefined; left--) {
        const { done, value } = messages.next();
        if (done === true) messages = undefined;
        else
          yield value !== undefined && mayRead(value[1].key) ? [value[0], value[1].key, value[1].message] : undefined;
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

/** Returns the steps for opening, adding or ending a subscription, or for a name that needs none. */
function stepsOf(subscription: Subscription | undefined): number {
  if (subscription === undefined) return subscribingSteps;
  const { name, prefixes, readers } = subscription;
  return (
    subscribingSteps +
    (name.length >> 3) +
    prefixes.length * (patternSteps + name.length) +
    readers.length * readerSteps
  );
}

/** An escaped byte, or else a wildcard or a class, as {@link globMatches} reads them. */
const specialToken = /\\(.)|[*?]|\[\^?(?:\\.|[^\]]-.|[^\]])*\]?/gs;
const noByte = "\u0100";

/** Returns the bytes that follow each wildcard of the pattern, or all if it has none. Every match ends with the last. */
function literalsOf(pattern: Uint8Array): readonly string[] {
  const text = stringOfBytes(pattern).replace(specialToken, (_, escaped?: string) => escaped ?? noByte);
  return text.slice(text.indexOf(noByte) + 1).split(noByte);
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
  const literals = isPrefix ? literalsOf(name) : undefined;
  // Only the user's own prefixes are watched, so that the messages of other users cannot fill a queue.
  const channels = scopesOf(user).flatMap((scope) => {
    const key = startsWith(start, scope) ? start : isPrefix && startsWith(scope, start) ? scope : undefined;
    return key === undefined ? [] : [{ database, key, isPrefix, literals, scope, user }];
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

const notificationStart = encodeUtf8("__key");
const keyspaces = Array.from({ length: databaseCount }, (_, database) => encodeUtf8(`__keyspace@${database}__:`));
const keyevents = Array.from({ length: databaseCount }, (_, database) => encodeUtf8(`__keyevent@${database}__:`));
const keyspaceOf = (database: number): Uint8Array => keyspaces[database] as Uint8Array;
const keyeventOf = (database: number): Uint8Array => keyevents[database] as Uint8Array;

/** Returns the keys whose notifications go to the channel `start`, or with `isPrefix` to one that begins so. */
function notifiedKeys(start: Uint8Array, isPrefix: boolean): readonly EventQuery[] {
  if (!startsWith(start, notificationStart) && !startsWith(notificationStart, start)) return none;
  const queries = Array.from({ length: databaseCount }, (_, database) => {
    const [keyspace, keyevent] = [keyspaceOf(database), keyeventOf(database)];
    const query = { database, includesOperations: true, skipsPresentValue: true };
    if (startsWith(start, keyspace)) return [{ ...query, key: start.slice(keyspace.length), isPrefix }];
    const isWider = isPrefix && (startsWith(keyspace, start) || startsWith(keyevent, start));
    return isWider || startsWith(start, keyevent) ? [{ ...query, key: new Uint8Array(0), isPrefix: true }] : [];
  }).flat();
  // A name that leaves the database open leaves the key open too.
  return queries.length < databaseCount ? queries : [{ ...(queries[0] as EventQuery), database: allDatabases }];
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
