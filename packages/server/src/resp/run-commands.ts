/** Runs commands for a client that has no connection to the Redis port, on a private connection within this process. */
import { QuipuError } from "@quipu/core";
import {
  appendCommand,
  type ReplyLimits,
  replyLimits,
  type ReplyValue,
  RespReplyParser,
  RespWriter,
} from "@quipu/protocol";
import type { CommandArguments } from "@quipu/state/redis";
import { InProcessSocket } from "../clients/in-process-socket.ts";
import type { User } from "../users/rights.ts";
import type { RespServer } from "./resp-server.ts";

/** Parsed replies take up to this many times their measured size in memory. */
const memoryFactor = 4;
/** A script's reply nests up to 100 levels, and EXEC's reply wraps it. */
const limits: ReplyLimits = { ...replyLimits, depthMax: 128 };

export interface Conversation {
  readonly server: Pick<RespServer, "accept" | "memory">;
  readonly user: User;
  /** True if only one of the commands is a request to a shard. See `Caller.isSingle`. */
  readonly isSingle?: boolean;
  /** Adds the size of a reply, in bytes, to that of the earlier ones. If it throws, the request ends with that error. */
  readonly measure: (reply: ReplyValue, before: number) => number;
  /** Registers a callback for when the client stops waiting. */
  readonly onLeave: (left: () => void) => void;
}

/**
 * Runs the commands and resolves to their replies, in order. Each command must have exactly one. Rejects with INDOUBT
 * if there are fewer replies; the commands may then have been executed.
 */
export function runCommands(
  { server, user, isSingle, measure, onLeave }: Conversation,
  commands: readonly CommandArguments[],
): Promise<readonly ReplyValue[]> {
  return new Promise((resolve, reject) => {
    const replies: ReplyValue[] = [];
    const parser = new RespReplyParser(limits);
    let size = 0;
    // All replies are in memory before the client gets them.
    const holder = { heldBytes: 0, userName: user?.name, evict: (): void => void socket.destroy() };
    const socket = new InProcessSocket({
      opened: () => undefined,
      received(bytes) {
        parser.feed(bytes);
        const before = size;
        try {
          for (; parser.next() === "reply"; replies.push(parser.value)) size = measure(parser.value, size);
        } catch (error) {
          reject(error as Error);
          return void socket.destroy();
        }
        holder.heldBytes = size * memoryFactor;
        server.memory.grew((size - before) * memoryFactor);
        // The parser cannot continue, so no more replies would come.
        if (parser.errorText !== undefined) return void socket.destroy();
        if (replies.length < commands.length) return;
        resolve(replies);
        socket.destroy();
      },
      closed() {
        server.memory.remove(holder);
        // This has no effect if all replies have arrived.
        const text = "the server closed the request before replying to all commands; they may have been applied";
        reject(new QuipuError("INDOUBT", text));
      },
    });
    server.memory.add(holder);
    onLeave(() => socket.destroy());
    server.accept(socket, user, isSingle);
    const writer = new RespWriter(2);
    for (const words of commands) appendCommand(writer, words);
    socket.client.write(writer.take());
  });
}
