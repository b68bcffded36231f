/**
 * Tells whether a reply that is not an error means that the command succeeded. Many commands decline with an ordinary
 * reply: `SET … NX` with null, `Q.CAS` with `[0, value]`, `Q.SETTLE` with `GONE`.
 */
import { namedResult } from "@quipu/core";
import { ReplyError, replyText, type ReplyValue } from "@quipu/protocol";
import { type CommandArguments, keywordAt, nameAt } from "@quipu/state/redis";
import { itemsOf } from "quipudb-client/pipeline";
import { fenceName, fenceWords } from "quipudb/resp/commands/inner-command";
import { operationsOfTransaction, strictTransactionName } from "quipudb/resp/commands/strict-transaction";

/**
 * The meaning of a reply. It is `unknown` if only the application can tell, as for a script or a command that may
 * succeed in part.
 */
export type Meaning = "yes" | "unknown" | { readonly no: string };

/**
 * Returns the meaning of `reply`, the server's answer to `words`. Since the server accepted them, the words are a valid
 * command.
 */
export function meaningOf(words: CommandArguments, reply: ReplyValue): Meaning {
  let start = 0;
  while (nameAt(words, start) === fenceName) start += fenceWords;
  const name = nameAt(words, start) ?? "";
  if (name !== strictTransactionName) return meaningOfOne(name, words.slice(start), reply);
  const meanings = operationsOfTransaction(words, start + 1).map((operation, index) =>
    meaningOfOne(operation.name, operation.words, itemsOf(reply)[index] ?? null),
  );
  for (const meaning of meanings) {
    if (typeof meaning === "string") continue;
    if (meanings.length === 1) return meaning;
    return { no: `${meaning.no}. The other operations were run, and would be run again with this row` };
  }
  return meanings.includes("unknown") ? "unknown" : "yes";
}

/** The commands that reply 0 if their condition does not hold. */
const zeroIsNo: ReadonlySet<string> = new Set([
  ...["setnx", "msetnx", "hsetnx", "renamenx"],
  ...["expire", "pexpire", "expireat", "pexpireat"],
]);

function meaningOfOne(name: string, words: CommandArguments, reply: ReplyValue): Meaning {
  const noIf = (isNo: boolean, otherwise: Meaning = "yes"): Meaning =>
    isNo ? { no: `DECLINED ${name.toUpperCase()} changed nothing, because its condition does not hold` } : otherwise;
  const has = (option: string, from: number): boolean =>
    words.some((_, index) => index >= from && keywordAt(words, index) === option);
  const items = itemsOf(reply);
  if (zeroIsNo.has(name)) return noIf(reply === 0);
  switch (name) {
    case "set":
      // With GET, the reply is the previous value.
      if (has("NX", 3)) return noIf(has("GET", 3) ? reply !== null : reply === null);
      return noIf(has("XX", 3) && reply === null);
    case "getex":
      return noIf(words.length > 2 && reply === null);
    case "delex":
      return noIf(words.length > 2 && reply === 0);
    case "q.cas":
      return noIf(namedResult("compareAndSet", items).isSet === 0);
    case "cl.throttle":
      return noIf(namedResult("throttle", items).isLimited === 1);
    case "increx":
      return noIf(isZero(namedResult("addWithin", items).applied ?? null), has("SATURATE", 2) ? "unknown" : "yes");
    case "q.hold":
      return has("UPTO", 3) ? "unknown" : "yes";
    case "q.settle":
      return replyText(namedResult("settle", items).state ?? null) === "GONE" ? { no: goneText } : "yes";
    case "eval":
    case "evalsha":
      return "unknown";
    default:
      return "yes";
  }
}

const goneText =
  "GONE A counter of the hold has expired or was flushed, so nothing was booked there. Counters with a value in the reply were booked";

function isZero(reply: ReplyValue): boolean {
  return reply === 0 || Number(replyText(reply) ?? Number.NaN) === 0;
}

/**
 * Converts a reply to JSON, with exact integers. Bytes that are not UTF-8 become U+FFFD, and NUL, which PostgreSQL
 * refuses, becomes a question mark.
 */
export function jsonOf(reply: ReplyValue): string {
  if (Array.isArray(reply)) return `[${itemsOf(reply).map(jsonOf).join()}]`;
  if (typeof reply === "number" || typeof reply === "bigint") return String(reply);
  const text = reply instanceof ReplyError ? reply.text : replyText(reply);
  return JSON.stringify(text?.replaceAll("\0", "?") ?? null);
}
