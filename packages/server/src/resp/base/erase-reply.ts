/** Handles Q.ERASE on a connection. It may take many commands, so later ones of the connection wait. */
import type { RespWriter } from "@quipu/protocol";
import type { Erase, OnceCommand } from "@quipu/state";
import { formatInteger } from "@quipu/state/redis";
import { eraseCustomer } from "../../common/erase-customer.ts";
import type { RespConnection } from "./connection-interface.ts";
import { handlerOf, replyAfter } from "./deferred-reply.ts";
import { writeOutcome } from "./reply-format.ts";

/** Returns false if the caller must try again once the earlier commands have their replies. */
export function replyWhenErased(
  connection: RespConnection,
  operation: Erase,
  once?: Omit<OnceCommand, "command">,
): boolean {
  if (connection.pendingOrdered + connection.pendingReads > 0) return false;
  const done = eraseCustomer(handlerOf(connection), operation, once);
  replyAfter(
    connection,
    done.then(
      ({ outcome }) =>
        (reply: RespWriter) =>
          writeOutcome(reply, outcome, formatInteger),
    ),
  );
  return true;
}
