/** Handles Q.LOCK … WAIT on a connection. Later commands of the connection wait, as they do after BLPOP in Redis. */
import type { RespWriter } from "@quipu/protocol";
import { stopping } from "@quipu/shard";
import type { OnceCommand, Operation } from "@quipu/state";
import { isWaitingLock, type LockClient, takeWaitedLock } from "../../locks/take-lock.ts";
import type { RespConnection } from "./connection-interface.ts";
import { handlerOf, replyAfter } from "./deferred-reply.ts";

/**
 * Starts waiting for the lock and returns true if `operation` is a lock with WAIT; the reply follows later. Returns
 * "later" if the caller must try again once the earlier commands have their replies, and false for any other operation.
 */
export function replyWhenLocked(
  connection: RespConnection,
  operation: Operation,
  once?: Omit<OnceCommand, "command">,
): boolean | "later" {
  if (!isWaitingLock(operation)) return false;
  if (connection.pendingOrdered + connection.pendingReads > 0) return "later";
  replyWithLock(connection, (client) => takeWaitedLock(client, operation, once));
  return true;
}

/** Replies when `work` is done: with an integer, or null. Only allowed while nothing is pending. */
export function replyWithLock(
  connection: RespConnection,
  work: (client: LockClient) => Promise<number | undefined>,
): void {
  const { server, client, transaction } = connection;
  const lockClient = {
    handler: handlerOf(connection),
    mayLock: (name: Uint8Array) => client.user?.mayWrite(name) === true,
    aside: () => server.aside ?? (server.isClosing ? stopping() : undefined),
    clock: server.clock,
    onLeave: (left: () => void) => connection.onLeave(left),
  };
  transaction.isListening = true;
  const done = work(lockClient).finally(() => {
    transaction.isListening = false;
  });
  replyAfter(
    connection,
    done.then((result) => (reply: RespWriter) => {
      if (result === undefined) reply.null();
      else reply.integer(result);
    }),
  );
}
