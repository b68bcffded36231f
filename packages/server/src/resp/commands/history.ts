/**
 * `Q.HISTORY`: the last changes of a counter, from the archive. Another process reads them (history-reader.ts), and only
 * this connection waits.
 */
import { dateMsMax, type ErrorCode, int64Parse, QuipuError } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { type CommandArguments, integerAt, keyAt, keywordAt, Refusal, syntaxError, textAt } from "@quipu/state/redis";
import { changesDefault, changesMax, lookBackMsDefault } from "../../common/limits.ts";
import type { HistoryDocument, ListedChange } from "../../history/history-document.ts";
import { askHistory, type HistoryQuestion } from "../../history/history-reader.ts";
import { parseDuration } from "../../rules/durations.ts";
import { authorizingHandler } from "../../users/authorizing-handler.ts";
import { everyone } from "../../users/rights.ts";
import { commandRows, inTurn, ownCommand } from "../base/command-rows.ts";
import type { CommandEntry, RespConnection } from "../base/connection-interface.ts";
import { replyAfter } from "../base/deferred-reply.ts";
import { type ReplyTree, writeTree } from "../base/reply-tree.ts";

function history(connection: RespConnection, args: CommandArguments): void {
  const { server, client } = connection;
  const question = questionOf(args, client.database, server.clock.wallMs());
  const mine = authorizingHandler(server.replica, client.user ?? everyone);
  replyAfter(
    connection,
    askHistory(mine, client.user?.owner, server.history, question).then(
      (document) => {
        if (client.user?.mayRead(question.key) === true) return (reply) => writeTree(reply, historyReply(document));
        throw new QuipuError("NOT_PERMITTED", "the user lost access to this key while waiting");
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
    else if (option === "COUNT" && limit === undefined) limit = integerAt(args, at + 1);
    else throw syntaxError();
  }
  limit ??= changesDefault;
  if (limit < 1 || limit > changesMax) throw new Refusal(`ERR COUNT must be 1 to ${changesMax}`);
  const key = keyAt(args, 1).slice();
  const name = { database, key, ...(field === undefined ? {} : { field }) };
  return { ...name, sinceMs: sinceMs ?? Math.max(0, nowMs - lookBackMsDefault), untilMs, limit };
}

/** Parses a time: a duration before now, such as `12h`, or Unix time in ms. */
function timeAt(args: CommandArguments, index: number, nowMs: number): number {
  const agoMs = parseDuration(textAt(args, index));
  if (agoMs !== undefined) return Math.max(0, nowMs - agoMs);
  const text = "ERR a time must be an age such as 7d, 12h or 30m, or a Unix time in milliseconds";
  const timeMs = integerAt(args, index, text);
  if (timeMs < 0 || timeMs > dateMsMax) throw new Refusal(text);
  return timeMs;
}

function historyReply({ value, held, before, from, until, omitted, changes }: HistoryDocument): ReplyTree {
  return {
    value: valueOf(value),
    held: valueOf(held),
    before: valueOf(before),
    "from-ms": Date.parse(from),
    "until-ms": Date.parse(until),
    omitted,
    changes: changes.map(changeReply),
  };
}

/** Fields without a value are left out. The counter's values are always there: null means that it did not exist. */
function changeReply(listed: ListedChange): ReplyTree {
  const { change, session, holds } = listed;
  return {
    "at-ms": Date.parse(listed.at),
    change: change === null ? undefined : valueOf(change.replace("+", "")),
    value: valueOf(listed.value),
    held: valueOf(listed.held),
    operation: listed.operation,
    requests: listed.requests,
    user: listed.user ?? undefined,
    "idempotency-key": listed.idempotencyKey ?? undefined,
    session: session?.id,
    batch: session?.batch,
    transaction: listed.transaction ?? undefined,
    holds: holds.length === 0 ? undefined : holds.map(({ id, owner }) => [id, owner]),
    position: valueOf(listed.position),
  };
}

/** Returns an integer if `text` is one of 64 bits. A difference may be larger, and a value may be a string. */
function valueOf(text: string | null): ReplyTree {
  return text === null ? null : (int64Parse(encodeUtf8(text)) ?? text);
}

export const historyCommands: readonly CommandEntry[] = commandRows(ownCommand, [
  {
    name: "q.history",
    syntax: "key [FIELD field] [SINCE time] [UNTIL time] [COUNT count]",
    flags: ["readonly", "blocking", "no_multi"],
    keys: [1, 1, 1],
    summary: "Show a counter's recent changes and who made them",
    complexity: "O(N) where N is the number of archived changes to all counters; runs in a separate process",
    action: inTurn(history),
  },
]);
