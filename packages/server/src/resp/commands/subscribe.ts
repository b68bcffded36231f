/** `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE` and `PUNSUBSCRIBE`, for the notifications in subscriptions.ts. */
import { QuipuError } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol";
import { type CommandArguments, Refusal } from "@quipu/state/redis";
import { shortPattern } from "../base/command-arguments.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { failureText } from "../base/refusal.ts";
import { subscribedBytesMax, type Subscriptions, subscriptionsMax, subscriptionsOf } from "../base/subscriptions.ts";
import { bytesOf } from "../base/transaction-state.ts";

function stateOf(connection: RespConnection): Subscriptions {
  const { events } = connection.server;
  if (events === undefined) throw new Refusal("OVERLOADED this server has no events");
  return subscriptionsOf(connection, events);
}

const subscribe =
  (isPattern: boolean) =>
  (connection: RespConnection, args: CommandArguments, reply: RespWriter): void => {
    const subscriptions = stateOf(connection);
    if (subscriptions.count + args.length - 1 > subscriptionsMax) {
      throw new Refusal(`OVERLOADED a connection has at most ${subscriptionsMax} subscriptions`);
    }
    if (isPattern) for (const pattern of args.slice(1)) shortPattern(pattern);
    else if (bytesOf([...subscriptions.names(false), ...args.slice(1)]) > subscribedBytesMax) {
      throw new Refusal(`OVERLOADED the channels of a connection have at most ${subscribedBytesMax} bytes together`);
    }
    for (const name of args.slice(1)) {
      try {
        if (!subscriptions.add(name, isPattern)) throw new Refusal(noChannel);
      } catch (error) {
        throw error instanceof QuipuError ? new Refusal(failureText(error)) : error;
      }
      confirm(reply, isPattern ? "psubscribe" : "subscribe", name, subscriptions.count);
    }
  };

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
  if (name === null) reply.null();
  else reply.bulk(name);
  reply.integer(count);
}

function row(
  name: string,
  syntax: string,
  arity: number,
  summary: string,
  run: (connection: RespConnection, args: CommandArguments, reply: RespWriter) => void,
): CommandEntry {
  return {
    name,
    syntax,
    arity,
    flags: ["pubsub", "noscript", "loading", "stale"],
    group: "pubsub",
    since: "2.0.0",
    summary,
    complexity: "O(N) where N is the number of names",
    action: { type: "local", run },
  };
}

export const subscribeCommands: readonly CommandEntry[] = [
  row("subscribe", "channel [channel ...]", -2, "Get a message for each change of a key", subscribe(false)),
  row("psubscribe", "pattern [pattern ...]", -2, "The same for all channels that match a pattern", subscribe(true)),
  row(
    "unsubscribe",
    "[channel [channel ...]]",
    -1,
    "Get no more messages from channels, or from all",
    unsubscribe(false),
  ),
  row("punsubscribe", "[pattern [pattern ...]]", -1, "Unsubscribe from patterns", unsubscribe(true)),
];
