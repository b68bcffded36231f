/** Implements `counter.history()`, which lists the changes that led to a counter's value. */
import { QuipuError } from "@quipu/core";
import type { ReplyValue } from "@quipu/protocol/resp";
import { digitsOf } from "./commands.ts";
import type { CallOptions } from "./deadline.ts";
import { invalidReply, itemsOf, type Operation, readInteger, readOnly, readResult, textOf } from "./operations.ts";
import { CounterChange, type ChangeAuthor, CounterHistory } from "./results.ts";

export interface HistoryOptions extends CallOptions {
  /** The start of the period, in milliseconds since the Unix epoch. Default: a week ago. */
  readonly sinceMs?: number;
  /** The end of the period, in milliseconds since the Unix epoch. Default: now. */
  readonly untilMs?: number;
  /** The maximum number of changes; the latest ones are returned. Default 50, at most 10,000. */
  readonly limit?: number;
}

/** Sends reads that take seconds, so that no other call waits for them. */
export interface Searches {
  send(words: readonly string[]): Promise<ReplyValue>;
}

export async function readHistory(
  requests: Searches,
  key: string,
  { sinceMs, untilMs, limit }: HistoryOptions,
): Promise<CounterHistory> {
  const reply = await requests.send([
    ...["Q.HISTORY", key],
    ...(sinceMs === undefined ? [] : ["SINCE", digitsOf(sinceMs)]),
    ...(untilMs === undefined ? [] : ["UNTIL", digitsOf(untilMs)]),
    ...(limit === undefined ? [] : ["COUNT", digitsOf(limit)]),
  ]);
  const result = readResult(historyOf(key), reply);
  if (result instanceof QuipuError) throw result;
  return result as CounterHistory;
}

function historyOf(key: string): Operation {
  const read = (reply: ReplyValue): CounterHistory | typeof invalidReply => {
    const changes = field(reply, "changes");
    if (!Array.isArray(changes)) return invalidReply;
    return new CounterHistory({
      key,
      value: valueIn(reply, "value"),
      held: BigInt(valueIn(reply, "held") ?? 0),
      before: valueIn(reply, "before"),
      fromMs: numberIn(reply, "from-ms"),
      untilMs: numberIn(reply, "until-ms"),
      changes: changes.map((change: ReplyValue) => changeOf(change)),
      omitted: numberIn(reply, "omitted"),
    });
  };
  return readOnly("Q.HISTORY", read);
}

function changeOf(reply: ReplyValue): CounterChange {
  const change = valueIn(reply, "change");
  return new CounterChange({
    atMs: numberIn(reply, "at-ms"),
    change: change === null ? null : BigInt(change),
    value: valueIn(reply, "value"),
    held: BigInt(valueIn(reply, "held") ?? 0),
    operation: textOf(field(reply, "operation")) ?? "",
    requests: numberIn(reply, "requests"),
    by: authorOf(reply),
  });
}

function authorOf(reply: ReplyValue): ChangeAuthor {
  return {
    user: textOf(field(reply, "user")),
    idempotencyKey: textOf(field(reply, "idempotency-key")),
    session: textOf(field(reply, "session")),
    transaction: textOf(field(reply, "transaction")),
    holds: itemsOf(field(reply, "holds"))
      .map(itemsOf)
      .map(([id, owner]) => ({ id: textOf(id) ?? "", owner: textOf(owner) })),
  };
}

/** Returns a field of a map reply, or null if it is missing. */
function field(reply: ReplyValue, name: string): ReplyValue {
  return reply instanceof Map ? ((reply as ReadonlyMap<ReplyValue, ReplyValue>).get(name) ?? null) : null;
}

/** Returns a field as an integer, as text if it is not an integer, or null if it is missing. */
function valueIn(reply: ReplyValue, name: string): bigint | string | null {
  const value = field(reply, name);
  return readInteger(value) ?? textOf(value);
}

function numberIn(reply: ReplyValue, name: string): number {
  return Number(readInteger(field(reply, name)) ?? 0);
}
