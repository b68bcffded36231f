/**
 * The command inside Q.ONCE and Q.FENCE: a single one, Q.TRANSACTION, or EXEC for the open MULTI.
 *
 *   Q.ONCE payment-17 Q.FENCE job:7 12 DECRBY credit 5
 */
import { type Condition, isOnDatabase, type Operation, type TransactionCommand } from "@quipu/state";
import {
  type CommandArguments,
  formatByContext,
  hasArity,
  hasFlag,
  isWord,
  keyIndexes,
  lockNameAt,
  nameAt,
  Refusal,
  type ReplyFormat,
  tokenAt,
  wrongArity,
} from "@quipu/state/redis";
import type { CommandTable, RespConnection } from "../base/connection-interface.ts";
import { planContextOf, type ReplyContext } from "../base/plan.ts";
import { contextOf, onlyReply } from "../base/planned-reply.ts";
import { unknownCommandText } from "../base/refusal.ts";
import { readTransaction, strictTransactionName } from "./strict-transaction.ts";
import { takeTransaction } from "./transactions.ts";

export interface InnerCommand {
  readonly command: Operation | TransactionCommand;
  readonly format: ReplyFormat;
  readonly context?: ReplyContext | undefined;
}

export const onceName = "q.once";
export const fenceName = "q.fence";
/** The number of words of `Q.FENCE lock token`. */
export const fenceWords = 3;

/**
 * The maximum number of fences on one command: as many locks as a process can sensibly hold for it. The parsing here
 * uses loops, not recursion, because clients choose the nesting.
 */
const fencesMax = 16;

/** The index after all `Q.FENCE lock token` that begin at `from`. */
function afterFences(args: CommandArguments, from: number): number {
  let at = from;
  while (nameAt(args, at) === fenceName) at += fenceWords;
  return at;
}

/** True if the command that begins at `from` is EXEC, perhaps under fences. */
export function isExec(args: CommandArguments, from: number): boolean {
  return nameAt(args, afterFences(args, from)) === "exec";
}

/** The indexes of the keys of the command that begins at `from`, and of the locks that fence it. */
export function keysOfInner(table: CommandTable, args: CommandArguments, from: number): readonly number[] {
  const start = afterFences(args, from);
  const indexes: number[] = [];
  for (let at = from; at < start; at += fenceWords) indexes.push(at + 1);
  // The server refuses Q.ONCE inside another command, so it has no keys there.
  if (nameAt(args, start) !== onceName) {
    const inner = args.slice(start);
    const { entry } = table.find(inner);
    if (entry !== undefined) for (const index of keyIndexes(entry, inner)) indexes.push(index + start);
  }
  return indexes.filter((index) => index < args.length);
}

/**
 * Parses the inner command with its fences. `outer` is the name of the command around it, for messages. Throws a
 * Refusal.
 */
export function readInner(
  table: CommandTable,
  connection: RespConnection,
  words: CommandArguments,
  outer: string,
): InnerCommand {
  const start = afterFences(words, 0);
  if (start === 0) return readUnfenced(table, connection, words, outer);
  const fences = readFences(connection, words, start);
  return fenced(fences, readUnfenced(table, connection, words.slice(start), "Q.FENCE"));
}

function readUnfenced(
  table: CommandTable,
  connection: RespConnection,
  words: CommandArguments,
  outer: string,
): InnerCommand {
  const first = words[0];
  if (first === undefined) throw new Refusal(wrongArity(outer.toLowerCase()));
  const { client, transaction } = connection;
  if (isWord(first, "exec")) {
    if (words.length > 1) throw new Refusal(wrongArity("exec"));
    const { command, context } = takeTransaction(connection, outer);
    return { command, context, format: formatByContext };
  }
  if (isWord(first, strictTransactionName)) {
    const { command, reply } = readTransaction(words, 1, client.database);
    return { command, context: reply, format: formatByContext };
  }
  if (transaction.isOpen) {
    transaction.isBroken = true;
    throw new Refusal(`ERR ${outer} inside MULTI takes only EXEC`);
  }
  const { entry } = table.find(words);
  if (entry === undefined) throw new Refusal(unknownCommandText(words));
  if (!hasArity(entry, words.length)) throw new Refusal(wrongArity(entry.name));
  const isPossible = entry.action.type === "state" && !(outer === "Q.FENCE" && hasFlag(entry, "no_multi"));
  if (entry.action.type !== "state" || !isPossible) throw new Refusal(`ERR ${outer} cannot run '${entry.name}'`);
  const { operation, format, show } = entry.action.plan(words, planContextOf(connection));
  // It would go to every shard, and no shard could check a lock or store the reply for all of them.
  if (isOnDatabase(operation)) throw new Refusal(`ERR ${outer} cannot run '${nameAt(words, 0)}', which is on no key`);
  return { command: operation, format, context: show === undefined ? undefined : contextOf(show) };
}

/** Parses the fences at the start of `words`. `end` is the index after the last one. */
function readFences({ client }: RespConnection, words: CommandArguments, end: number): readonly Condition[] {
  if (end > fencesMax * fenceWords) throw new Refusal(`ERR a command has at most ${fencesMax} fences`);
  const fences: Condition[] = [];
  for (let at = 0; at < end; at += fenceWords) {
    const on = { database: client.database, key: lockNameAt(words, at + 1) };
    fences.push({ type: "locked", ...on, value: tokenAt(words, at + 2) });
  }
  return fences;
}

/** Wraps the command in a transaction that runs only if all tokens hold their locks. */
function fenced(fences: readonly Condition[], { command, format, context }: InnerCommand): InnerCommand {
  if (command.type === "transaction") {
    return { command: { ...command, conditions: [...fences, ...command.conditions] }, format, context };
  }
  const alone = { watches: [], conditions: fences, atomicity: "all", operations: [command] } as const;
  return { command: { type: "transaction", ...alone }, format: formatByContext, context: onlyReply(context ?? format) };
}
