/** Replies with nested lists of texts and numbers, for commands that take several steps. */
import { hasCode, QuipuError } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol";
import type { CommandArguments } from "@quipu/state/redis";
import { inTurn } from "./command-rows.ts";
import type { CommandAction, RespConnection } from "./connection-interface.ts";
import { replyAfter } from "./deferred-reply.ts";

export type Item = string | number | bigint | null | readonly Item[];

function write(reply: RespWriter, item: Item): void {
  if (item === null) reply.null();
  else if (typeof item === "string") reply.bulkText(item);
  else if (typeof item !== "object") reply.integer(item);
  else {
    reply.arrayHeader(item.length);
    for (const each of item) write(reply, each);
  }
}

/** `start` throws a Refusal for a wrong syntax, and otherwise resolves to the reply. */
export const replying = (
  start: (connection: RespConnection, args: CommandArguments, database: number) => Promise<Item>,
): CommandAction =>
  inTurn((connection, args) => {
    const work = start(connection, args, connection.client.database).catch((error: unknown) => {
      // The reply for NOT_FOUND is that of Redis, which speaks of a key.
      throw hasCode(error, "NOT_FOUND") ? new QuipuError("INVALID_ARGUMENT", error.message) : error;
    });
    replyAfter(
      connection,
      work.then((item) => (reply) => write(reply, item)),
    );
  });
