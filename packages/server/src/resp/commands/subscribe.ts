/** `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE` and `PUNSUBSCRIBE`, for keyspace notifications. */
import { QuipuError } from "@quipu/core";
import { encodeUtf8, type RespWriter } from "@quipu/protocol";
import type { ChangeEvent, EventQuery, EventReader, KeyEvents } from "@quipu/shard";
import { globMatches } from "@quipu/state";
import { type CommandArguments, Refusal } from "@quipu/state/redis";
import { databaseCount } from "../../common/limits.ts";
import { shortPattern } from "../base/command-arguments.ts";
import { commandRows } from "../base/command-rows.ts";
import type { CommandAction, CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";
import { failureText } from "../base/refusal.ts";
import { writeTree } from "../base/reply-tree.ts";
import { bytesOf } from "../base/transaction-state.ts";

function stateOf(connection: RespConnection): Subscriptions {
  const { events } = connection.server;
  if (events === undefined) throw new Refusal("OVERLOADED this server has no events");
  return subscriptionsOf(connection, events);
}

const subscribeAction = (isPattern: boolean): CommandAction => ({
  type: "flow",
  mustWait: ({ pendingOrdered }) => pendingOrdered > 0,
  run: (connection, args) =>
    subscribe(
      connection,
      args.slice(1).map((name) => name.slice()),
      isPattern,
    ),
});

/** Subscribes to all names or to none, and confirms that when no later change can be missed. */
function subscribe(connection: RespConnection, names: readonly Uint8Array[], isPattern: boolean): void {
  const subscriptions = stateOf(connection);
  if (subscriptions.count + names.length > subscriptionsMax) {
    throw new Refusal(`OVERLOADED a connection has at most ${subscriptionsMax} subscriptions`);
  }
  if (isPattern) for (const pattern of names) shortPattern(pattern);
  else if (bytesOf([...subscriptions.names(false), ...names]) > subscribedBytesMax) {
    throw new Refusal(`OVERLOADED the channels of a connection have at most ${subscribedBytesMax} bytes together`);
  }
  const opened = subscriptions.open(names, isPattern);
  const readers = [...opened.values()].flatMap((each) => each.readers);
  const confirmAll = (reply: RespWriter): void => {
    for (const name of names) {
      const subscription = opened.get(idOf(name, isPattern));
      if (subscription !== undefined) subscriptions.add(subscription);
      confirm(reply, isPattern ? "psubscribe" : "subscribe", name, subscriptions.count);
    }
  };
  if (readers.every(({ hasBegun }) => hasBegun)) return connection.replyLocally(confirmAll);
  const stopWaiting = connection.onLeave(() => closeAll(readers));
  const fail = (error: unknown): never => {
    closeAll(readers);
    throw error;
  };
  const begun = Promise.all(readers.map((reader) => reader.begun())).finally(stopWaiting);
  replyAfter(
    connection,
    begun.then(() => confirmAll, fail),
  );
}

function closeAll(readers: readonly EventReader[]): void {
  for (const reader of readers) reader.close();
}

const noChannel =
  "ERR Quipu has only the channels of keyspace notifications, such as __keyspace@0__:stock:7 and __keyevent@0__:expired";

const unsubscribe =
  (isPattern: boolean) =>
  (connection: RespConnection, args: CommandArguments, reply: RespWriter): void => {
    const subscriptions = stateOf(connection);
    const word = isPattern ? "punsubscribe" : "unsubscribe";
    const names = args.length > 1 ? args.slice(1) : subscriptions.names(isPattern);
    if (names.length === 0) confirm(reply, word, null, subscriptions.count);
    for (const name of names) {
      subscriptions.delete(name, isPattern);
      confirm(reply, word, name, subscriptions.count);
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

export const subscribeCommands: readonly CommandEntry[] = commandRows(subscribeRow, [
  {
    name: "subscribe",
    syntax: "channel [channel ...]",
    summary: "Get a message for each change of a key",
    action: subscribeAction(false),
  },
  {
    name: "psubscribe",
    syntax: "pattern [pattern ...]",
    summary: "The same for all channels that match a pattern",
    action: subscribeAction(true),
  },
  {
    name: "unsubscribe",
    syntax: "[channel [channel ...]]",
    summary: "Get no more messages from channels, or from all",
    run: unsubscribe(false),
  },
  {
    name: "punsubscribe",
    syntax: "[pattern [pattern ...]]",
    summary: "Unsubscribe from patterns",
    run: unsubscribe(true),
  },
]);

// The keyspace notifications of Redis: `SUBSCRIBE __keyspace@0__:stock:7` and `PSUBSCRIBE __keyevent@0__:*`. They are
// Quipu's events (docs/design/interfaces.md#events) in Redis' format. Quipu has no other channels.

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

const ofHashes: Readonly<Partial<Record<ChangedBy, string>>> = {
  add: "hincrby",
  addDecimal: "hincrbyfloat",
  delete: "hdel",
  expire: "expire",
  persist: "persist",
  rename: "rename_to",
};

/** Returns the notification names of a change. Usually there is one; `SET … PX` has two. */
function notificationWords(event: ChangeEvent): readonly string[] {
  return event.value !== null && event.changedBy === "setWithEnd" ? ["set", "expire"] : [wordOf(event)];
}

function wordOf({ value, changedBy = "unknown" }: ChangeEvent): string {
  if (value === null) return changedBy === "end" ? "expired" : changedBy === "rename" ? "rename_from" : "del";
  return value === "hash" ? (ofHashes[changedBy] ?? "hset") : (ofValues[changedBy] ?? "set");
}

/** The maximum number of subscriptions of one connection. */
const subscriptionsMax = 1_000;
/** The maximum size of the names to which one connection subscribes. The longest key fits four times. */
const subscribedBytesMax: number = 264 * 1024;
/** The number of events taken from a reader at once, before the next reader has its turn. */
const eventsAtOnce = 100;
/** A client with more unread bytes than this gets no events for a while, and afterwards only the latest changes. */
const unsentBytesMax = 256 * 1024;
/**
 * The time limit for sending the events of one connection in one turn. Matching a pattern against a long key can be
 * slow.
 */
const sendingMsMax = 5;
const pauseMs = 20;

const keyspaceOf = (database: number): Uint8Array => encodeUtf8(`__keyspace@${database}__:`);
const keyeventOf = (database: number): Uint8Array => encodeUtf8(`__keyevent@${database}__:`);

interface Subscription {
  readonly id: string;
  readonly name: Uint8Array;
  readonly isPattern: boolean;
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
  readonly #connection: RespConnection;
  readonly #events: KeyEvents;
  readonly #all = new Map<string, Subscription>();
  /** The present round over all readers. It is kept when a turn ends before it. */
  #round: Iterator<void, void> | undefined;
  #isScheduled = false;

  constructor(connection: RespConnection, events: KeyEvents) {
    this.#connection = connection;
    this.#events = events;
    connection.onLeave(() => this.end());
  }

  get count(): number {
    return this.#all.size;
  }

  names(isPattern: boolean): readonly Uint8Array[] {
    return [...this.#all.values()].filter((each) => each.isPattern === isPattern).map(({ name }) => name);
  }

  /** Opens the readers of the names that are new, and returns their subscriptions by id. Throws a Refusal. */
  open(names: readonly Uint8Array[], isPattern: boolean): ReadonlyMap<string, Subscription> {
    const opened = new Map<string, Subscription>();
    const { user } = this.#connection.client;
    try {
      for (const name of names) {
        const id = idOf(name, isPattern);
        if (this.#all.has(id) || opened.has(id)) continue;
        const readers: EventReader[] = [];
        opened.set(id, { id, name, isPattern, readers });
        for (const query of queriesOf(name, isPattern)) readers.push(this.#events.open({ ...query, user }));
        if (readers.length === 0) throw new Refusal(noChannel);
      }
      return opened;
    } catch (error) {
      for (const { readers } of opened.values()) closeAll(readers);
      throw error instanceof QuipuError ? new Refusal(failureText(error)) : error;
    }
  }

  /** Starts to send the messages of a subscription. */
  add(subscription: Subscription): void {
    for (const reader of subscription.readers) reader.onEvents = () => this.#schedule(queueMicrotask);
    this.#all.set(subscription.id, subscription);
    this.#changed();
    this.#schedule(queueMicrotask);
  }

  delete(name: Uint8Array, isPattern: boolean): void {
    const id = idOf(name, isPattern);
    closeAll(this.#all.get(id)?.readers ?? []);
    this.#all.delete(id);
    this.#changed();
  }

  end(): void {
    for (const { readers } of this.#all.values()) closeAll(readers);
    this.#all.clear();
    this.#changed();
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
    // A message must not appear among the replies to pending reads.
    if (connection.pendingReads > 0 || connection.buffers.unsent > unsentBytesMax) {
      return this.#schedule((send) => clock.setTimer(pauseMs, send));
    }
    const untilMs = clock.monotonicMs() + sendingMsMax;
    this.#round ??= this.#sendAll();
    let isDone = false;
    do isDone = this.#round.next().done === true;
    while (!isDone && clock.monotonicMs() < untilMs);
    connection.flush();
    if (isDone) this.#round = undefined;
    else this.#schedule((send) => this.#events.turns.runLater(send));
  }

  /** Sends the events of all readers until none has any. Yields after each event. */
  *#sendAll(): Generator<void, void> {
    for (let hasMore = true; hasMore;) {
      hasMore = false;
      let hasEnded = false;
      for (const subscription of this.#all.values()) {
        for (const reader of subscription.readers) {
          hasEnded ||= reader.endedBecause !== undefined;
          for (const { event } of reader.take(eventsAtOnce)) {
            hasMore = true;
            if (event.type === "change" && this.#all.get(subscription.id) === subscription)
              this.#tell(subscription, event);
            yield;
          }
        }
      }
      // If a reader has ended, close the connection. The client reconnects, perhaps to another node.
      if (hasEnded) return this.#connection.closeWhenAnswered();
    }
  }

  #tell({ name, isPattern }: Subscription, event: ChangeEvent): void {
    const { user } = this.#connection.client;
    if (user?.mayRead(event.key) !== true) return;
    const messages = notificationWords(event)
      .map(encodeUtf8)
      .flatMap((word) => [
        [joined(keyspaceOf(event.database), event.key), word] as const,
        [joined(keyeventOf(event.database), word), event.key] as const,
      ]);
    for (const [channel, message] of messages) {
      if (isPattern ? !globMatches(name, channel) : Buffer.compare(name, channel) !== 0) continue;
      this.#connection.replyLocally((reply) => {
        const words = isPattern ? [encodeUtf8("pmessage"), name, channel] : [encodeUtf8("message"), channel];
        reply.pushHeader(words.length + 1);
        for (const each of [...words, message]) reply.bulk(each);
      });
    }
  }
}

function idOf(name: Uint8Array, isPattern: boolean): string {
  return `${isPattern ? "p" : "c"}${Buffer.from(name).toString("latin1")}`;
}

function joined(start: Uint8Array, rest: Uint8Array): Uint8Array {
  return Buffer.concat([start, rest]);
}

function startsWith(bytes: Uint8Array, start: Uint8Array): boolean {
  return Buffer.compare(bytes.subarray(0, start.length), start) === 0;
}

/** Returns the keys to watch for a channel or a pattern. Empty if there is no such channel. */
function queriesOf(name: Uint8Array, isPattern: boolean): readonly EventQuery[] {
  const all = (database: number): EventQuery => ({
    database,
    key: new Uint8Array(0),
    isPrefix: true,
    includesOperations: true,
    skipsPresentValue: true,
  });
  for (let database = 0; database < databaseCount; database++) {
    const keyspace = keyspaceOf(database);
    if (startsWith(name, keyspace)) {
      const key = name.slice(keyspace.length);
      return [{ ...all(database), key: isPattern ? literalStart(key) : key, isPrefix: isPattern }];
    }
    if (startsWith(name, keyeventOf(database))) return [all(database)];
  }
  return isPattern ? Array.from({ length: databaseCount }, (_, database) => all(database)) : [];
}

/** Returns the literal prefix of a pattern, with which all matching keys begin. */
function literalStart(pattern: Uint8Array): Uint8Array {
  const end = pattern.findIndex((byte) => "*?[\\".includes(String.fromCharCode(byte)));
  return end < 0 ? pattern : pattern.slice(0, end);
}
