/** Replays a recorded conversation with a RESP port. */
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { redisReplies } from "./redis-replies.ts";

export type Conversation = keyof typeof redisReplies;

/** The id in HELLO's reply is that of the connection. */
const withoutId = (reply: string): string => reply.replace(/(id\r\n:)\d+/, "$1N");

/** Commands without a reply, and those that end the connection. */
const isLast = (command: string): boolean => command === "QUIT" || command === "CLIENT REPLY OFF";

/** Returns the conversation: each command with its reply. */
export async function converse(client: RawClient, conversation: Conversation): Promise<readonly (readonly string[])[]> {
  await client.ask("FLUSHALL");
  const said: (readonly string[])[] = [];
  let isMulti = false;
  for (const [command, expected] of redisReplies[conversation]) {
    if (command === "MULTI") isMulti = true;
    if (command === "EXEC" || command === "DISCARD" || command === "RESET") isMulti = false;
    // A marker command would be queued inside MULTI, and after the last command the server no longer answers.
    if (isMulti || isLast(command)) {
      client.lines(command);
      said.push([command, withoutId(await client.take(expected))]);
    } else {
      said.push([command, withoutId(await client.ask(command))]);
    }
  }
  return said;
}
