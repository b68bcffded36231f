/**
 * The content of one line of a file: a counter, a string, a field, a member, or a rule. CSV and JSON lines have the same
 * fields, and `quipu export` writes them as `quipu import` reads them.
 */
import { int64Parse } from "@quipu/core";
import { encodeUtf8, utf8Length } from "@quipu/protocol";
import type { Rule, SharedEntry, SlotEntry } from "@quipu/state";
import { noValue, scoreValue } from "./entry.ts";
import { keyBytesMax, memberBytesMax, stringBytesMax } from "./limits.ts";
import type { BoundedEntry, CustomerPlanRecord, KeyRuleRecord, PeriodRecord, PlansRecord } from "./quipu-reader.ts";

export interface RuleRecord {
  readonly rule: string;
  /** The properties in the syntax of `Q.RULE SET`. */
  readonly properties: string;
  /** In a complete export, the same rule in full. The words lack the offset of a window with a fixed length. */
  readonly stored?: readonly Rule[];
}

/** The plans of a complete export, with their rules. */
export interface StoredPlansRecord extends PlansRecord {
  readonly stored: readonly Rule[];
}

/** The records whose `properties` are words of a command. */
export type WordsRecord = RuleRecord | KeyRuleRecord | PeriodRecord;

export type PlainRecord = BoundedEntry | WordsRecord | PlansRecord | StoredPlansRecord | CustomerPlanRecord;

/** A line of a complete export. `bytes` is the size of its entry in the log. */
export type DumpRecord =
  | { readonly dump: "start"; readonly atMs: number }
  | { readonly dump: "end" }
  | { readonly dump: "user"; readonly user: object }
  | { readonly dump: "script"; readonly source: Uint8Array; readonly owner?: string | undefined }
  | { readonly dump: "shared"; readonly entry: SharedEntry; readonly bytes: number }
  | { readonly dump: "plain"; readonly database: number; readonly plain: PlainRecord }
  /** `plain` is the part of the entry that other files have too. */
  | {
      readonly dump: "slot";
      readonly database: number;
      readonly plain: PlainRecord | undefined;
      readonly entry: SlotEntry;
      readonly bytes: number;
    };

export type FileRecord = PlainRecord | DumpRecord;

/** Returns the counter, string, field or member of a record, and its database if the file names that. */
export function keyIn(record: FileRecord): { readonly entry: BoundedEntry; readonly database?: number } | undefined {
  if (!("dump" in record)) return "value" in record ? { entry: record } : undefined;
  if (!("plain" in record) || record.plain === undefined || !("value" in record.plain)) return undefined;
  return { entry: record.plain, database: record.database };
}

export const fieldNames = ["key", "value", "expiresAtMs", "min", "max", "field", "member", "score"] as const;
export type FieldName = (typeof fieldNames)[number];

/** Thrown if a line cannot be used; the message says why. */
export class LineProblem extends Error {}

export type Fields = Readonly<Partial<Record<FieldName, string | undefined>>>;

/** Converts the fields of a line to an entry. An empty expiry or bound counts as missing. */
export function entryFrom(fields: Fields): BoundedEntry {
  const { key, field, value, expiresAtMs, min, max } = fields;
  if (fields.member !== undefined) return memberFrom(fields.member, fields);
  if (key === undefined) throw new LineProblem("the key is missing");
  if (value === undefined) throw new LineProblem("the value is missing");
  if (field !== undefined && (min ?? "") + (max ?? "") !== "") {
    throw new LineProblem("a hash field cannot have its own bounds");
  }
  const bounds = { min: boundFrom("min", min), max: boundFrom("max", max) };
  if (isBound(bounds.min) && isBound(bounds.max) && BigInt(bounds.min) > BigInt(bounds.max))
    throw new LineProblem(`min is ${min}, which is above max, ${max}`);
  return {
    key: bytesOf(key, keyBytesMax, "key"),
    ...(field === undefined ? {} : { field: bytesOf(field, keyBytesMax, "field") }),
    value: bytesOf(value, stringBytesMax, "value"),
    expiresAtMs: expiresAtMs === undefined || expiresAtMs === "" ? null : timeFrom(expiresAtMs),
    min: bounds.min,
    max: bounds.max,
  };
}

const isBound = (bound: string | null): bound is string => bound !== null && bound !== "NONE" && bound !== "RULE";

/** A member with a score belongs to a sorted set, and one without to a set. */
function memberFrom(member: string, { key, expiresAtMs, score = "", field, value, min, max }: Fields): BoundedEntry {
  if ([field, value, min, max].join("") !== "") throw new LineProblem("a member cannot have a field, value or bounds");
  const stored = score === "" ? noValue : scoreValue(score);
  if (stored === undefined) throw new LineProblem(`the score is not a number: ${score}`);
  return {
    ...entryFrom({ key, expiresAtMs, value: "" }),
    field: bytesOf(member, memberBytesMax, "member"),
    memberOf: score === "" ? "set" : "zset",
    value: stored,
  };
}

export function bytesOf(text: string, bytesMax: number, what: string): Uint8Array {
  if (utf8Length(text) > bytesMax) throw new LineProblem(`the ${what} is longer than ${bytesMax} bytes`);
  return encodeUtf8(text);
}

/** As milliseconds, this is in 1973. As seconds, it is in the year 5138. */
const timeMsMin = 1e11;

/** Parses a Unix time in milliseconds. Quipu accepts up to 2^52, but a key with the longest lifetime ends later. */
function timeFrom(text: string): number {
  const time = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(time)) throw new LineProblem(`expiresAtMs is not a Unix time in milliseconds: ${text}`);
  if (time < timeMsMin) throw new LineProblem(`expiresAtMs is ${text}, which looks like seconds; write milliseconds`);
  return Math.min(time, 2 ** 52);
}

function boundFrom(name: string, text: string | undefined): string | null {
  if (text === undefined || text === "") return null;
  if (isBound(text) && int64Parse(encodeUtf8(text)) === undefined) {
    throw new LineProblem(`${name} is neither a 64-bit integer nor NONE: ${text}`);
  }
  return text;
}

/** A record, or the reason why there is none, with the number of the line on which it begins. */
export interface FileLine {
  readonly line: number;
  readonly content: FileRecord | LineProblem;
}

/** Returns what `read` returns, or the {@link LineProblem} that it throws. */
export function attempt(line: number, read: () => FileRecord): FileLine {
  try {
    return { line, content: read() };
  } catch (error) {
    if (error instanceof LineProblem) return { line, content: error };
    throw error;
  }
}
