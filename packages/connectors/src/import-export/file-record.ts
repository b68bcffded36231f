/**
 * The content of one line of a file: a counter, a string, a field of a hash, or a rule. Both formats have the same
 * fields, and `quipu export` writes them as `quipu import` reads them.
 */
import { int64Parse } from "@quipu/core";
import { encodeUtf8, utf8Length } from "@quipu/protocol";
import { keyBytesMax, stringBytesMax } from "./limits.ts";
import type { BoundedEntry } from "./quipu-reader.ts";

export interface RuleRecord {
  readonly rule: string;
  /** The properties in the syntax of `Q.RULE SET`. */
  readonly properties: string;
}

export type FileRecord = BoundedEntry | RuleRecord;

export const fieldNames = ["key", "value", "expiresAtMs", "min", "max", "field"] as const;
export type FieldName = (typeof fieldNames)[number];

/** Thrown if a line cannot be used; the message says why. */
export class LineProblem extends Error {}

export type Fields = Readonly<Partial<Record<FieldName, string | undefined>>>;

/** Converts the fields of a line to an entry. An empty expiry or bound counts as missing. */
export function entryFrom({ key, field, value, expiresAtMs, min, max }: Fields): BoundedEntry {
  if (key === undefined) throw new LineProblem("there is no key");
  if (value === undefined) throw new LineProblem("there is no value");
  if (field !== undefined && (min ?? "") + (max ?? "") !== "") {
    throw new LineProblem("a field of a hash has no bounds of its own");
  }
  return {
    key: bytesOf(key, keyBytesMax, "key"),
    ...(field === undefined ? {} : { field: bytesOf(field, keyBytesMax, "field") }),
    value: bytesOf(value, stringBytesMax, "value"),
    expiresAtMs: expiresAtMs === undefined || expiresAtMs === "" ? null : timeFrom(expiresAtMs),
    min: boundFrom("min", min),
    max: boundFrom("max", max),
  };
}

function bytesOf(text: string, bytesMax: number, what: string): Uint8Array {
  if (utf8Length(text) > bytesMax) throw new LineProblem(`the ${what} has more than ${bytesMax} bytes`);
  return encodeUtf8(text);
}

/** Parses a Unix time in milliseconds. Quipu accepts up to 2^52, but a key with the longest lifetime ends later. */
function timeFrom(text: string): number {
  const time = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(time)) throw new LineProblem(`expiresAtMs is not a Unix time in milliseconds: ${text}`);
  return Math.min(time, 2 ** 52);
}

function boundFrom(name: string, text: string | undefined): string | null {
  if (text === undefined || text === "") return null;
  if (text !== "NONE" && int64Parse(encodeUtf8(text)) === undefined) {
    throw new LineProblem(`${name} is neither a 64-bit integer nor NONE: ${text}`);
  }
  return text;
}
