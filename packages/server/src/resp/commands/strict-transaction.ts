/**
 * `Q.TRANSACTION [PROTOCOL 2PC|3PC] [IF key …] … operation …`: all or nothing, in one request. With MULTI, a condition
 * needs WATCH and retries, and an operation that fails does not stop the others.
 */
import type { SessionCommand, TransactionCommand } from "@quipu/state";
import { formatByContext } from "@quipu/state/redis";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { keysOfTransaction, readTransaction } from "./transaction-words.ts";

export const strictTransactionName = "q.transaction";

export const strictTransactionCommands: readonly CommandEntry[] = [
  {
    name: strictTransactionName,
    syntax:
      "[PROTOCOL (2PC | 3PC)] " +
      "[IF key (EXISTS | ABSENT | EQUALS integer | ATLEAST integer | ATMOST integer | LOCKED token) ...] " +
      "operation argument [argument ...]",
    arity: -3,
    flags: ["write", "denyoom", "no_multi", "movablekeys"],
    movableKeys: (args) => keysOfTransaction(args, 1),
    group: "quipu",
    since: "0.1.0",
    summary:
      "Execute all operations, or none if a condition is not met or one fails; PROTOCOL chooses how it commits over several shards",
    complexity: "O(N) where N is the number of conditions and operations",
    action: {
      type: "flow",
      run(connection, args) {
        const { command, reply } = readTransaction(args, 1, connection.client.database);
        connection.submitCommand(command, formatByContext, reply);
      },
    },
  },
];

/** Size of a batch's number, which follows the session in an idempotency key. */
const numberBytes = 8;

/**
 * Wraps a transaction of an SDK session in an idempotency key. It cannot use an entry in the session, because each
 * shard has its own sessions. The key is stored until the session expires in log time; after that, the transaction is
 * refused.
 */
export function underSession(
  { session, expiresAtMs, number }: Pick<SessionCommand, "session" | "expiresAtMs" | "number">,
  command: TransactionCommand,
  nowMs: number,
): Parameters<RespConnection["submitCommand"]>[0] {
  const id = new Uint8Array(session.length + numberBytes);
  id.set(session);
  new DataView(id.buffer).setFloat64(session.length, number);
  const retentionMs = Math.max(1, Math.floor(expiresAtMs - nowMs));
  return { type: "once", id, retentionMs, bornAtMs: Math.max(0, expiresAtMs - retentionMs), command };
}
