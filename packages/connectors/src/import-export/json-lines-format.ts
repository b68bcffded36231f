/**
 * Reads and writes JSON lines: `{"key":"stock:7","value":"12"}`. Integers are strings, as over HTTP; safe integers may
 * also be numbers.
 */
import { isUtf8 } from "node:buffer";
import { hasCode, int64Parse } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import { checkPlans, isCustomerName, planNamePattern } from "@quipu/state";
import { Refusal } from "@quipu/state/redis";
import { checkPrefix, readKeyRuleWords, readPeriodWords, readRuleWords } from "quipudb/rules/rule-words";
import { zones } from "quipudb/rules/zones";
import { z } from "zod";
import { bytesOf, entryFrom, LineProblem, type PlainRecord, type WordsRecord } from "./file-record.ts";
import type { Entry } from "./entry.ts";
import { keyBytesMax } from "./limits.ts";
import { refuseNearNames } from "./near-names.ts";
import type { BoundedEntry, CustomerPlanRecord, KeyRuleRecord, PeriodRecord, PlansRecord } from "./quipu-reader.ts";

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
const planName = z.string().regex(planNamePattern, "not the name of a plan");
const customerPlanSchema = z.union([
  z.strictObject({ customer: z.string(), plan: planName }),
  z.strictObject({ customerBase64: bytes, plan: planName }),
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
    .array(
      z.union([
        z.strictObject({ id: z.string(), ...grantFields }),
        z.strictObject({ idBase64: bytes, ...grantFields }),
      ]),
    )
    .optional(),
});

const entryNames: readonly string[] = Object.keys(entrySchema.shape);

export function plainRecordOf(document: object): PlainRecord {
  const ofPlans = "key" in document || "keyBase64" in document ? undefined : plansFrom(document);
  if (ofPlans !== undefined) return ofPlans;
  const rule = ruleFrom(document);
  if (rule !== undefined) return checkedRule(rule);
  refuseNearNames(Object.keys(document), entryNames, "property");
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

/** Reads the plans of a prefix, or the plan of a customer. Returns undefined if the line is neither. */
function plansFrom(document: object): PlansRecord | CustomerPlanRecord | undefined {
  if ("plan" in document) {
    const { plan, ...name } = checked(customerPlanSchema, document);
    const customer = "customer" in name ? encodeUtf8(name.customer) : Buffer.from(name.customerBase64, "base64");
    if (!isCustomerName(customer))
      throw new LineProblem("customer: expected a prefix and a hash tag, such as api:{acme}");
    return { customer, plan };
  }
  try {
    return "plans" in document ? { plans: checkPlans(document, zones).file } : undefined;
  } catch (error) {
    throw hasCode(error, "INVALID_ARGUMENT") ? new LineProblem(error.message) : error;
  }
}

/** Reads a rule or a period. Returns undefined if the line is neither. */
function ruleFrom(document: object): WordsRecord | undefined {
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

/** Parses the properties as the server will, so that a mistake is found before anything is imported. */
function checkedRule(record: WordsRecord): PlainRecord {
  const words = record.properties.trim().split(/\s+/);
  const args = words.map(encodeUtf8);
  try {
    if ("key" in record) readKeyRuleWords(args, 0);
    else if ("customer" in record) readPeriodWords(args, 0);
    else {
      checkPrefix(record.rule);
      readRuleWords(args, 0, Date.now());
    }
  } catch (error) {
    throw error instanceof Refusal ? new LineProblem(error.text.replace(/^ERR /, "properties: ")) : error;
  }
  return { ...record, properties: words.join(" ") };
}

export function checked<Schema extends z.ZodType>(schema: Schema, document: unknown): z.infer<Schema> {
  const result = schema.safeParse(document);
  if (result.success) return result.data;
  const [issue] = result.error.issues;
  const field = issue?.path.join(".") ?? "";
  throw new LineProblem(`${field === "" ? "" : `${field}: `}${issue?.message ?? "not an entry"}`);
}

export function jsonOfEntry({ key, field, memberOf, value, expiresAtMs }: Entry): object {
  return {
    ...property("key", key),
    ...(field === undefined ? {} : property(memberOf === undefined ? "field" : "member", field)),
    ...(memberOf === "set" ? {} : property(memberOf === undefined ? "value" : "score", value)),
    ...(expiresAtMs === null ? {} : { expiresAtMs: String(expiresAtMs) }),
  };
}

export function writeJsonLine(entry: BoundedEntry): string {
  const { min, max, grants } = entry;
  return `${JSON.stringify({
    ...jsonOfEntry(entry),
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

export function writeCustomerPlanLine({ customer, plan }: CustomerPlanRecord): string {
  return `${JSON.stringify({ ...property("customer", customer), plan })}\n`;
}

export function property(name: string, value: Uint8Array): Readonly<Record<string, string>> {
  return isUtf8(value) ? { [name]: decodeUtf8(value) } : { [`${name}Base64`]: base64(value) };
}

function base64(value: Uint8Array): string {
  return Buffer.from(value.buffer, value.byteOffset, value.length).toString("base64");
}
