/** A rule: the settings for all keys with a prefix, and its encoding. */
import { ByteReader, ByteWriter, DecodeError, type Int64 } from "@quipu/core";
import {
  readDatabase,
  readFlag,
  readOptionalInt64,
  writeDatabase,
  writeFlag,
  writeOptionalInt64,
} from "../../common/codec-fields.ts";
import type { Database } from "../../common/keys.ts";
import { readWarningLevel, type WarningLevel, writeWarningLevel } from "./warning-level.ts";
import { readWindow, type Window, writeWindow } from "./window.ts";

/** The settings of a rule. A missing property comes from the next shorter prefix that has it. */
export interface RuleProperties {
  /** The bounds. Null means no bound, whatever shorter prefixes say. */
  readonly minimum?: Int64 | null;
  readonly maximum?: Int64 | null;
  /** The counter may only grow. */
  readonly onlyUp?: boolean;
  /** Settling a hold may pass the bounds. */
  readonly overdraft?: boolean;
  /** The time for which idempotency keys are remembered. Null means the server's setting. */
  readonly retentionMs?: number | null;
  /** The time for which the refusal of a request with an idempotency key is repeated. Null means the default. */
  readonly refusalRetentionMs?: number | null;
  /** The counter ends with its window. */
  readonly window?: Window | null;
  /** The thresholds of warnings, at either end. */
  readonly warnBelow?: WarningLevel | null;
  readonly warnAbove?: WarningLevel | null;
}

export interface Rule extends RuleProperties {
  readonly database: Database;
  readonly prefix: Uint8Array;
}

/** The rules of all databases. */
export interface RuleList {
  /** The version of the list, which grows with each change; 0 if there has never been a rule. */
  readonly version: number;
  readonly rules: readonly Rule[];
}

/**
 * The most rules in a list. The limit is for the size of a record and of replies; lookups are cached, and do not need
 * it.
 */
export const rulesMax = 1_000;
export const prefixBytesMax = 1_024;
/**
 * The longest retention that a rule may set. It is longer than any retry, and all idempotency keys of that period stay
 * in memory.
 */
export const retentionMsMax: number = 366 * 24 * 3_600_000;

interface Property<Value> {
  /** The tag of the property in the encoding. Never reused. */
  readonly tag: number;
  readonly write: (writer: ByteWriter, value: Value) => void;
  readonly read: (reader: ByteReader) => Value;
}

const bound = { write: writeOptionalInt64, read: readOptionalInt64 } as const;
const flag = { write: writeFlag, read: readFlag } as const;
const warning = { write: writeWarningLevel, read: readWarningLevel } as const;
const duration = {
  write: (writer: ByteWriter, ms: number | null): void => writer.varint(ms ?? 0),
  read(reader: ByteReader): number | null {
    const ms = reader.varint();
    return ms === 0 ? null : ms;
  },
} as const;

const properties: { readonly [Name in keyof RuleProperties]-?: Property<Required<RuleProperties>[Name]> } = {
  minimum: { tag: 1, ...bound },
  maximum: { tag: 2, ...bound },
  onlyUp: { tag: 3, ...flag },
  overdraft: { tag: 4, ...flag },
  retentionMs: { tag: 5, ...duration },
  refusalRetentionMs: { tag: 6, ...duration },
  window: { tag: 7, write: writeWindow, read: readWindow },
  warnBelow: { tag: 8, ...warning },
  warnAbove: { tag: 9, ...warning },
};

const names = Object.keys(properties) as (keyof RuleProperties)[];

/** `varint version | varint count | count × (u8 database | prefix | count × (u8 tag | value))`. */
export function writeRules(writer: ByteWriter, { version, rules }: RuleList): void {
  writer.varint(version);
  writer.varint(rules.length);
  for (const rule of rules) {
    writeDatabase(writer, rule.database);
    writer.bytesWithLength(rule.prefix);
    const present = names.filter((name) => rule[name] !== undefined);
    writer.u8(present.length);
    for (const name of present) {
      const { tag, write } = properties[name] as Property<unknown>;
      writer.u8(tag);
      write(writer, rule[name]);
    }
  }
}

/** Prefixes are views. Throws DecodeError. */
export function readRules(reader: ByteReader): RuleList {
  const version = reader.varint();
  const count = reader.itemCount(rulesMax, 3);
  const rules: Rule[] = [];
  for (let index = 0; index < count; index++) {
    const database = readDatabase(reader);
    rules.push({ database, prefix: reader.bytes(), ...readProperties(reader) });
  }
  return { version, rules };
}

export function encodeRules(list: RuleList): Uint8Array {
  const writer = new ByteWriter(256);
  writeRules(writer, list);
  return writer.copy();
}

export function decodeRules(bytes: Uint8Array): RuleList {
  const reader = new ByteReader();
  reader.reset(bytes);
  return readRules(reader);
}

function readProperties(reader: ByteReader): RuleProperties {
  const found: Partial<Record<keyof RuleProperties, unknown>> = {};
  for (let left = reader.u8(); left > 0; left--) {
    const tag = reader.u8();
    const name = names.find((each) => properties[each].tag === tag);
    if (name === undefined || name in found) throw new DecodeError(`property ${tag} of a rule`);
    found[name] = properties[name].read(reader);
  }
  return found as RuleProperties;
}
