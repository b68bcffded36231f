/** Replies of commands that take several steps, of which the state machine knows only some. */
import { InternalError, QuipuError } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol";
import type { RequestHandler } from "@quipu/shard";
import { authorizingHandler, namingHandler } from "../../users/authorizing-handler.ts";
import type { RespConnection } from "./connection-interface.ts";
import { failureText } from "./refusal.ts";

/** Returns the handler for the steps of such a command, with the name and the rights of the connection's user. */
export function handlerOf({ server, client: { user } }: RespConnection): RequestHandler {
  return user === undefined ? server.replica : namingHandler(authorizingHandler(server.replica, user), user);
}

/**
 * Replies when `work` is done, with the connection's method `how`. Later commands of the connection wait. Only allowed
 * while nothing is pending.
 */
export function replyAfter(
  connection: RespConnection,
  work: Promise<(reply: RespWriter) => void>,
  how: "replyLocally" | "push" = "replyLocally",
): void {
  const { transaction } = connection;
  transaction.isBlocking = true;
  connection.transactionChanged();
  // Keeps the connection open even if the client sends nothing more.
  connection.pendingOrdered += 1;
  // Work that needs no I/O ends in this turn, and a pipeline of such commands would never let others in.
  connection.waitForTurn();
  const finish = (write: (reply: RespWriter) => void, method = how): void => {
    transaction.isBlocking = false;
    connection.transactionChanged();
    connection.pendingOrdered -= 1;
    connection[method](write);
    connection.flush();
  };
  const fail = (error: unknown): void => {
    if (!(error instanceof QuipuError)) throw error;
    if (error instanceof InternalError) connection.server.logInternalError(error, connection.client);
    const text = failureText(error);
    connection.server.statistics.errorReplied(text);
    finish((reply) => reply.error(text), "replyLocally");
  };
  work.then(finish, fail).catch((error: unknown) => connection.abort(error));
}
