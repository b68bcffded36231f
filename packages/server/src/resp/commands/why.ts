/**
 * `Q.WHY`: the last changes of a counter, from the archive. Another process reads them (history-reader.ts), and only
 * this connection waits.
 */
import { type ErrorCode, type Int64, int64Parse, QuipuError } from "@quipu/core";
import { encodeUtf8, type RespWriter } from "@quipu/protocol";
import { type CommandArguments, integerAt, keyAt, keywordAt, Refusal, syntaxError, textAt } from "@quipu/state/redis";
import { changesDefault, changesMax, lookBackMsDefault } from "../../common/limits.ts";
import type { HistoryDocument, ListedChange } from "../../history/history-document.ts";
import { askHistory, type HistoryQuestion } from "../../history/history-reader.ts";
import { parseDuration } from "../../rules/durations.ts";
import { authorizingHandler } from "../../users/authorizing-handler.ts";
import { everyone } from "../../users/rights.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";

function why(connection: RespConnection, args: CommandArguments): void {
  const { server, client } = connection;
  const question = questionOf(args, client.database, server.clock.wallMs());
  const mine = authorizingHandler(server.replica, client.user ?? everyone);
  replyAfter(
    connection,
    askHistory(mine, client.user?.owner, server.history, question).then(
      (document) => {
        if (client.user?.mayRead(question.key) === true) return (reply) => writeHistory(reply, document);
        throw new QuipuError("NOT_PERMITTED", "the user has lost the right to this key while it waited");
      },
      (error: unknown) => {
        // These codes would otherwise be replaced by Redis' fixed texts, and lose their message.
        const word = error instanceof QuipuError ? wordsOfErrors[error.code] : undefined;
        if (word === undefined) throw error;
        return (reply) => reply.error(`${word} ${(error as QuipuError).message}`);
      },
    ),
  );
}

const wordsOfErrors: Readonly<Partial<Record<ErrorCode, string>>> = { NOT_FOUND: "ERR", WRONG_TYPE: "WRONGTYPE" };

function questionOf(args: CommandArguments, database: number, nowMs: number): HistoryQuestion {
  let sinceMs: number | undefined;
  let untilMs: number | undefined;
  let limit: number | undefined;
  let field: Uint8Array | undefined;
  for (let at = 2; at < args.length; at += 2) {
    const option = keywordAt(args, at);
    if (at + 1 >= args.length) throw syntaxError();
    if (option === "SINCE" && sinceMs === undefined) sinceMs = timeAt(args, at + 1, nowMs);
    else if (option === "UNTIL" && untilMs === undefined) untilMs = timeAt(args, at + 1, nowMs);
    else if (option === "FIELD" && field === undefined) field = (args[at + 1] as Uint8Array).slice();
    else if (option === "LIMIT" && limit === undefined) limit = integerAt(args, at + 1);
    else throw syntaxError();
  }
  limit ??= changesDefault;
  if (limit < 1 || limit > changesMax) throw new Refusal(`ERR LIMIT is 1 to ${changesMax}`);
  const key = keyAt(args, 1).slice();
  const name = { database, key, ...(field === undefined ? {} : { field }) };
  return { ...name, sinceMs: sinceMs ?? Math.max(0, nowMs - lookBackMsDefault), untilMs, limit };
}

/** The latest time that a `Date` can represent. */
const timeMsMax = 8.64e15;

/** Parses a time: a duration before now, such as `12h`, or Unix time in ms. */
function timeAt(args: CommandArguments, index: number, nowMs: number): number {
  const agoMs = parseDuration(textAt(args, index));
  if (agoMs !== undefined) return Math.max(0, nowMs - agoMs);
  const text = "ERR a time is written 7d, 12h or 30m (how long ago), or is a Unix time in milliseconds";
  const timeMs = integerAt(args, index, text);
  if (timeMs < 0 || timeMs > timeMsMax) throw new Refusal(text);
  return timeMs;
}

/**
 * A field of a reply map; undefined if it has no value and is left out. The counter's values are always written: null
 * means that it did not exist.
 */
type Field = readonly [name: string, write: (reply: RespWriter) => void] | undefined;

function writeHistory(reply: RespWriter, document: HistoryDocument): void {
  const { value, held, before, from, until, omitted, changes } = document;
  writeMap(reply, [
    ["value", valueOf(value)],
    ["held", valueOf(held)],
    ["before", valueOf(before)],
    ["from-ms", timeOf(from)],
    ["until-ms", timeOf(until)],
    ["omitted", (to) => to.integer(omitted)],
    [
      "changes",
      (to) => {
        to.arrayHeader(changes.length);
        for (const change of changes) writeChange(to, change);
      },
    ],
  ]);
}

function writeChange(reply: RespWriter, listed: ListedChange): void {
  const { at, change, value, held, operation, requests, position } = listed;
  const { user, idempotencyKey, session, transaction, holds } = listed;
  writeMap(reply, [
    ["at-ms", timeOf(at)],
    change === null ? undefined : ["change", valueOf(change.replace("+", ""))],
    ["value", valueOf(value)],
    ["held", valueOf(held)],
    ["operation", textOf(operation)],
    ["requests", (to) => to.integer(requests)],
    user === null ? undefined : ["user", textOf(user)],
    idempotencyKey === null ? undefined : ["idempotency-key", textOf(idempotencyKey)],
    session === null ? undefined : ["session", textOf(session.id)],
    session === null ? undefined : ["batch", (to) => to.integer(session.batch)],
    transaction === null ? undefined : ["transaction", textOf(transaction)],
    holds.length === 0 ? undefined : ["holds", (to) => writeHolds(to, holds)],
    ["position", valueOf(position)],
  ]);
}

/** Writes [id, owner] for each hold. */
function writeHolds(reply: RespWriter, holds: ListedChange["holds"]): void {
  reply.arrayHeader(holds.length);
  for (const { id, owner } of holds) {
    reply.arrayHeader(2);
    reply.bulkText(id);
    if (owner === null) reply.null();
    else reply.bulkText(owner);
  }
}

function writeMap(reply: RespWriter, fields: readonly Field[]): void {
  const present = fields.filter((field) => field !== undefined);
  reply.mapHeader(present.length);
  for (const [name, write] of present) {
    reply.bulkText(name);
    write(reply);
  }
}

/**
 * Writes `text` as an integer if it fits 64 bits, otherwise as text: a difference may be larger, and a value may be a
 * string.
 */
function valueOf(text: string | null): (reply: RespWriter) => void {
  if (text === null) return (reply) => reply.null();
  const integer: Int64 | undefined = int64Parse(encodeUtf8(text));
  return integer === undefined ? textOf(text) : (reply) => reply.integer(integer);
}

function textOf(text: string): (reply: RespWriter) => void {
  return (reply) => reply.bulkText(text);
}

function timeOf(text: string): (reply: RespWriter) => void {
  return (reply) => reply.integer(Date.parse(text));
}

export const historyCommands: readonly CommandEntry[] = [
  {
    name: "q.why",
    syntax: "key [FIELD field] [SINCE time] [UNTIL time] [LIMIT count]",
    arity: -2,
    flags: ["readonly", "blocking", "no_multi"],
    keys: [1, 1, 1],
    group: "quipu",
    since: "0.1.0",
    summary: "Show why a counter has its value: its last changes, and who made them",
    complexity: "O(N) where N is the number of archived changes of all counters; done by another process",
    action: { type: "flow", mustWait: ({ pendingOrdered }) => pendingOrdered > 0, run: why },
  },
];
