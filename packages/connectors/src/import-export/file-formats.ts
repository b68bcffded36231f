/** The file formats of import and export: CSV and JSON lines. */
import { isUtf8 } from "node:buffer";
import { createReadStream } from "node:fs";
import { int64Parse, QuipuError } from "@quipu/core";
import { decodeUtf8, encodeUtf8, utf8Length } from "@quipu/protocol";
import { z } from "zod";
import { noValue, scoreValue } from "./entry.ts";
import { keyBytesMax, memberBytesMax, stringBytesMax } from "./limits.ts";
import type { BoundedEntry, KeyRuleRecord, PeriodRecord } from "./quipu-reader.ts";

// The content of one line of a file: a counter, a string, a field, a member, or a rule. Both formats have the same
// fields, and `quipu export` writes them as `quipu import` reads them.

export interface RuleRecord {
  readonly rule: string;
  /** The properties in the syntax of `Q.RULE SET`. */
  readonly properties: string;
}

export type FileRecord = BoundedEntry | RuleRecord | KeyRuleRecord | PeriodRecord;

const fieldNames = ["key", "value", "expiresAtMs", "min", "max", "field", "member", "score"] as const;
type FieldName = (typeof fieldNames)[number];

/** Thrown if a line cannot be used; the message says why. */
export class LineProblem extends Error {}

type Fields = Readonly<Partial<Record<FieldName, string | undefined>>>;

/** Converts the fields of a line to an entry. An empty expiry or bound counts as missing. */
function entryFrom(fields: Fields): BoundedEntry {
  const { key, field, value, expiresAtMs, min, max } = fields;
  if (fields.member !== undefined) return memberFrom(fields.member, fields);
  if (key === undefined) throw new LineProblem("the key is missing");
  if (value === undefined) throw new LineProblem("the value is missing");
  if (field !== undefined && (min ?? "") + (max ?? "") !== "") {
    throw new LineProblem("a hash field cannot have its own bounds");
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

function bytesOf(text: string, bytesMax: number, what: string): Uint8Array {
  if (utf8Length(text) > bytesMax) throw new LineProblem(`the ${what} is longer than ${bytesMax} bytes`);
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

// The lines of a file or of standard input, as a stream. `readline` would also end lines at characters that JSON allows
// in strings.

export interface Line {
  readonly number: number;
  /** The text of the line. Undefined if it is not UTF-8, or too long. */
  readonly text: string | undefined;
}

/** The longest line. A value of 1 MiB may need six characters for each byte in JSON. */
export const lineBytesMax: number = 8 * 1024 * 1024;

const newline = 10;

/** Reads the lines of a file, or of standard input if `file` is `-`. `onBytes` gets the number of bytes read so far. */
export async function* readLines(
  file: string,
  onBytes?: (bytes: number) => void,
): AsyncGenerator<Line, void, undefined> {
  const input: AsyncIterable<Buffer> = file === "-" ? process.stdin : createReadStream(file);
  let number = 0;
  let bytesRead = 0;
  let rest: Buffer[] = [];
  let restBytes = 0;
  const finish = (end: Buffer): Line => {
    const length = restBytes + end.length;
    const bytes = rest.length === 0 ? end : Buffer.concat([...rest, end]);
    rest = [];
    restBytes = 0;
    number += 1;
    return { number, text: length <= lineBytesMax && isUtf8(bytes) ? textOf(bytes, number) : undefined };
  };
  for await (const chunk of input) {
    bytesRead += chunk.length;
    onBytes?.(bytesRead);
    let start = 0;
    for (let end = chunk.indexOf(newline); end >= 0; end = chunk.indexOf(newline, start)) {
      yield finish(chunk.subarray(start, end));
      start = end + 1;
    }
    // If the line is too long, keep only its length.
    if (restBytes <= lineBytesMax) rest.push(chunk.subarray(start));
    restBytes += chunk.length - start;
  }
  if (restBytes > 0) yield finish(Buffer.alloc(0));
}

/** Decodes a line, without the byte order mark with which some programs begin a file. */
function textOf(bytes: Buffer, number: number): string {
  const text = bytes.toString("utf8");
  return number === 1 ? text.replace(/^\uFEFF/, "") : text;
}

// Reads and writes CSV (RFC 4180). The first line names the columns, in any order; unknown columns are ignored.

export class CsvReader {
  #columns: readonly string[] | undefined;
  /** A row whose quotes are still open: it continues on the next line. */
  #open: string | undefined;

  /** True if the current row continues on the next line. */
  get isOpen(): boolean {
    return this.#open !== undefined;
  }

  /** Reads one line. Returns undefined for the header, and if the row continues on the next line. */
  read(line: string): FileRecord | undefined {
    const row = this.#open === undefined ? line : `${this.#open}\n${line}`;
    if (row.length > rowCharactersMax) {
      this.#open = undefined;
      throw new LineProblem("a quote is not closed");
    }
    // Windows ends lines with CR LF. Within quotes, the CR belongs to the cell.
    const cells = cellsOf(row.replace(/\r$/, ""));
    this.#open = cells === undefined ? row : undefined;
    if (cells === undefined) return undefined;
    if (this.#columns === undefined) {
      this.#columns = columnsFrom(cells);
      return undefined;
    }
    if (cells.length !== this.#columns.length) {
      throw new LineProblem(`it has ${cells.length} cells instead of ${this.#columns.length}`);
    }
    const columns = this.#columns;
    const fields: Fields = Object.fromEntries(cells.map((cell, index) => [columns[index] ?? "", cell]));
    if (fields.score && !fields.member && !fields.value) throw new LineProblem("it has a score but no member");
    return entryFrom({ ...fields, field: fields.field || undefined, member: fields.member || undefined });
  }

  /** Checks that no quote is open. Call it after the last line. */
  finish(): void {
    if (this.#open !== undefined) throw new LineProblem("a quote is not closed, so no later line was read");
  }
}

/** The maximum length of a row, the same as that of a line. */
const rowCharactersMax: number = 8 * 1024 * 1024;

/** Checks that the header has `key`, and `value` or `member`, without which no line can be used. */
function columnsFrom(cells: readonly string[]): readonly string[] {
  if (!cells.includes("key") || !(cells.includes("value") || cells.includes("member"))) {
    const text = "the first line of a CSV file must name the columns, for example: key,value";
    throw new QuipuError("INVALID_CONFIGURATION", text);
  }
  return cells;
}

/** Splits a row into cells. Returns undefined if a quote is still open. */
function cellsOf(row: string): readonly string[] | undefined {
  if (!row.includes('"')) return row.split(",");
  const cells: string[] = [];
  let at = 0;
  for (;;) {
    if (row[at] !== '"') {
      const end = row.indexOf(",", at);
      cells.push(row.slice(at, end < 0 ? undefined : end));
      if (end < 0) return cells;
      at = end + 1;
      continue;
    }
    let end = row.indexOf('"', at + 1);
    while (end >= 0 && row[end + 1] === '"') end = row.indexOf('"', end + 2);
    if (end < 0) return undefined;
    cells.push(row.slice(at + 1, end).replaceAll('""', '"'));
    if (end + 1 === row.length) return cells;
    if (row[end + 1] !== ",") throw new LineProblem("there is text after a closing quote");
    at = end + 2;
  }
}

export const csvHeader: string = `${fieldNames.join(",")}\n`;

/**
 * Formats an entry as a row. Returns undefined if CSV cannot represent it: it has grants that start later or end, bytes that are not text, or its field
 * or member has an empty name.
 */
export function writeCsvRow(entry: BoundedEntry): string | undefined {
  if (!isUtf8(entry.key) || !isUtf8(entry.value)) return undefined;
  if (entry.grants?.some(({ startsAtMs, expiresAtMs }) => (startsAtMs ?? expiresAtMs) !== undefined)) return undefined;
  const { field, memberOf, expiresAtMs, min, max } = entry;
  if (field !== undefined && (field.length === 0 || !isUtf8(field))) return undefined;
  const fields: Fields = {
    key: decodeUtf8(entry.key),
    [memberOf === undefined ? "value" : "score"]: decodeUtf8(entry.value),
    expiresAtMs: expiresAtMs === null ? "" : String(expiresAtMs),
    min: min ?? "",
    max: max ?? "",
    [memberOf === undefined ? "field" : "member"]: field === undefined ? "" : decodeUtf8(field),
  };
  return `${fieldNames.map((name) => quoted(fields[name] ?? "")).join(",")}\n`;
}

function quoted(text: string): string {
  return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

// JSON lines: `{"key":"stock:7","value":"12"}`. Integers are strings, as over HTTP; safe integers may also be numbers.

/** A string, or a safe integer. Larger numbers are refused, because JSON.parse has already rounded them. */
const text = z.union([z.string(), z.int().transform(String)], {
  error: "expected a string or an integer below 2^53; write larger integers as strings",
});
const bytes = z.base64();

const ruleSchema = z.strictObject({ rule: z.string(), properties: z.string() });
const keyRuleSchema = z.union([
  z.strictObject({ key: z.string(), properties: z.string() }),
  z.strictObject({ keyBase64: bytes, properties: z.string() }),
]);
const periodSchema = z.union([
  z.strictObject({ customer: z.string(), properties: z.string() }),
  z.strictObject({ customerBase64: bytes, properties: z.string() }),
]);
const positive = z.int().positive();
const grantFields = {
  amount: positive,
  left: positive,
  startsAtMs: positive.optional(),
  expiresAtMs: positive.optional(),
};
const entrySchema = z.object({
  key: z.string().optional(),
  field: z.string().optional(),
  value: text.optional(),
  member: z.string().optional(),
  score: z.union([z.string(), z.number().transform(String)]).optional(),
  // These replace `key`, `field`, `member` and `value` for bytes that are not text.
  keyBase64: bytes.optional(),
  fieldBase64: bytes.optional(),
  memberBase64: bytes.optional(),
  valueBase64: bytes.optional(),
  expiresAtMs: text.nullish(),
  min: text.nullish(),
  max: text.nullish(),
  grants: z
    .array(z.union([z.object({ id: z.string(), ...grantFields }), z.object({ idBase64: bytes, ...grantFields })]))
    .optional(),
});

export function readJsonLine(line: string): FileRecord {
  let document: unknown;
  try {
    document = JSON.parse(line);
  } catch (error) {
    throw new LineProblem(`not JSON: ${(error as Error).message}`);
  }
  const rule = typeof document === "object" && document !== null ? ruleFrom(document) : undefined;
  if (rule !== undefined) return rule;
  const {
    keyBase64,
    fieldBase64,
    memberBase64,
    valueBase64,
    expiresAtMs,
    min,
    max,
    grants = [],
    ...rest
  } = checked(entrySchema, document);
  if ((rest.member ?? memberBase64) !== undefined && (fieldBase64 ?? valueBase64) !== undefined)
    throw new LineProblem("a member cannot have a field or value");
  const entry = entryFrom({
    key: keyBase64 === undefined ? rest.key : "",
    field: fieldBase64 === undefined ? rest.field : "",
    member: memberBase64 === undefined ? rest.member : "",
    score: rest.score,
    value: valueBase64 === undefined ? rest.value : "",
    expiresAtMs: expiresAtMs ?? undefined,
    min: min ?? undefined,
    max: max ?? undefined,
  });
  const granted = grants.map(({ amount, left, startsAtMs, expiresAtMs, ...name }) => {
    if (left > amount || entry.field !== undefined || int64Parse(entry.value) === undefined)
      throw new LineProblem("a grant must belong to a counter, and cannot have more left than its amount");
    if (startsAtMs !== undefined && left < amount)
      throw new LineProblem("a grant that has not started must have its whole amount left");
    const id = "id" in name ? encodeUtf8(name.id) : Buffer.from(name.idBase64, "base64");
    return { id, amount, left, startsAtMs, expiresAtMs };
  });
  return {
    ...entry,
    ...(granted.length === 0 ? {} : { grants: granted }),
    ...(keyBase64 === undefined ? {} : { key: Buffer.from(keyBase64, "base64") }),
    ...(fieldBase64 === undefined ? {} : { field: Buffer.from(fieldBase64, "base64") }),
    ...(memberBase64 === undefined ? {} : { field: Buffer.from(memberBase64, "base64") }),
    ...(valueBase64 === undefined ? {} : { value: Buffer.from(valueBase64, "base64") }),
  };
}

/** Reads a rule or a period. Returns undefined if the line is neither. */
function ruleFrom(document: object): Exclude<FileRecord, BoundedEntry> | undefined {
  if ("rule" in document) return checked(ruleSchema, document);
  if (("customer" in document && "properties" in document) || "customerBase64" in document) {
    const period = checked(periodSchema, document);
    const customer = "customer" in period ? encodeUtf8(period.customer) : Buffer.from(period.customerBase64, "base64");
    return { customer, properties: period.properties };
  }
  if (!("properties" in document) || "value" in document) return undefined;
  const rule = checked(keyRuleSchema, document);
  const key = "key" in rule ? bytesOf(rule.key, keyBytesMax, "key") : Buffer.from(rule.keyBase64, "base64");
  return { key, properties: rule.properties };
}

function checked<Schema extends z.ZodType>(schema: Schema, document: unknown): z.infer<Schema> {
  const result = schema.safeParse(document);
  if (result.success) return result.data;
  const [issue] = result.error.issues;
  const field = issue?.path.join(".") ?? "";
  throw new LineProblem(`${field === "" ? "" : `${field}: `}${issue?.message ?? "not an entry"}`);
}

export function writeJsonLine({ key, field, memberOf, value, expiresAtMs, min, max, grants }: BoundedEntry): string {
  return `${JSON.stringify({
    ...property("key", key),
    ...(field === undefined ? {} : property(memberOf === undefined ? "field" : "member", field)),
    ...(memberOf === "set" ? {} : property(memberOf === undefined ? "value" : "score", value)),
    ...(expiresAtMs === null ? {} : { expiresAtMs: String(expiresAtMs) }),
    ...(min === null ? {} : { min }),
    ...(max === null ? {} : { max }),
    grants: grants?.map(({ id, ...rest }) => ({
      ...property("id", id),
      ...rest,
    })),
  })}\n`;
}

export function writeKeyRuleLine({ key, properties }: KeyRuleRecord): string {
  return `${JSON.stringify({ ...property("key", key), properties })}\n`;
}

export function writePeriodLine({ customer, properties }: PeriodRecord): string {
  return `${JSON.stringify({ ...property("customer", customer), properties })}\n`;
}

function property(name: string, value: Uint8Array): Readonly<Record<string, string>> {
  return isUtf8(value) ? { [name]: decodeUtf8(value) } : { [`${name}Base64`]: base64(value) };
}

function base64(value: Uint8Array): string {
  return Buffer.from(value.buffer, value.byteOffset, value.length).toString("base64");
}
