/** Writes the lines of a complete export (docs/guides/files.md#the-complete-export). */
import { version } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import {
  decodePeriod,
  encodeRules,
  type ExportedEntry,
  groupedByPlans,
  outcomeBytes,
  type Rule,
  type SharedEntry,
  type SlotEntry,
  type SlotEntryOf,
  windowOfPeriod,
} from "@quipu/state";
import { ruleText, windowText } from "quipudb/rules/rule-words";
import { dumpSchemas, keyExtras, storedSchema } from "./dump-schemas.ts";
import { noValue, scoreValue } from "./entry.ts";
import { jsonOfEntry, property } from "./json-lines-format.ts";

/** The number of the format, which a later one raises if this version would misread it. */
export const dumpFormat = 1;

/** The longest reply that is kept. A retry of a request with a longer one gets INDOUBT. */
const replyBytesMax = 1024 * 1024;

/** Everything that belongs to no hash slot. */
export interface DumpHead {
  /** The log time of the moment that the export shows. */
  readonly atMs: number;
  readonly users: readonly object[];
  readonly rules: readonly Rule[];
  readonly scripts: readonly { readonly source: Uint8Array; readonly owner: string | undefined }[];
  readonly shared: readonly SharedEntry[];
}

const line = (json: object, database: number = 0): string =>
  `${JSON.stringify(database === 0 ? json : { ...json, database })}\n`;

function typed(type: keyof typeof dumpSchemas, entry: object, database?: number): string {
  const fields: { type?: string } = { ...entry };
  delete fields.type;
  return line({ type, ...(dumpSchemas[type].encode(fields as never) as object) }, database);
}

const storedOf = (rules: readonly Rule[]): string => storedSchema.encode(encodeRules({ version: 0, rules }));

export const dumpEnd: string = line({ type: "end" });

export function* headLines({ atMs, users, rules, scripts, shared }: DumpHead): Generator<string, void> {
  yield line({ type: "export", format: dumpFormat, version, atMs });
  for (const user of users) yield line({ type: "user", ...user });
  const { books, others } = groupedByPlans(rules);
  for (const { book, own } of books)
    yield line({ ...(JSON.parse(decodeUtf8(book.plans.source)) as object), stored: storedOf(own) }, book.database);
  for (const rule of others)
    yield line({ rule: decodeUtf8(rule.prefix), properties: ruleText(rule), stored: storedOf([rule]) }, rule.database);
  for (const { source, owner } of scripts) yield typed("script", { source, owner });
  for (const entry of shared) yield typed(entry.type, entry);
}

export function entryLines({ database, entry }: ExportedEntry): string {
  switch (entry.type) {
    case "key":
      return line(keyJson(entry), database);
    case "field": {
      const json = jsonOfEntry({ ...entry, value: textOf(entry.value) });
      return line(entry.warned === 0 ? json : { ...json, warned: entry.warned }, database);
    }
    case "members": {
      const { key, of: memberOf, expiresAtMs } = entry;
      const lines = entry.members.map(({ member: field, score }) => {
        const value = scoreValue(String(score)) ?? noValue;
        return line(jsonOfEntry({ key, field, memberOf, value, expiresAtMs }), database);
      });
      return lines.join("");
    }
    case "keyRule":
      return line({ ...property("key", entry.key), properties: ruleText(entry.rule as Rule) }, database);
    case "period": {
      const { key, stored } = entry;
      const json = {
        ...property("customer", key),
        properties: periodText(stored),
        stored: storedSchema.encode(stored),
      };
      return line(json, database);
    }
    case "plan":
      return line({ ...property("customer", entry.key), plan: entry.plan }, database);
    default:
      return typed(entry.type, entry.type === "reply" ? withShortReply(entry) : entry, database);
  }
}

export function periodText(stored: Uint8Array): string {
  return `EVERY ${windowText(windowOfPeriod(decodePeriod(stored)))}`;
}

function textOf(value: SlotEntryOf<"field">["value"]): Uint8Array {
  return typeof value === "object" ? value : encodeUtf8(String(value));
}

function keyJson(entry: SlotEntryOf<"key">): object {
  const { key, value, expiresAtMs, grants, windows, drain, warned, mark, isHeld } = entry;
  const json = value === null ? property("key", key) : jsonOfEntry({ key, value: textOf(value), expiresAtMs });
  const isPlain = grants.length + windows.length + warned === 0 && drain === null && mark === null && !isHeld;
  return isPlain ? json : { ...json, ...(keyExtras.encode(entry) as object) };
}

function withShortReply(entry: SlotEntryOf<"reply">): SlotEntry {
  if (outcomeBytes(entry.outcome) <= replyBytesMax) return entry;
  return { ...entry, outcome: { type: "error", code: "INDOUBT" }, description: undefined };
}
