/** Subscriptions to channels and to keyspace notifications, and PUBSUB (docs/design/interfaces.md#channels). */
import { Budget, OutOfSteps, QuipuError, redisErrorText } from "@quipu/core";
import { encodeUtf8, type RespWriter } from "@quipu/protocol";
import {
  type ChangeEvent,
  type ChannelMessage,
  type EventQuery,
  type EventReader,
  isOnChannels,
  type KeyEvents,
} from "@quipu/shard";
import { channelDatabases, globMatches } from "@quipu/state";
import { type CommandArguments, isNotificationChannel, Refusal } from "@quipu/state/redis";
import { databaseCount } from "../../common/limits.ts";
import { keyText, literalStart } from "../../users/authorizing-handler.ts";
import type { User } from "../../users/rights.ts";
import { shortPattern } from "../base/command-arguments.ts";
import { commandRows, container } from "../base/command-rows.ts";
import type { CommandAction, CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";
import { subcommandSyntaxText } from "../base/refusal.ts";
import { writeTree } from "../base/reply-tree.ts";
import type { SubscribedName, SubscriptionKind } from "../base/subscribers.ts";
import { bytesOf } from "../base/transaction-state.ts";

/** The letter before the words "subscribe", "unsubscribe" and "message". */
const letters: Readonly<Record<SubscriptionKind, string>> = { channel: "", pattern: "p", sharded: "s" };

function stateOf(connection: RespConnection): Subscriptions {
  const { events } = connection.server;
  if (events === undefined) throw new Refusal("OVERLOADED this server has no events");
  return subscriptionsOf(connection, events);
}

const subscribeAction = (kind: SubscriptionKind): CommandAction => ({
  type: "flow",
  mustWait: ({ pendingOrdered }) => pendingOrdered > 0,
  run(connection, args) {
    const subscriptions = stateOf(connection);
    if (subscriptions.count + args.length - 1 > subscriptionsMax) {
      throw new Refusal(`OVERLOADED a connection has at most ${subscriptionsMax} subscriptions`);
    }
    const names = args.slice(1).map((name) => name.slice());
    if (kind === "pattern") for (const pattern of names) shortPattern(pattern);
    else if (bytesOf([...subscriptions.names(kind), ...names]) > subscribedBytesMax) {
      throw new Refusal(`OVERLOADED the channels of a connection have at most ${subscribedBytesMax} bytes together`);
    }
    replyAfter(connection, subscribe(connection, names, kind));
  },
});

/** Subscribes to all names or to none. Resolves to the confirmation when nothing later can be missed. */
async function subscribe(
  connection: RespConnection,
  names: readonly Uint8Array[],
  kind: SubscriptionKind,
): Promise<(reply: RespWriter) => void> {
  const subscriptions = stateOf(connection);
  if (!names.every(isNotificationChannel)) await subscriptions.catchUp();
  const opened = subscriptions.open(names, kind);
  const readers = [...opened.values()].flatMap((each) => each.readers);
  try {
    await Promise.all(readers.map((reader) => reader.begun()));
  } catch (error) {
    closeAll(readers);
    throw error;
  }
  return (reply) => {
    for (const name of names) {
      const subscription = opened.get(idOf(name, kind));
      if (subscription !== undefined) subscriptions.add(subscription);
      confirm(reply, `${letters[kind]}subscribe`, name, subscriptions.countFor(kind));
    }
    if (subscriptions.hasLeft) subscriptions.end();
  };
}

function closeAll(readers: readonly EventReader[]): void {
  for (const reader of readers) reader.close();
}

const unsubscribe =
  (kind: SubscriptionKind) =>
  (connection: RespConnection, args: CommandArguments, reply: RespWriter): void => {
    const subscriptions = stateOf(connection);
    const word = `${letters[kind]}unsubscribe`;
    const names = args.length > 1 ? args.slice(1) : subscriptions.names(kind);
    if (names.length === 0) confirm(reply, word, null, subscriptions.countFor(kind));
    for (const name of names) {
      subscriptions.delete(name, kind);
      confirm(reply, word, name, subscriptions.countFor(kind));
    }
  };

function confirm(reply: RespWriter, word: string, name: Uint8Array | null, count: number): void {
  reply.pushHeader(3);
  reply.bulkText(word);
  writeTree(reply, name);
  reply.integer(count);
}

const subscribeRow = {
  group: "pubsub",
  since: "2.0.0",
  flags: ["pubsub", "noscript", "loading", "stale"],
  complexity: "O(N) where N is the number of names",
} as const;

const changingCommands = commandRows(subscribeRow, [
  {
    name: "subscribe",
    syntax: "channel [channel ...]",
    summary: "Get the messages of channels, or one for each change of a key",
    action: subscribeAction("channel"),
  },
  {
    name: "psubscribe",
    syntax: "pattern [pattern ...]",
    summary: "Get the messages of all channels that match a pattern",
    action: subscribeAction("pattern"),
  },
  {
    name: "unsubscribe",
    syntax: "[channel [channel ...]]",
    summary: "Get no more messages from channels, or from all",
    run: unsubscribe("channel"),
  },
  {
    name: "punsubscribe",
    syntax: "[pattern [pattern ...]]",
    summary: "Unsubscribe from patterns",
    run: unsubscribe("pattern"),
  },
  {
    name: "ssubscribe",
    keys: [1, -1, 1],
    keyUse: ["not_key"],
    syntax: "channel [channel ...]",
    since: "7.0.0",
    summary: "Get the messages of shard channels",
    action: subscribeAction("sharded"),
  },
  {
    name: "sunsubscribe",
    keys: [1, -1, 1],
    keyUse: ["not_key"],
    syntax: "[channel [channel ...]]",
    since: "7.0.0",
    summary: "Unsubscribe from shard channels",
    run: unsubscribe("sharded"),
  },
]);

/** The steps for matching the pattern of PUBSUB CHANNELS: at most five milliseconds. */
const listingStepsMax = 50_000;

/** Returns the subscribed names that the user may see. */
function visibleNames({ server, client }: RespConnection, kind: SubscriptionKind): readonly Uint8Array[] {
  return server.subscribers.names(kind).filter((name) => client.user?.mayRead(name) === true);
}

const listChannels =
  (kind: SubscriptionKind) =>
  (connection: RespConnection, args: CommandArguments, reply: RespWriter): void => {
    if (args.length > 3) throw new Refusal(subcommandSyntaxText("pubsub", args[1] as Uint8Array));
    const [pattern, budget] = [args[2], new Budget(listingStepsMax)];
    const matches = (name: Uint8Array): boolean => pattern === undefined || globMatches(pattern, name, budget);
    try {
      writeTree(reply, visibleNames(connection, kind).filter(matches));
    } catch (error) {
      throw error instanceof OutOfSteps ? new Refusal(redisErrorText("TOO_MANY_STEPS")) : error;
    }
  };

const countSubscribers =
  (kind: SubscriptionKind) =>
  ({ server, client }: RespConnection, args: CommandArguments, reply: RespWriter): void => {
    const countOf = (name: Uint8Array): number =>
      client.user?.mayRead(name) === true ? server.subscribers.countOf(kind, name) : 0;
    writeTree(
      reply,
      args.slice(2).flatMap((name) => [name, countOf(name)]),
    );
  };

const pubsubCommands = commandRows({ ...subscribeRow, since: "2.8.0", flags: ["pubsub", "loading", "stale"] }, [
  {
    name: "pubsub|channels",
    syntax: "[pattern]",
    summary: "List the channels that have subscribers on this node",
    run: listChannels("channel"),
  },
  {
    name: "pubsub|numsub",
    syntax: "[channel [channel ...]]",
    summary: "Count the subscribers of channels on this node",
    run: countSubscribers("channel"),
  },
  {
    name: "pubsub|numpat",
    summary: "Count the patterns that have subscribers on this node",
    run: (connection, _, reply) => reply.integer(visibleNames(connection, "pattern").length),
  },
  {
    name: "pubsub|shardchannels",
    syntax: "[pattern]",
    since: "7.0.0",
    summary: "List the shard channels that have subscribers on this node",
    run: listChannels("sharded"),
  },
  {
    name: "pubsub|shardnumsub",
    syntax: "[channel [channel ...]]",
    since: "7.0.0",
    summary: "Count the subscribers of shard channels on this node",
    run: countSubscribers("sharded"),
  },
]);

export const subscribeCommands: readonly CommandEntry[] = [
  ...changingCommands,
  container({ name: "pubsub", group: "pubsub", since: "2.8.0", summary: "Describe the subscriptions" }, pubsubCommands),
];

// The keyspace notifications of Redis: `SUBSCRIBE __keyspace@0__:stock:7` and `PSUBSCRIBE __keyevent@0__:*`. They are
// Quipu's events (docs/design/interfaces.md#events) in Redis' format.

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

/** The maximum number of subscriptions of one connection. */
const subscriptionsMax = 1_000;
/** The maximum size of the names to which one connection subscribes. The longest key fits four times. */
const subscribedBytesMax: number = 264 * 1024;
/** The number of events taken from a reader at once, before the next reader has its turn. */
const eventsAtOnce = 100;
/** A client with more unread bytes than this gets no events for a while. They wait in the queues of its readers. */
const unsentBytesMax = 256 * 1024;
/**
 * The time limit for sending the events of one connection in one turn. Matching a pattern against a long key can be
 * slow.
 */
const sendingMsMax = 5;
const pauseMs = 20;

const keyspaceOf = (database: number): Uint8Array => encodeUtf8(`__keyspace@${database}__:`);
const keyeventOf = (database: number): Uint8Array => encodeUtf8(`__keyevent@${database}__:`);

interface Subscription extends SubscribedName {
  readonly id: string;
  readonly readers: readonly EventReader[];
}

const ofConnections = new WeakMap<RespConnection, Subscriptions>();

function subscriptionsOf(connection: RespConnection, events: KeyEvents): Subscriptions {
  const present = ofConnections.get(connection);
  if (present !== undefined) return present;
  const made = new Subscriptions(connection, events);
  ofConnections.set(connection, made);
  return made;
}

export function endSubscriptions(connection: RespConnection): void {
  ofConnections.get(connection)?.end();
}

class Subscriptions {
  /** True once the client has closed the connection. */
  hasLeft = false;
  readonly #connection: RespConnection;
  readonly #events: KeyEvents;
  readonly #all = new Map<string, Subscription>();
  /** The present round over all readers. It is kept when a turn ends before it. */
  #round: Iterator<void, void> | undefined;
  #isScheduled = false;
  /** The monotonic time at which the last successful {@link Subscriptions.catchUp} began. */
  #caughtUpMs = -Infinity;

  constructor(connection: RespConnection, events: KeyEvents) {
    this.#connection = connection;
    this.#events = events;
    connection.onLeave(() => {
      this.hasLeft = true;
      this.end();
    });
  }

  get count(): number {
    return this.#all.size;
  }

  /** Returns the number that a confirmation has. Redis counts shard channels apart from the rest. */
  countFor(kind: SubscriptionKind): number {
    const { sharded } = this.#connection.transaction.subscriptions;
    return kind === "sharded" ? sharded : this.count - sharded;
  }

  names(kind: SubscriptionKind): readonly Uint8Array[] {
    return [...this.#all.values()].filter((each) => each.kind === kind).map(({ name }) => name);
  }

  /** See {@link KeyEvents.catchUp}. One read serves all commands that had arrived before it began. */
  async catchUp(): Promise<void> {
    const { server, client } = this.#connection;
    if (client.lastActiveAtMs < this.#caughtUpMs) return;
    const beganMs = server.clock.monotonicMs();
    await this.#events.catchUp(server.replica);
    this.#caughtUpMs = beganMs;
  }

  /** Opens the readers of the names that are new, and returns their subscriptions by id. Throws QuipuError. */
  open(names: readonly Uint8Array[], kind: SubscriptionKind): ReadonlyMap<string, Subscription> {
    const opened = new Map<string, Subscription>();
    const { user } = this.#connection.client;
    if (user === undefined) throw new QuipuError("NOT_PERMITTED", "the user was removed");
    try {
      for (const name of names) {
        const id = idOf(name, kind);
        if (this.#all.has(id) || opened.has(id)) continue;
        const readers: EventReader[] = [];
        opened.set(id, { id, name, kind, readers });
        for (const query of queriesOf({ name, kind }, user)) readers.push(this.#events.open({ ...query, user }));
      }
      return opened;
    } catch (error) {
      for (const { readers } of opened.values()) closeAll(readers);
      throw error;
    }
  }

  /** Starts to send the messages of a subscription. */
  add(subscription: Subscription): void {
    if (this.#all.has(subscription.id)) return;
    const { server, client, transaction } = this.#connection;
    for (const reader of subscription.readers) reader.onEvents = () => this.#schedule(queueMicrotask);
    this.#all.set(subscription.id, subscription);
    server.subscribers.add(client, subscription);
    transaction.subscriptions[subscription.kind] += 1;
    this.#changed();
    this.#schedule(queueMicrotask);
  }

  delete(name: Uint8Array, kind: SubscriptionKind): void {
    const subscription = this.#all.get(idOf(name, kind));
    if (subscription === undefined) return;
    const { server, client, transaction } = this.#connection;
    closeAll(subscription.readers);
    this.#all.delete(subscription.id);
    server.subscribers.delete(client, subscription);
    transaction.subscriptions[kind] -= 1;
    this.#changed();
  }

  end(): void {
    this.#round = undefined;
    for (const { name, kind } of this.#all.values()) this.delete(name, kind);
  }

  #changed(): void {
    this.#connection.transaction.isSubscribed = this.#all.size > 0;
    this.#connection.transactionChanged();
  }

  /** Schedules sending for later, because the replica is in the middle of applying a record. */
  #schedule(later: (send: () => void) => void): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    later(() => {
      this.#isScheduled = false;
      this.#send();
    });
  }

  #send(): void {
    const connection = this.#connection;
    const { clock } = connection.server;
    // A closed connection is how a Redis client learns that it may have missed messages.
    if (this.#hasLostMessages) {
      connection.server.statistics.slowReadersDisconnected += 1;
      this.end();
      return connection.destroy();
    }
    if (this.count === 0) return;
    // A message must not overtake a read that may still return an older value: clients clear caches by messages.
    if (connection.pendingReads > 0) return this.#schedule((send) => connection.afterReads(send));
    if (connection.buffers.unsent > unsentBytesMax) {
      return this.#schedule((send) => clock.setTimer(pauseMs, send));
    }
    const untilMs = clock.monotonicMs() + sendingMsMax;
    const round = (this.#round ??= this.#sendAll());
    let isDone = false;
    do isDone = round.next().done === true;
    while (!isDone && clock.monotonicMs() < untilMs && connection.buffers.reply <= unsentBytesMax);
    connection.flush();
    if (isDone) this.#round = undefined;
    else this.#schedule((send) => this.#events.turns.runLater(send));
  }

  get #hasLostMessages(): boolean {
    return [...this.#all.values()].some(({ readers }) =>
      readers.some((each) => each.hasGap && isOnChannels(each.query)),
    );
  }

  /** Sends the events of all readers until none has any. Yields after each event. */
  *#sendAll(): Generator<void, void> {
    for (let hasMore = true; hasMore;) {
      const messages = this.#takeMessages();
      hasMore = messages.length > 0;
      for (const [subscription, { key, message }] of messages) {
        if (this.#connection.client.user?.mayRead(key) === true) this.#write(subscription, key, message);
        yield;
      }
      let hasEnded = false;
      for (const subscription of this.#all.values()) {
        for (const reader of subscription.readers) {
          hasEnded ||= reader.endedBecause !== undefined;
          for (const { event } of isOnChannels(reader.query) ? [] : reader.take(eventsAtOnce)) {
            hasMore = true;
            if (event.type === "change") this.#tell(subscription, event);
            yield;
          }
        }
      }
      // If a reader has ended, close the connection. The client reconnects, perhaps to another node.
      if (hasEnded) return this.#connection.closeWhenAnswered();
    }
  }

  /** Takes the messages of all subscriptions, in the order of the log. As in Redis, patterns get a message last. */
  #takeMessages(): readonly (readonly [Subscription, ChannelMessage])[] {
    const taken: (readonly [Subscription, ChannelMessage])[] = [];
    for (const subscription of this.#all.values()) {
      for (const reader of subscription.readers) {
        if (!isOnChannels(reader.query)) continue;
        for (const message of reader.takeMessages()) taken.push([subscription, message]);
      }
    }
    const rankOf = ({ kind }: Subscription): number => Number(kind === "pattern");
    return taken.sort(
      ([one, left], [other, right]) =>
        left.position - right.position || left.index - right.index || rankOf(one) - rankOf(other),
    );
  }

  #tell(subscription: Subscription, event: ChangeEvent): void {
    const { user } = this.#connection.client;
    if (user?.mayRead(event.key) !== true) return;
    const messages = notificationWords(event)
      .map(encodeUtf8)
      .flatMap((word) => [
        [joined(keyspaceOf(event.database), event.key), word] as const,
        [joined(keyeventOf(event.database), word), event.key] as const,
      ]);
    for (const [channel, message] of messages) this.#write(subscription, channel, message);
  }

  /** Writes a message, if the subscription still exists and covers the channel. */
  #write(subscription: Subscription, channel: Uint8Array, message: Uint8Array): void {
    const { id, kind, name } = subscription;
    if (this.#all.get(id) !== subscription) return;
    if (kind === "pattern" ? !globMatches(name, channel) : Buffer.compare(name, channel) !== 0) return;
    this.#connection.push((reply) => {
      const words = kind === "pattern" ? [name, channel, message] : [channel, message];
      reply.pushHeader(1 + words.length);
      reply.bulkText(`${letters[kind]}message`);
      for (const word of words) reply.bulk(word);
    });
  }
}

function idOf(name: Uint8Array, kind: SubscriptionKind): string {
  return `${kind} ${Buffer.from(name).toString("latin1")}`;
}

function joined(start: Uint8Array, rest: Uint8Array): Uint8Array {
  return Buffer.concat([start, rest]);
}

function startsWith(bytes: Uint8Array, start: Uint8Array): boolean {
  return Buffer.compare(bytes.subarray(0, start.length), start) === 0;
}

/** Returns the keys and channels to watch for a name. Throws NOT_PERMITTED if the user could never get a message. */
function queriesOf({ name, kind }: SubscribedName, user: User): readonly EventQuery[] {
  const isPrefix = kind === "pattern";
  const start = isPrefix ? literalStart(name) : name;
  const ofKeys = kind === "sharded" ? [] : notifiedKeys(start, isPrefix);
  if (ofKeys.length > 0 && isNotificationChannel(start)) return ofKeys;
  const allowed = user.mayRead(start) ? [start] : isPrefix ? ownPrefixes(user, start) : [];
  if (ofKeys.length + allowed.length === 0) {
    throw new QuipuError("NOT_PERMITTED", `user ${user.name} may not subscribe to ${keyText(name)}`);
  }
  const database = kind === "sharded" ? channelDatabases.sharded : channelDatabases.plain;
  return [...ofKeys, ...allowed.map((key) => ({ database, key, isPrefix }))];
}

/**
 * Returns the user's prefixes that begin with `start`, without those inside another. A pattern watches only these, so that
 * the messages of other users cannot fill its queue.
 */
function ownPrefixes({ readable }: User, start: Uint8Array): readonly Uint8Array[] {
  const own = readable.map(encodeUtf8).filter((prefix) => startsWith(prefix, start));
  return own.filter((prefix) => !own.some((other) => other !== prefix && startsWith(prefix, other)));
}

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
