/**
 * JSON lines: `{"key":"stock:7","value":"12"}`. Integers are strings, as over HTTP; safe integers may also be numbers.
 */
import { decodeUtf8 } from "@quipu/protocol";
import { z } from "zod";
import { entryFrom, type FileRecord, LineProblem } from "./file-record.ts";
import { isText } from "./lines.ts";
import type { BoundedEntry } from "./quipu-reader.ts";

/** A string, or a safe integer. Larger numbers are refused, because JSON.parse has already rounded them. */
const text = z.union([z.string(), z.int().transform(String)], {
  error: "expected a string, or an integer below 2^53; larger ones are exact only as strings",
});
const bytes = z.base64();

const ruleSchema = z.strictObject({ rule: z.string(), properties: z.string() });
const entrySchema = z.object({
  key: z.string().optional(),
  field: z.string().optional(),
  value: text.optional(),
  // These replace `key`, `field` and `value` for bytes that are not text.
  keyBase64: bytes.optional(),
  fieldBase64: bytes.optional(),
  valueBase64: bytes.optional(),
  expiresAtMs: text.nullish(),
  min: text.nullish(),
  max: text.nullish(),
});

export function readJsonLine(line: string): FileRecord {
  let document: unknown;
  try {
    document = JSON.parse(line);
  } catch (error) {
    throw new LineProblem(`not JSON: ${(error as Error).message}`);
  }
  if (typeof document === "object" && document !== null && "rule" in document) return checked(ruleSchema, document);
  const { keyBase64, fieldBase64, valueBase64, expiresAtMs, min, max, ...rest } = checked(entrySchema, document);
  const entry = entryFrom({
    key: keyBase64 === undefined ? rest.key : "",
    field: fieldBase64 === undefined ? rest.field : "",
    value: valueBase64 === undefined ? rest.value : "",
    expiresAtMs: expiresAtMs ?? undefined,
    min: min ?? undefined,
    max: max ?? undefined,
  });
  return {
    ...entry,
    ...(keyBase64 === undefined ? {} : { key: Buffer.from(keyBase64, "base64") }),
    ...(fieldBase64 === undefined ? {} : { field: Buffer.from(fieldBase64, "base64") }),
    ...(valueBase64 === undefined ? {} : { value: Buffer.from(valueBase64, "base64") }),
  };
}

function checked<Schema extends z.ZodType>(schema: Schema, document: unknown): z.infer<Schema> {
  const result = schema.safeParse(document);
  if (result.success) return result.data;
  const [issue] = result.error.issues;
  const place = issue?.path.join(".") ?? "";
  throw new LineProblem(`${place === "" ? "" : `${place}: `}${issue?.message ?? "not an entry"}`);
}

export function writeJsonLine({ key, field, value, expiresAtMs, min, max }: BoundedEntry): string {
  return `${JSON.stringify({
    ...(isText(key) ? { key: decodeUtf8(key) } : { keyBase64: base64(key) }),
    ...(field === undefined ? {} : isText(field) ? { field: decodeUtf8(field) } : { fieldBase64: base64(field) }),
    ...(isText(value) ? { value: decodeUtf8(value) } : { valueBase64: base64(value) }),
    ...(expiresAtMs === null ? {} : { expiresAtMs: String(expiresAtMs) }),
    ...(min === null ? {} : { min }),
    ...(max === null ? {} : { max }),
  })}\n`;
}

function base64(value: Uint8Array): string {
  return Buffer.from(value.buffer, value.byteOffset, value.length).toString("base64");
}
