/**
 * `Q.BATCH <session> <number> <lowest-open> <operation> …`: one numbered batch of an SDK session, applied once (RIFL).
 * Answers [position "lsn-index", replayed 0|1, [reply per operation]]. `operation-words.ts` says how operations are
 * written.
 *
 * A batch may instead be one transaction: `TXN` and its words (`strict-transaction.ts`). Its single reply is an array,
 * or the error that prevented the transaction.
 */
import { type ErrorCode, type Int64, int64Parse, redisErrorText } from "@quipu/core";
import { encodeUtf8, type RespWriter } from "@quipu/protocol";
import { keySlot } from "@quipu/routing";
import { presentMsOf } from "@quipu/shard";
import {
  clientKeyOf,
  eachKey,
  type KeyName,
  type Operation,
  type OutcomeValue,
  type SessionCommand,
} from "@quipu/state";
import {
  type CommandArguments,
  formatByContext,
  formatInteger,
  isWord,
  keyBytesMax,
  notAnIntegerText,
  Refusal,
  wrongArity,
} from "@quipu/state/redis";
import { batchOperationsMax, clocksDifferMsMax, sessionLifetimeMsMax } from "../../common/limits.ts";
import { changesRule, refusalOfOperation } from "../../users/authorizing-handler.ts";
import type { User } from "../../users/rights.ts";
import { viewOf } from "../base/command-arguments.ts";
import { commandRows, ownCommand } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import type { ReplyContext } from "../base/plan.ts";
import { type PlannedReply, writeReplies } from "../base/planned-reply.ts";
import { failureText } from "../base/refusal.ts";
import { writeOutcome } from "../base/reply-format.ts";
import { expiryOfSessionId, issueOfSessionId } from "../../common/session-id.ts";
import { countAt, keysOfOperations, OperationList } from "./operation-words.ts";
import { keysOfTransaction, readTransaction, underSession } from "./strict-transaction.ts";

/** Number of words before the operations, with the command's name. */
const headerWords = 4;

/** The words of a command, as offsets in the parser's buffer, so that no view has to be created for each word. */
export interface Words {
  readonly argumentCount: number;
  readonly bytes: Uint8Array;
  argumentStart(index: number): number;
  argumentEnd(index: number): number;
}

function decode(words: Words, database: number): OperationList {
  const list = new OperationList(database, "batch");
  /** Created for the first operation other than ADD. */
  let args: CommandArguments | undefined;
  for (let at = headerWords; at < words.argumentCount;) {
    if (list.operations.length === batchOperationsMax) {
      throw new Refusal(`ERR a batch can contain at most ${batchOperationsMax} operations`);
    }
    if (isShortAdd(words, at)) {
      list.push({ type: "add", database, key: wordAt(words, at + 1), delta: numberAt(words, at + 2) }, formatInteger);
      at += 3;
    } else {
      at = readOrRefuse(list, (args ??= viewsOf(words)), at, database);
    }
  }
  if (list.operations.length === 0) throw new Refusal("ERR the batch is empty");
  return list;
}

/**
 * Reads one operation and returns the index at which the next begins. A batch has the calls of many parts of an
 * application, so an invalid command fails alone if its word count says where it ends: a read of its key replaces it.
 */
function readOrRefuse(list: OperationList, args: CommandArguments, at: number, database: number): number {
  try {
    const end = list.read(args, at);
    refuseSeveralSlots(list);
    return end;
  } catch (error) {
    const count = Number(countAt(args, at) ?? 0);
    const key = args[at + 2]?.subarray(0, keyBytesMax);
    const isDelimited = count >= 2 && at + count < args.length && key !== undefined;
    if (!(error instanceof Refusal) || !isDelimited) throw error;
    list.push({ type: "typeOf", database, key }, refusedWith(error.text));
    return at + 1 + count;
  }
}

function refusedWith(text: string): ReplyContext {
  return { write: (reply) => reply.error(text) };
}

const severalSlots = refusedWith(
  "CROSSSLOT in a batch, a command's keys must share a {hash tag}; use a transaction or an idempotency key",
);

/**
 * Refuses the last operation if its keys are in several slots, even on one shard: after a split, no shard could handle
 * a retry of it. A read replaces it, so that the other operations of the batch still run.
 */
function refuseSeveralSlots({ operations, replies }: OperationList): void {
  const last = operations.length - 1;
  let first: KeyName | undefined;
  let slot: number | undefined;
  eachKey(operations[last] as Operation, (database, key) => {
    if (first === undefined) first = { database, key };
    else if (keySlot(key) !== (slot ??= keySlot(first.key))) {
      operations[last] = { type: "typeOf", ...first };
      replies[last] = severalSlots;
    }
  });
}

/**
 * Refuses the operations that the user may not run; each fails alone. The read that replaces one is on a key that the
 * user may read, if possible that of another operation, so that the batch needs no further shard. The authorizing
 * handler still checks the whole batch.
 */
function refuseForbidden({ operations, replies }: OperationList, user: User, database: number): void {
  if (user.isAdmin || (user.reachesAllKeys && !operations.some(changesRule))) return;
  const refusals = operations.map((operation) => refusalOfOperation(user, operation));
  if (refusals.every((refusal) => refusal === undefined)) return;
  let key = encodeUtf8(user.readable[0] ?? "");
  const allowed = operations[refusals.indexOf(undefined)];
  if (allowed !== undefined) eachKey(allowed, (inDatabase, name) => (key = clientKeyOf(inDatabase, name)));
  for (const [index, refusal] of refusals.entries()) {
    if (refusal === undefined) continue;
    operations[index] = { type: "typeOf", database, key };
    replies[index] = refusedWith(failureText(refusal));
  }
}

/**
 * True for `ADD key delta`, the most frequent operation of the SDK, which is read without the table, like INCR in
 * `hot-path.ts`.
 */
function isShortAdd(words: Words, at: number): boolean {
  if (at + 2 >= words.argumentCount || !isWordAt(words, at, "add")) return false;
  return words.argumentEnd(at + 1) - words.argumentStart(at + 1) <= keyBytesMax;
}

/** Compares the word at `index` with `word`, which must be in lower case. */
function isWordAt(words: Words, index: number, word: string): boolean {
  const { bytes } = words;
  const start = words.argumentStart(index);
  if (words.argumentEnd(index) - start !== word.length) return false;
  for (let at = 0; at < word.length; at++) {
    if (((bytes[start + at] as number) | 0x20) !== word.charCodeAt(at)) return false;
  }
  return true;
}

function wordAt(words: Words, index: number): Uint8Array {
  return viewOf(words.bytes, words.argumentStart(index), words.argumentEnd(index));
}

function viewsOf(words: Words): CommandArguments {
  // Reading `buffer` takes longer than making a view, and a batch has thousands of words.
  const { buffer, byteOffset } = words.bytes;
  const views: Uint8Array[] = [];
  for (let index = 0; index < words.argumentCount; index++) {
    const start = words.argumentStart(index);
    views.push(new Uint8Array(buffer, byteOffset + start, words.argumentEnd(index) - start));
  }
  return views;
}

function numberAt(words: Words, index: number): Int64 {
  const value = int64Parse(words.bytes, words.argumentStart(index), words.argumentEnd(index));
  if (value === undefined) throw new Refusal(notAnIntegerText);
  return value;
}

/**
 * Reads the batch and submits it. The operations have views of `words.bytes`, because the replica encodes them before
 * it returns.
 */
export function submitBatch(connection: RespConnection, words: Words): void {
  if (words.argumentCount < headerWords + 2) throw new Refusal(wrongArity("q.batch"));
  const session = wordAt(words, 1);
  const expiresAtMs = expiryOfSessionId(session);
  if (expiresAtMs === undefined) throw new Refusal("ERR this is not a session id from Q.SESSION");
  // A shard knows only the sessions that have used it, and transactions use none.
  const endedAtMs = connection.client.user?.sessionsEndedAtMs ?? 0;
  if (endedAtMs > 0 && issueOfSessionId(session) <= endedAtMs) throw new Refusal(redisErrorText("SESSION_EXPIRED"));
  const number = numberAt(words, 2);
  const lowestOpen = numberAt(words, 3);
  if (typeof number === "bigint" || typeof lowestOpen === "bigint" || lowestOpen < 1 || lowestOpen > number) {
    throw new Refusal("ERR the numbers of a batch must be 1 <= lowest open <= number");
  }
  if (isWordAt(words, headerWords, "txn")) {
    submitTransaction(connection, words, { session, expiresAtMs, number });
    return;
  }
  const { user, database } = connection.client;
  const list = decode(words, database);
  if (user !== undefined) refuseForbidden(list, user, database);
  const { operations, replies } = list;
  connection.submitCommand(
    { type: "session", session, expiresAtMs, number, lowestOpen, operations },
    formatByContext,
    new BatchContext(replies),
  );
}

function submitTransaction(
  connection: RespConnection,
  words: Words,
  of: Pick<SessionCommand, "session" | "expiresAtMs" | "number">,
): void {
  const { command, reply } = readTransaction(viewsOf(words), headerWords + 1, connection.client.database);
  const nowMs = presentMsOf(connection.server.replica);
  // The entry would be stored for too long. For other batches, the state machine checks this.
  if (of.expiresAtMs - nowMs > sessionLifetimeMsMax + clocksDifferMsMax) {
    throw new Refusal(`ERR the session lifetime must be at most ${sessionLifetimeMsMax} ms`);
  }
  const once = underSession(of, command, nowMs);
  connection.submitCommand(once, formatByContext, new TransactionContext(reply));
}

/** Copies words into one buffer. */
function joined(args: CommandArguments): Words {
  const bytes = new Uint8Array(args.reduce((sum, word) => sum + word.length, 0));
  const ends: number[] = [];
  let end = 0;
  for (const word of args) {
    bytes.set(word, end);
    end += word.length;
    ends.push(end);
  }
  return {
    argumentCount: args.length,
    bytes,
    argumentStart: (index) => (index === 0 ? 0 : (ends[index - 1] as number)),
    argumentEnd: (index) => ends[index] as number,
  };
}

class BatchContext implements ReplyContext {
  readonly #replies: readonly PlannedReply[];

  constructor(replies: readonly PlannedReply[]) {
    this.#replies = replies;
  }

  write(reply: RespWriter, outcome: OutcomeValue): void {
    const replies = outcome.type === "array" ? outcome.items[2] : undefined;
    if (outcome.type !== "array" || replies?.type !== "array") return writeOutcome(reply, outcome, formatInteger);
    reply.arrayHeader(3);
    writeOutcome(reply, outcome.items[0] as OutcomeValue, formatInteger);
    writeOutcome(reply, outcome.items[1] as OutcomeValue, formatInteger);
    writeReplies(reply, replies.items, this.#replies);
  }
}

/**
 * Errors that the state machine does not store, because another attempt may succeed. The SDK treats errors inside a
 * batch's reply as final, so these are sent as the whole reply.
 */
const attemptErrors: readonly ErrorCode[] = ["OVERLOADED", "ABORTED"];

/** Writes the reply to a transaction in the form of a batch with one operation. */
class TransactionContext implements ReplyContext {
  readonly #results: ReplyContext;

  constructor(results: ReplyContext) {
    this.#results = results;
  }

  write(reply: RespWriter, outcome: OutcomeValue): void {
    // This error tells the SDK that its session has ended.
    if (outcome.type === "error" && outcome.code === "IDEMPOTENCY_EXPIRED") {
      return writeOutcome(reply, { type: "error", code: "SESSION_EXPIRED" }, formatInteger);
    }
    if (outcome.type === "error" && attemptErrors.includes(outcome.code)) {
      return writeOutcome(reply, outcome, formatInteger);
    }
    reply.arrayHeader(3);
    reply.bulkText("");
    reply.integer(0);
    reply.arrayHeader(1);
    this.#results.write(reply, outcome);
  }
}

function keysOf(args: CommandArguments): readonly number[] {
  const isTransaction = args.length > headerWords && isWord(args[headerWords] as Uint8Array, "txn");
  return isTransaction ? keysOfTransaction(args, headerWords + 1) : keysOfOperations(args, headerWords);
}

export const batchCommands: readonly CommandEntry[] = commandRows(ownCommand, [
  {
    name: "q.batch",
    syntax: "session number lowest-open operation argument [argument ...]",
    flags: ["write", "denyoom", "no_multi", "movablekeys"],
    movableKeys: keysOf,
    summary: "Apply a numbered SDK session batch at most once",
    complexity: "O(N) where N is the number of operations",
    action: { type: "flow", run: (connection, args) => submitBatch(connection, joined(args)) },
  },
]);
