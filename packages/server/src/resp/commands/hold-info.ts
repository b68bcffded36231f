/** `Q.HOLDINFO`: one hold by its id. Its amounts may be on several shards, so it takes several reads. */
import { type CommandArguments, keyAt } from "@quipu/state/redis";
import { findHold, type HoldStatus } from "../../common/find-hold.ts";
import { authorizingHandler } from "../../users/authorizing-handler.ts";
import { everyone } from "../../users/rights.ts";
import { commandRows, inTurn, ownCommand } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";
import { type ReplyTree, writeTree } from "../base/reply-tree.ts";

function holdInfo(connection: RespConnection, args: CommandArguments): void {
  const { user = everyone, database } = connection.client;
  const handler = authorizingHandler(connection.server.replica, user);
  const found = findHold(handler, user, { database, key: Uint8Array.from(keyAt(args, 1)) });
  replyAfter(
    connection,
    found.then((hold) => (reply) => writeTree(reply, hold === null ? null : replyOf(hold))),
  );
}

function replyOf({ state, owner, openedAtMs, expiresAtMs, amounts }: HoldStatus): ReplyTree {
  const times = { "opened-at-ms": openedAtMs, "expires-at-ms": expiresAtMs };
  const held = amounts.flatMap(({ key, delta }) => [key, delta]);
  const booked = amounts.flatMap(({ key, booked: total }) => (total === 0 ? [] : [key, total]));
  return { state, owner, ...times, amounts: held, booked };
}

export const holdInfoCommands: readonly CommandEntry[] = commandRows(ownCommand, [
  {
    name: "q.holdinfo",
    syntax: "key",
    flags: ["readonly", "no_multi"],
    keys: [1, 1, 1],
    summary: "Show a hold's state and amounts",
    complexity: "O(N) where N is the number of counters",
    action: inTurn(holdInfo),
  },
]);
