/** `Q.AWAIT lock token`: waits for a lock after the SDK has joined its wait queue with `Q.LOCK … WAIT` in a batch. */
import { lockNameAt, tokenAt } from "@quipu/state/redis";
import { awaitTurn } from "../../locks/take-lock.ts";
import { commandRows, inTurn, ownCommand } from "../base/command-rows.ts";
import type { CommandEntry } from "../base/connection-interface.ts";
import { replyWithLock } from "../base/lock-reply.ts";

export const awaitCommands: readonly CommandEntry[] = commandRows(ownCommand, [
  {
    name: "q.await",
    syntax: "key token",
    keys: [1, 1, 1],
    flags: ["write", "blocking", "no_multi"],
    summary: "Wait for a queued lock request to be granted",
    action: inTurn((connection, args) => {
      const contender = { database: connection.client.database, key: lockNameAt(args, 1), token: tokenAt(args, 2) };
      replyWithLock(connection, async (client) => ((await awaitTurn(client, contender)) ? 1 : undefined));
    }),
  },
]);
