/**
 * Formats of replies. A format is a small number: it travels through the replica in the caller's tag, so no object is
 * created for a command.
 */
import { unreachable } from "@quipu/core";
import type { RespWriter } from "@quipu/protocol";
import type { OutcomeValue } from "@quipu/state";
import { encodedError, refusalText } from "../../arguments/refusal.ts";

export type ReplyFormat = number;

/** An integer becomes `:n`: INCR, DEL, TTL and others. 0, because it is the most frequent. */
export const formatInteger: ReplyFormat = 0;
/** An integer becomes a bulk string: GET, GETDEL, INCRBYFLOAT, and each element of MGET, KEYS and SCAN. */
export const formatBulk: ReplyFormat = 1;
/** `+OK` or null. SET. */
export const formatStatus: ReplyFormat = 2;
/** `ok` becomes 1, `nil` becomes 0: SETNX. */
export const formatWhetherSet: ReplyFormat = 3;
/** An integer becomes `none`, `string` or `hash`: TYPE. */
export const formatType: ReplyFormat = 4;
/** For a SCAN with a TYPE that no key has: the cursor and an empty list. */
export const formatScanOfNothing: ReplyFormat = 5;
/** INCREX BYFLOAT: RESP3 doubles, RESP2 bulk strings. */
export const formatDoubles: ReplyFormat = 6;
/** A context writes the reply (MULTI, WATCH, Q.BATCH). */
export const formatByContext: ReplyFormat = 7;
/** Added to a tag for CLIENT REPLY OFF or SKIP. */
export const silentFlag = 8;
/**
 * The bits of a tag that hold the format and the silent flag. The bits above hold the command's number, for statistics.
 */
export const replyMask = 15;
const replyBits = 4;

/**
 * Returns the part of a tag that identifies a command; add it to a format. `number` is the number of the command's
 * statistics row.
 */
export function commandTag(number: number): number {
  return number << replyBits;
}

export function commandNumberOf(tag: number): number {
  return tag >>> replyBits;
}

/** Writes the reply for an outcome. */
export function writeOutcome(writer: RespWriter, outcome: OutcomeValue, format: ReplyFormat): void {
  switch (outcome.type) {
    case "integer":
      return writeInteger(writer, outcome.value, format);
    case "bytes":
      if (format === formatDoubles) return writeDouble(writer, outcome.value);
      return writer.bulk(outcome.value);
    case "ok":
      if (format === formatWhetherSet) return writer.integer(1);
      return writer.simpleString("OK");
    case "nil":
      if (format === formatWhetherSet) return writer.integer(0);
      return writer.null();
    case "error":
      if (outcome.detail !== undefined) return writer.error(refusalText(outcome));
      return writer.raw(encodedError(outcome.code));
    case "array":
      return writeArray(writer, outcome.items, format);
    default:
      return unreachable(outcome);
  }
}

/** The replies of TYPE, indexed by the outcome of its operation. */
const typeNames: readonly string[] = ["none", "string", "hash"];

function writeInteger(writer: RespWriter, value: number | bigint, format: ReplyFormat): void {
  switch (format) {
    case formatBulk:
    case formatScanOfNothing:
      return writer.bulkInteger(value);
    case formatType:
      return writer.simpleString(typeNames[Number(value)] ?? "none");
    case formatDoubles:
      if (writer.version === 3) return writer.double(Number(value));
      return writer.bulkInteger(value);
    default:
      return writer.integer(value);
  }
}

function writeArray(writer: RespWriter, items: readonly OutcomeValue[], format: ReplyFormat): void {
  writer.arrayHeader(items.length);
  for (const item of items) {
    if (format === formatScanOfNothing && item.type === "array") writer.arrayHeader(0);
    else writeOutcome(writer, item, format);
  }
}

function writeDouble(writer: RespWriter, decimal: Uint8Array): void {
  if (writer.version === 2) return writer.bulk(decimal);
  let text = "";
  for (const byte of decimal) text += String.fromCharCode(byte);
  writer.double(Number(text));
}
