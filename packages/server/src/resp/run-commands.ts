/** Runs commands for a client that has no connection to the Redis port, on a private connection within this process. */
import { QuipuError } from "@quipu/core";
import { type ReplyLimits, replyLimits, type ReplyValue, RespReplyParser, RespWriter } from "@quipu/protocol";
import type { CommandArguments } from "@quipu/state/redis";
import { InProcessSocket } from "../clients/in-process-socket.ts";
import type { User } from "../users/rights.ts";
import type { RespServer } from "./resp-server.ts";

/** The maximum total size of one request's replies. They are all in memory before the client gets them. */
const repliesBytesMax = 16 * 1024 * 1024;
/** A script's reply nests up to 100 levels, and EXEC's reply wraps it. */
const limits: ReplyLimits = { ...replyLimits, depthMax: 128 };

export interface Conversation {
  readonly server: Pick<RespServer, "accept">;
  readonly user: User;
  /** Registers a callback for when the client stops waiting. */
  readonly onLeave: (left: () => void) => void;
}

/**
 * Runs the commands and resolves to their replies, in order. Each command must have exactly one. Rejects with INDOUBT
 * if there are fewer replies, or they are too long; the commands may then have been executed.
 */
export function runCommands(
  { server, user, onLeave }: Conversation,
  commands: readonly CommandArguments[],
): Promise<readonly ReplyValue[]> {
  return new Promise((resolve, reject) => {
    const replies: ReplyValue[] = [];
    const parser = new RespReplyParser(limits);
    let replyBytes = 0;
    const socket = new InProcessSocket({
      opened: () => undefined,
      received(bytes) {
        replyBytes += bytes.length;
        if (replyBytes > repliesBytesMax) return void socket.destroy();
        parser.feed(bytes);
        while (parser.next() === "reply") replies.push(parser.value);
        // The parser cannot continue, so no more replies would come.
        if (parser.errorText !== undefined) return void socket.destroy();
        if (replies.length < commands.length) return;
        resolve(replies);
        socket.destroy();
      },
      // This has no effect if all replies have arrived.
      closed: () => reject(new QuipuError("INDOUBT", lossText(replyBytes))),
    });
    onLeave(() => socket.destroy());
    server.accept(socket, user);
    socket.client.write(written(commands));
  });
}

function lossText(replyBytes: number): string {
  return replyBytes > repliesBytesMax
    ? `the replies have more than ${repliesBytesMax} bytes; ask for less at a time. The commands may have been done`
    : "the server ended the request before all commands had a reply; they may have been done";
}

function written(commands: readonly CommandArguments[]): Uint8Array {
  const writer = new RespWriter(2);
  for (const words of commands) {
    writer.arrayHeader(words.length);
    for (const word of words) writer.bulk(word);
  }
  return writer.take();
}
