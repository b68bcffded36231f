/** The commands that subscribe and unsubscribe, and PUBSUB (docs/design/interfaces.md#channels). */
import { Budget, OutOfSteps, redisErrorText } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol";
import { globMatches } from "@quipu/state";
import { channelBytesMax, type CommandArguments, isNotificationChannel, Refusal } from "@quipu/state/redis";
import { shortPattern } from "../base/command-arguments.ts";
import { commandRows, container, inTurn } from "../base/command-rows.ts";
import type { CommandAction, CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";
import { subcommandSyntaxText } from "../base/refusal.ts";
import { writeTree } from "../base/reply-tree.ts";
import type { SubscriptionKind } from "../base/subscribers.ts";
import { letters, Subscriptions } from "../base/subscriptions.ts";

function subscriptionsOf(connection: RespConnection): Subscriptions {
  if (connection.subscriptions instanceof Subscriptions) return connection.subscriptions;
  const { events } = connection.server;
  if (events === undefined) throw new Refusal("OVERLOADED this server does not provide events");
  return (connection.subscriptions = new Subscriptions(connection, events));
}

const subscribe = (kind: SubscriptionKind): CommandAction =>
  inTurn((connection, args) => {
    const subscriptions = subscriptionsOf(connection);
    const names = args.slice(1).map((name) => name.slice());
    for (const name of names) {
      if (kind === "pattern") shortPattern(name);
      else if (name.length > channelBytesMax && (kind === "sharded" || !isNotificationChannel(name))) {
        throw new Refusal(`ERR the channel is longer than ${channelBytesMax} bytes`);
      }
    }
    const confirmAll = (counts: readonly number[]) => (reply: RespWriter) => {
      for (const [at, name] of names.entries()) confirm(reply, `${letters[kind]}subscribe`, name, counts[at] as number);
      subscriptions.confirmed();
    };
    replyAfter(connection, subscriptions.open(names, kind).then(confirmAll), "push");
  });

const unsubscribe = (kind: SubscriptionKind): CommandAction =>
  inTurn((connection, args) => {
    const subscriptions = subscriptionsOf(connection);
    const word = `${letters[kind]}unsubscribe`;
    const names = args.length > 1 ? args.slice(1) : subscriptions.names(kind);
    const confirmAll = (counts: readonly number[]) => (reply: RespWriter) => {
      if (names.length === 0) confirm(reply, word, null, subscriptions.countFor(kind));
      for (const [at, name] of names.entries()) confirm(reply, word, name, counts[at] as number);
      subscriptions.confirmed();
    };
    replyAfter(connection, subscriptions.delete(names, kind).then(confirmAll), "push");
  });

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
    summary: "Subscribe to channels or key changes",
    action: subscribe("channel"),
  },
  {
    name: "psubscribe",
    syntax: "pattern [pattern ...]",
    summary: "Subscribe to channels that match patterns",
    action: subscribe("pattern"),
  },
  {
    name: "unsubscribe",
    syntax: "[channel [channel ...]]",
    summary: "Unsubscribe from channels",
    action: unsubscribe("channel"),
  },
  {
    name: "punsubscribe",
    syntax: "[pattern [pattern ...]]",
    summary: "Unsubscribe from patterns",
    action: unsubscribe("pattern"),
  },
  {
    name: "ssubscribe",
    keys: [1, -1, 1],
    keyUse: ["not_key"],
    syntax: "channel [channel ...]",
    since: "7.0.0",
    summary: "Subscribe to shard channels",
    action: subscribe("sharded"),
  },
  {
    name: "sunsubscribe",
    keys: [1, -1, 1],
    keyUse: ["not_key"],
    syntax: "[channel [channel ...]]",
    since: "7.0.0",
    summary: "Unsubscribe from shard channels",
    action: unsubscribe("sharded"),
  },
]);

/** The steps of PUBSUB CHANNELS, which are those of a request by default. */
const listingStepsMax = 1_000_000;
/** The bytes of listed names for each step, which limits the reply to 16 MB. */
const listedBytesPerStep = 16;

/** Returns the subscribed names that the user may see. */
function visibleNames({ server, client }: RespConnection, kind: SubscriptionKind): readonly Uint8Array[] {
  return server.subscribers.names(kind).filter((name) => client.user?.mayRead(name) === true);
}

const listChannels =
  (kind: SubscriptionKind) =>
  (connection: RespConnection, args: CommandArguments, reply: RespWriter): void => {
    if (args.length > 3) throw new Refusal(subcommandSyntaxText("pubsub", args[1] as Uint8Array));
    const [pattern, budget] = [args[2], new Budget(listingStepsMax)];
    const isListed = (name: Uint8Array): boolean => {
      if (pattern !== undefined && !globMatches(pattern, name, budget)) return false;
      budget.spend(Math.floor(name.length / listedBytesPerStep));
      return true;
    };
    try {
      writeTree(reply, visibleNames(connection, kind).filter(isListed));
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
    summary: "List active channels on this node",
    run: listChannels("channel"),
  },
  {
    name: "pubsub|numsub",
    syntax: "[channel [channel ...]]",
    summary: "Count channel subscribers on this node",
    run: countSubscribers("channel"),
  },
  {
    name: "pubsub|numpat",
    summary: "Count subscribed patterns on this node",
    run: (connection, _, reply) => reply.integer(visibleNames(connection, "pattern").length),
  },
  {
    name: "pubsub|shardchannels",
    syntax: "[pattern]",
    since: "7.0.0",
    summary: "List active shard channels on this node",
    run: listChannels("sharded"),
  },
  {
    name: "pubsub|shardnumsub",
    syntax: "[channel [channel ...]]",
    since: "7.0.0",
    summary: "Count shard channel subscribers on this node",
    run: countSubscribers("sharded"),
  },
]);

export const subscribeCommands: readonly CommandEntry[] = [
  ...changingCommands,
  container({ name: "pubsub", group: "pubsub", since: "2.8.0", summary: "Inspect subscriptions" }, pubsubCommands),
];
