/** Reads the lines of a complete export (docs/guides/files.md#the-complete-export). */
import { ByteWriter, int64Parse, InvariantViolation, unlessMalformed } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import {
  decodeRules,
  defaultLimits,
  hasPlans,
  isValidEntry,
  type SharedEntry,
  sharedEntryCodec,
  type SlotEntry,
  slotEntryCodec,
} from "@quipu/state";
import { databaseCount } from "quipudb/common/limits";
import { readKeyRuleWords, ruleText } from "quipudb/rules/rule-words";
import { exportedUser } from "quipudb/users/users";
import { z } from "zod";
import { dumpSchemas, type KeyExtras, keyExtras, storedSchema } from "./dump-schemas.ts";
import { type DumpRecord, LineProblem, type PlainRecord } from "./file-record.ts";
import { checked, plainRecordOf } from "./json-lines-format.ts";
import type { BoundedEntry } from "./quipu-reader.ts";
import { dumpFormat, periodText } from "./write-dump.ts";

const headSchema = z.object({ format: z.int(), atMs: z.int().nonnegative() });
const databaseSchema = z.object({
  database: z
    .int()
    .min(0)
    .max(databaseCount - 1)
    .default(0),
});
const noExtras = keyExtras.parse({});
const extraNames = Object.keys(noExtras);
const keyProperties = [
  ["minimum", "MIN"],
  ["maximum", "MAX"],
  ["rate", "RATE"],
  ["warnBelow", "WARN BELOW"],
  ["warnAbove", "WARN ABOVE"],
] as const;
const scratch = new ByteWriter(1024);

type Json = Readonly<Record<string, unknown>>;

/** Returns the record of the first line, or undefined if the file is not a complete export. */
export function dumpStartOf(json: Json): DumpRecord | undefined {
  if (json["type"] !== "export" || "key" in json) return undefined;
  const { format, atMs } = checked(headSchema, json);
  if (format > dumpFormat)
    throw new LineProblem(`this export is from Quipu ${String(json["version"])}; import it with that version`);
  return { dump: "start", atMs };
}

/** Reads any later line. */
export function dumpRecordOf(whole: Json): DumpRecord {
  const { type, database: given, stored, ...json } = whole;
  const database = given === undefined ? 0 : checked(databaseSchema, whole).database;
  if (type === "end") return { dump: "end" };
  if (type === "user") return { dump: "user", user: checked(exportedUser, json) };
  if (type === "script") return { dump: "script", ...checked(dumpSchemas.script, json) };
  if (type === undefined) return untypedRecordOf(json, database, stored);
  if (typeof type !== "string" || !Object.hasOwn(dumpSchemas, type))
    throw new LineProblem(`unknown type ${JSON.stringify(type)}; import one export at a time`);
  const entry = { type, ...checked(dumpSchemas[type as keyof typeof dumpSchemas], json) };
  if (type !== "token" && type !== "session" && type !== "ruleHistory") return slotRecord(database, entry as SlotEntry);
  return {
    dump: "shared",
    entry: entry as SharedEntry,
    bytes: sizeOf(() => sharedEntryCodec.write(scratch, entry as SharedEntry)),
  };
}

function untypedRecordOf(json: Record<string, unknown>, database: number, given: unknown): DumpRecord {
  const hasExtras = extraNames.some((name) => name in json);
  const extras = hasExtras ? checked(keyExtras, json) : noExtras;
  for (const name of hasExtras ? extraNames : []) Reflect.deleteProperty(json, name);
  const hasOnlyWindows = extras.windows.length > 0 && !("value" in json || "valueBase64" in json);
  const plain = plainRecordOf(hasOnlyWindows ? { ...json, value: "" } : json);
  const stored =
    given === undefined ? undefined : checked(z.object({ stored: storedSchema }), { stored: given }).stored;
  if ("value" in plain) {
    const { key } = plain;
    if (hasOnlyWindows) return slotRecord(database, { type: "key", key, value: null, expiresAtMs: null, ...extras });
    if (plain.min !== null || plain.max !== null) return { dump: "plain", database, plain };
    return slotRecord(database, entryOf(plain, extras), plain);
  }
  if ("plan" in plain) return slotRecord(database, { type: "plan", key: plain.customer, plan: plain.plan }, plain);
  if ("key" in plain) {
    const rule = readKeyRuleWords(plain.properties.split(" ").map(encodeUtf8), 0);
    // `Q.BOUND` keeps the properties that it isn't given, and `--overwrite` must leave only those of the file.
    const resets = keyProperties.flatMap(([name, word]) => (rule[name] === undefined ? `${word} RULE` : []));
    const properties = [plain.properties, ...resets].join(" ");
    return slotRecord(database, { type: "keyRule", key: plain.key, rule }, { ...plain, properties });
  }
  if (stored === undefined) return { dump: "plain", database, plain };
  if ("plans" in plain || "rule" in plain) {
    const [rule, ...others] = unlessMalformed(() => decodeRules(stored))?.rules ?? [];
    if (rule === undefined) throw new LineProblem("stored: these are no rules");
    if ("rule" in plain && (others.length > 0 || hasPlans(rule))) throw new LineProblem("stored: this is not one rule");
    // If someone has edited the words, they count.
    const isEdited = "rule" in plain && (plain.rule !== decodeUtf8(rule.prefix) || plain.properties !== ruleText(rule));
    return { dump: "plain", database, plain: isEdited ? plain : { ...plain, stored: [rule, ...others] } };
  }
  return "customer" in plain && unlessMalformed(() => periodText(stored)) === plain.properties
    ? slotRecord(database, { type: "period", key: plain.customer, stored }, plain)
    : { dump: "plain", database, plain };
}

function entryOf(plain: BoundedEntry, extras: KeyExtras): SlotEntry {
  const { key, field, memberOf, expiresAtMs } = plain;
  const value = int64Parse(plain.value) ?? plain.value;
  if (field === undefined) return { type: "key", key, value, expiresAtMs, ...extras };
  if (memberOf === undefined) return { type: "field", key, field, value, expiresAtMs, warned: extras.warned };
  const score = Number(decodeUtf8(plain.value).replace("inf", "Infinity"));
  return { type: "members", key, of: memberOf, members: [{ member: field, score }], expiresAtMs };
}

/** Makes the checks of the server, so that it refuses nothing in the middle of an import. */
function slotRecord(database: number, entry: SlotEntry, plain?: PlainRecord): DumpRecord {
  const bytes = sizeOf(() => slotEntryCodec.write(scratch, entry));
  if (!isValidEntry(defaultLimits, entry))
    throw new LineProblem("its properties do not fit together, or one is too long");
  return { dump: "slot", database, entry, bytes, plain };
}

function sizeOf(write: () => void): number {
  scratch.reset();
  try {
    write();
  } catch (error) {
    throw error instanceof InvariantViolation
      ? new LineProblem(error.message.replace("cannot encode", "it has"))
      : error;
  }
  return scratch.length;
}
