/**
 * Formats of replies. A format is a small number: it travels through the replica in the caller's tag, so no object is
 * created for a command.
 */
import { type Int64, redisErrorText, stringOfBytes, unreachable } from "@quipu/core";
import { keyTypes } from "@quipu/tables/common/counter-entry";
import type { OutcomeValue } from "@quipu/tables/common/outcome";

/** Receives a reply, in the terms of RESP. For a client it writes bytes, and for a script it builds a Lua value. */
export interface ReplyWriter {
  readonly version: 2 | 3;
  simpleString(text: string): void;
  error(text: string): void;
  integer(value: Int64): void;
  double(value: number): void;
  bulk(bytes: Uint8Array): void;
  bulkText(text: string): void;
  bulkInteger(value: Int64): void;
  null(): void;
  arrayHeader(count: number): void;
  mapHeader(count: number): void;
  setHeader(count: number): void;
}

export type ReplyFormat = number;

/** An integer becomes `:n`: INCR, DEL, TTL and others. 0, because it is the most frequent. */
export const formatInteger: ReplyFormat = 0;
/** An integer becomes a bulk string: GET, GETDEL, INCRBYFLOAT, and each element of MGET, KEYS and SCAN. */
export const formatBulk: ReplyFormat = 1;
/** `+OK` or null. SET. */
export const formatStatus: ReplyFormat = 2;
/** `ok` becomes 1, `nil` becomes 0: SETNX. */
export const formatWhetherSet: ReplyFormat = 3;
/** An integer becomes `none` or the name of a type: TYPE. */
export const formatType: ReplyFormat = 4;
/** For a SCAN with a TYPE that no key has: the cursor and an empty list. */
export const formatScanOfNothing: ReplyFormat = 5;
/** INCREX BYFLOAT and scores: RESP3 doubles, RESP2 bulk strings. */
export const formatDoubles: ReplyFormat = 6;
/** A context writes the reply (MULTI, WATCH, Q.BATCH). */
export const formatByContext: ReplyFormat = 7;
/** Writes the reply for an outcome. `writeError` replaces the plain text of an error's code. */
export function writeReply<Writer extends ReplyWriter>(
  writer: Writer,
  outcome: OutcomeValue,
  format: ReplyFormat,
  writeError?: (writer: Writer, error: Extract<OutcomeValue, { readonly type: "error" }>) => void,
): void {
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
      return writeError === undefined ? writer.error(redisErrorText(outcome.code)) : writeError(writer, outcome);
    case "array":
      writer.arrayHeader(outcome.items.length);
      for (const item of outcome.items) {
        if (format === formatScanOfNothing && item.type === "array") writer.arrayHeader(0);
        else writeReply(writer, item, format, writeError);
      }
      return;
    default:
      return unreachable(outcome);
  }
}

/** Shows names and values in turn: as one list in RESP2, and as a list of pairs in RESP3. */
export function showPairs(valueFormat: ReplyFormat): (reply: ReplyWriter, outcome: OutcomeValue) => void {
  return (reply, outcome) => {
    const items = outcome.type === "array" ? outcome.items : [];
    reply.arrayHeader(reply.version === 3 ? items.length / 2 : items.length);
    items.forEach((item, at) => {
      if (at % 2 === 0 && reply.version === 3) reply.arrayHeader(2);
      writeReply(reply, item, at % 2 === 0 ? formatBulk : valueFormat);
    });
  };
}

/** The replies of TYPE, indexed by the outcome of its operation. */
const typeNames: readonly string[] = ["none", ...keyTypes];

function writeInteger(writer: ReplyWriter, value: number | bigint, format: ReplyFormat): void {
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

function writeDouble(writer: ReplyWriter, decimal: Uint8Array): void {
  if (writer.version === 2) return writer.bulk(decimal);
  writer.double(Number(stringOfBytes(decimal).replace("inf", "Infinity")));
}
