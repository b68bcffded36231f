/** PUBLISH and SPUBLISH (https://redis.io/docs/latest/develop/pubsub/). */
import { stringOfBytes } from "@quipu/core";
import { Refusal } from "./arguments.ts";
import { channelBytesMax, messageBytesMax } from "./limits.ts";
import { formatByContext } from "./reply-format.ts";
import { type OperationCommand, type OperationRow, operationRows } from "./rows.ts";

/** True if every channel that begins with these bytes is reserved for keyspace notifications. */
export function isNotificationChannel(name: Uint8Array): boolean {
  const start = stringOfBytes(name.subarray(0, "__keyspace@".length));
  return start === "__keyspace@" || start === "__keyevent@";
}

const planPublish =
  (isSharded: boolean): OperationRow["plan"] =>
  (args, { database, subscribers }) => {
    const [key, message] = [args[1] as Uint8Array, args[2] as Uint8Array];
    if (key.length > channelBytesMax) throw new Refusal(`ERR the channel is longer than ${channelBytesMax} bytes`);
    if (message.length > messageBytesMax) throw new Refusal(`ERR the message is longer than ${messageBytesMax} bytes`);
    if (isNotificationChannel(key)) throw new Refusal("ERR only the server can publish keyspace notifications");
    // Counted now, because a subscriber may get the message, and leave, before the reply is written.
    const receivers = subscribers?.receiversOf(key, isSharded) ?? 0;
    return {
      operation: { type: "publish", database, key, isSharded, message },
      format: formatByContext,
      show: (reply) => reply.integer(receivers),
    };
  };

const publishRow = {
  syntax: "channel message",
  flags: ["pubsub", "fast"],
  complexity: "O(N) where N is the number of receivers",
} as const;

export const channelCommands: readonly OperationCommand[] = operationRows("pubsub", [
  {
    ...publishRow,
    name: "publish",
    since: "2.0.0",
    summary: "Publish to a channel on all nodes",
    plan: planPublish(false),
  },
  {
    ...publishRow,
    name: "spublish",
    // Redis Cluster clients choose the node by it.
    keys: [1, 1, 1],
    keyUse: ["not_key"],
    since: "7.0.0",
    summary: "Publish to a shard channel on all nodes",
    plan: planPublish(true),
  },
]);
