/**
 * `Q.TRANSACTION [PROTOCOL 2PC|3PC] [IF key …] … operation …`: all or nothing, in one request. With MULTI, a condition
 * needs WATCH and retries, and an operation that fails does not stop the others.
 */
import type { CommitProtocol, Condition, SessionCommand, TransactionCommand } from "@quipu/state";
import {
  type CommandArguments,
  formatByContext,
  int64At,
  isWord,
  keyAt,
  Refusal,
  syntaxError,
} from "@quipu/state/redis";
import { transactionOperationsMax } from "../../common/limits.ts";
import { requestIdOfBatch } from "../../common/session-id.ts";
import { commandRows, ownCommand } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import type { ReplyContext } from "../base/plan.ts";
import { transactionReply } from "../base/planned-reply.ts";
import { keysOfOperations, type NamedWords, OperationList, splitOperations } from "./operation-words.ts";

// Parses a transaction as Q.TRANSACTION and the SDK write it: first the conditions, then the operations
// (`operation-words.ts`).
//
//   [PROTOCOL 2PC | 3PC]  [IF key EXISTS | ABSENT | EQUALS n | ATLEAST n | ATMOST n | LOCKED token] …  operation …

export interface WordedTransaction {
  readonly command: TransactionCommand;
  readonly reply: ReplyContext;
}

/** Parses the transaction that begins at index `from`. Throws a Refusal that says which word is wrong. */
export function readTransaction(args: CommandArguments, from: number, database: number): WordedTransaction {
  const protocol = readProtocol(args, from);
  const { conditions, end } = readConditions(args, protocol === undefined ? from : from + 2, database);
  const list = new OperationList(database, "transaction");
  for (let at = end; at < args.length;) at = list.read(args, at);
  const { operations, replies } = list;
  if (operations.length + conditions.length === 0) throw syntaxError();
  if (operations.length + conditions.length > transactionOperationsMax) {
    throw new Refusal(`ERR a transaction can have at most ${transactionOperationsMax} conditions and operations`);
  }
  const command = { type: "transaction", watches: [], conditions, atomicity: "all", operations } as const;
  return {
    command: protocol === undefined ? command : { ...command, protocol },
    reply: transactionReply(replies),
  };
}

/** The indexes of the keys of the transaction. */
export function keysOfTransaction(args: CommandArguments, from: number): readonly number[] {
  const { keys, end } = readConditions(args, readProtocol(args, from) === undefined ? from : from + 2, 0);
  return [...keys, ...keysOfOperations(args, end)];
}

/** The operations of the transaction, without its conditions. */
export function operationsOfTransaction(args: CommandArguments, from: number): readonly NamedWords[] {
  const { end } = readConditions(args, readProtocol(args, from) === undefined ? from : from + 2, 0);
  return splitOperations(args, end);
}

/** Parses `PROTOCOL 2PC|3PC`. Returns undefined if it is absent; the node's setting then applies. */
function readProtocol(args: CommandArguments, at: number): CommitProtocol | undefined {
  if (at >= args.length || !isWord(args[at] as Uint8Array, "protocol")) return undefined;
  const name = args[at + 1];
  if (name !== undefined && isWord(name, "2pc")) return "two";
  if (name !== undefined && isWord(name, "3pc")) return "three";
  throw new Refusal("ERR the commit protocol must be 2PC or 3PC");
}

interface Conditions {
  readonly conditions: readonly Condition[];
  /** The indexes of the conditions' keys. */
  readonly keys: readonly number[];
  /** Index after the last condition. */
  readonly end: number;
}

function readConditions(args: CommandArguments, from: number, database: number): Conditions {
  const conditions: Condition[] = [];
  const keys: number[] = [];
  let at = from;
  while (at < args.length && isWord(args[at] as Uint8Array, "if")) {
    const condition = readCondition(args, at, database);
    conditions.push(condition);
    keys.push(at + 1);
    at += condition.type === "exists" ? 3 : 4;
  }
  return { conditions, keys, end: at };
}

function readCondition(args: CommandArguments, at: number, database: number): Condition {
  if (at + 2 >= args.length) throw syntaxError();
  const on = { database, key: keyAt(args, at + 1) };
  const relation = args[at + 2] as Uint8Array;
  if (isWord(relation, "exists")) return { type: "exists", expected: true, ...on };
  if (isWord(relation, "absent")) return { type: "exists", expected: false, ...on };
  const types = { equals: "equals", atleast: "atLeast", atmost: "atMost", locked: "locked" } as const;
  for (const [word, type] of Object.entries(types)) {
    if (!isWord(relation, word)) continue;
    if (at + 3 >= args.length) throw syntaxError();
    return { type, value: int64At(args, at + 3), ...on };
  }
  throw new Refusal("ERR a condition must be EXISTS, ABSENT, EQUALS, ATLEAST, ATMOST or LOCKED");
}

export const strictTransactionName = "q.transaction";

export const strictTransactionCommands: readonly CommandEntry[] = commandRows(ownCommand, [
  {
    name: strictTransactionName,
    syntax:
      "[PROTOCOL (2PC | 3PC)] " +
      "[IF key (EXISTS | ABSENT | EQUALS integer | ATLEAST integer | ATMOST integer | LOCKED token) ...] " +
      "operation argument [argument ...]",
    flags: ["write", "denyoom", "no_multi", "movablekeys"],
    movableKeys: (args) => keysOfTransaction(args, 1),
    summary: "Run all operations, or none if a condition or operation fails",
    complexity: "O(N) where N is the number of conditions and operations",
    action: {
      type: "flow",
      run(connection, args) {
        const { command, reply } = readTransaction(args, 1, connection.client.database);
        connection.submitCommand(command, formatByContext, reply);
      },
    },
  },
]);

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
  const id = requestIdOfBatch(session, number);
  const retentionMs = Math.max(1, Math.floor(expiresAtMs - nowMs));
  return { type: "once", id, retentionMs, bornAtMs: Math.max(0, expiresAtMs - retentionMs), command };
}
