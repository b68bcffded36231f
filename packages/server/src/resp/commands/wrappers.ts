/** `Q.ONCE` and `Q.FENCE`, the commands that wrap another command. */
import {
  atomicityAlone,
  type Condition,
  isDecision,
  isOnDatabase,
  type Operation,
  ownedId,
  type TransactionCommand,
} from "@quipu/state";
import {
  type CommandArguments,
  formatByContext,
  hasArity,
  hasFlag,
  integerAt,
  isWord,
  keyAt,
  keyIndexes,
  lockNameAt,
  nameAt,
  Refusal,
  type ReplyFormat,
  syntaxError,
  tokenAt,
  wrongArity,
} from "@quipu/state/redis";
import { timeOfUuid7 } from "../../common/idempotency-key.ts";
import { idempotencyRetentionMs } from "../../common/limits.ts";
import { isWaitingLock } from "../../locks/take-lock.ts";
import { commandRows, ownCommand } from "../base/command-rows.ts";
import type { CommandEntry, CommandTable, RespConnection } from "../base/connection-interface.ts";
import { replyWhenErased } from "../base/erase-reply.ts";
import { replyWhenLocked } from "../base/lock-reply.ts";
import { planContextOf, type ReplyContext } from "../base/plan.ts";
import { contextOf, onlyReply } from "../base/planned-reply.ts";
import { unknownCommandText } from "../base/refusal.ts";
import { readTransaction, strictTransactionName } from "./strict-transaction.ts";
import { isNotPlanned, takeTransaction } from "./transactions.ts";

interface OnceHeader {
  readonly id: Uint8Array;
  readonly bornAtMs: number | null;
  readonly retentionMs: number;
  /** The words of the inner command. */
  readonly inner: CommandArguments;
}

/** Clients count on ten minutes, in which a retry outlasts a failover. */
const retentionMsMin = 600_000;

function readHeader(args: CommandArguments): OnceHeader {
  const id = keyAt(args, 1);
  if (id.length === 0) throw new Refusal("ERR the idempotency key is empty");
  const hasTime = args.length > 2 && isWord(args[2] as Uint8Array, "at");
  if (hasTime && args.length < 5) throw syntaxError();
  const bornAtMs = hasTime ? integerAt(args, 3) : timeOfUuid7(id, 0, id.length);
  if (bornAtMs !== null && bornAtMs < 0) throw new Refusal("ERR the time of an idempotency key must not be negative");
  const start = innerStart(args);
  const retentionMs = start > (hasTime ? 4 : 2) ? integerAt(args, start - 1) : idempotencyRetentionMs;
  if (retentionMs < retentionMsMin || retentionMs > idempotencyRetentionMs)
    throw new Refusal(`ERR FOR must be from ${retentionMsMin} to ${idempotencyRetentionMs} milliseconds`);
  return { id, bornAtMs, retentionMs, inner: args.slice(start) };
}

function once(table: CommandTable, connection: RespConnection, args: CommandArguments): void {
  const { id: given, bornAtMs, retentionMs, inner } = readHeader(args);
  const { command, format, context } = readInner(table, connection, inner, "Q.ONCE");
  // For users with an owner, authorizing-handler.ts adds the owner to the key.
  const id = connection.client.user?.owner === undefined ? ownedId(undefined, given) : given;
  const terms = { type: "once", id, retentionMs, bornAtMs, forgetsRefusals: true } as const;
  if (command.type !== "transaction" && isWaitingLock(command)) replyWhenLocked(connection, command, terms);
  else if (command.type === "erase") replyWhenErased(connection, command, terms);
  else connection.submitCommand({ ...terms, command }, format, context);
}

/** Number of words before the inner command. */
function innerStart(args: CommandArguments): number {
  const after = (at: number, option: string): number =>
    args.length > at + 2 && isWord(args[at] as Uint8Array, option) ? at + 2 : at;
  return after(after(2, "at"), "for");
}

/**
 * True if the inner command is Q.LOCK or Q.ERASE. They may take several steps, which is possible only if no earlier reply
 * is due.
 */
function takesSteps(args: CommandArguments): boolean {
  const name = nameAt(args, innerStart(args));
  return name === "q.lock" || name === "q.erase";
}

/**
 * `Q.ONCE <key> [AT ms] [FOR ms] <command…>`: applies the command once, however often it is sent. `Q.ONCE <key> EXEC` does the
 * same for the open MULTI. If the key is a UUIDv7, it contains the time, as with `AT`.
 */
export function onceCommands(table: CommandTable): readonly CommandEntry[] {
  return commandRows(ownCommand, [
    {
      name: onceName,
      syntax: "idempotency-key [AT unix-time-milliseconds] [FOR milliseconds] command [argument ...]",
      flags: ["write", "denyoom", "movablekeys"],
      movableKeys: (args) => keysOfInner(table, args, innerStart(args)),
      summary: "Run a command at most once per idempotency key",
      complexity: "Depends on the wrapped command",
      action: {
        type: "flow",
        isImmediate: true,
        mustWait: (connection, args) =>
          (isExec(args, innerStart(args)) && isNotPlanned(connection)) ||
          (takesSteps(args) && connection.pendingOrdered > 0),
        run: (connection, args) => once(table, connection, args),
      },
    },
  ]);
}

/**
 * `Q.FENCE lock token command…`: runs the command only if the token holds the lock, checked atomically. `Q.FENCE lock
 * token EXEC` does the same for the open MULTI.
 */
export function fenceCommands(table: CommandTable): readonly CommandEntry[] {
  return commandRows(ownCommand, [
    {
      name: fenceName,
      syntax: "key token command [argument ...]",
      flags: ["write", "denyoom", "movablekeys"],
      movableKeys: (args) => [1, ...keysOfInner(table, args, fenceWords)],
      summary: "Run a command only if a fencing token still holds its lock",
      complexity: "Depends on the wrapped command",
      action: {
        type: "flow",
        isImmediate: true,
        mustWait: (connection, args) => isExec(args, fenceWords) && isNotPlanned(connection),
        run(connection, args) {
          const { command, format, context } = readInner(table, connection, args, "Q.FENCE");
          connection.submitCommand(command, format, context);
        },
      },
    },
  ]);
}

// The command inside Q.ONCE and Q.FENCE: a single one, Q.TRANSACTION, or EXEC for the open MULTI.
//
//   Q.ONCE payment-17 Q.FENCE job:7 12 DECRBY credit 5

export interface InnerCommand {
  readonly command: Operation | TransactionCommand;
  readonly format: ReplyFormat;
  readonly context?: ReplyContext | undefined;
}

const onceName = "q.once";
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
function isExec(args: CommandArguments, from: number): boolean {
  return nameAt(args, afterFences(args, from)) === "exec";
}

/** The indexes of the keys of the command that begins at `from`, and of the locks that fence it. */
function keysOfInner(table: CommandTable, args: CommandArguments, from: number): readonly number[] {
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
function readInner(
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
    throw new Refusal(`ERR ${outer} inside MULTI accepts only EXEC`);
  }
  const { entry } = table.find(words);
  if (entry === undefined) throw new Refusal(unknownCommandText(words));
  if (!hasArity(entry, words.length)) throw new Refusal(wrongArity(entry.name));
  const isPossible = entry.action.type === "state" && !(outer === "Q.FENCE" && hasFlag(entry, "no_multi"));
  if (entry.action.type !== "state" || !isPossible) throw new Refusal(`ERR ${outer} cannot run '${entry.name}'`);
  const { operation, format, show } = entry.action.plan(words, planContextOf(connection));
  // A decision may take several commands.
  if (isDecision(operation))
    throw new Refusal(`ERR ${outer} cannot run '${entry.name}'; send it separately, with an ID to make retries safe`);
  // It would go to every shard, and no shard could check a lock or store the reply for all of them.
  if (isOnDatabase(operation)) throw new Refusal(`ERR ${outer} cannot run '${nameAt(words, 0)}', which takes no keys`);
  return { command: operation, format, context: show === undefined ? undefined : contextOf(show) };
}

/** Parses the fences at the start of `words`. `end` is the index after the last one. */
function readFences({ client }: RespConnection, words: CommandArguments, end: number): readonly Condition[] {
  if (end > fencesMax * fenceWords) throw new Refusal(`ERR a command can have at most ${fencesMax} fences`);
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
  const alone = { watches: [], conditions: fences, atomicity: atomicityAlone(command), operations: [command] } as const;
  return { command: { type: "transaction", ...alone }, format: formatByContext, context: onlyReply(context ?? format) };
}
