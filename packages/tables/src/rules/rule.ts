/** A rule: the settings for all keys with a prefix, and its encoding. */
import { ByteReader, ByteWriter, type Codec, codec, DecodeError, type Int64 } from "@quipu/core";
import { databaseCodec, int64OrNull } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { type PlanBook, planBookCodec } from "./plans.ts";
import { type Rate, rateCodec } from "./rate.ts";
import { type WarningLevel, warningLevelCodec } from "./warning-level.ts";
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
  /** The counter drains toward 0. Without a maximum, it gets the amount of one interval. It excludes `window`. */
  readonly rate?: Rate | null;
  /** The number of full periods for which a closed window stays after it has become final. It needs `window`. */
  readonly keep?: number | null;
  /** The thresholds of warnings, at either end. */
  readonly warnBelow?: WarningLevel | null;
  readonly warnAbove?: WarningLevel | null;
  /** The plans of the customers with exactly this prefix. The counters of their limits have longer ones. */
  readonly plans?: PlanBook;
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
 * on disk.
 */
export const retentionMsMax: number = 366 * 24 * 3_600_000;

const warning = codec.nullable(warningLevelCodec);
const numberOrNull = codec.mapped(
  codec.varint,
  (number: number | null) => number ?? 0,
  (number) => (number === 0 ? null : number),
);

/** The tag of a property in the encoding, which is never reused, and the codec of its value. */
type Property<Value> = readonly [tag: number, value: Codec<Value>];

const properties: { readonly [Name in keyof RuleProperties]-?: Property<Required<RuleProperties>[Name]> } = {
  minimum: [1, int64OrNull],
  maximum: [2, int64OrNull],
  onlyUp: [3, codec.flag],
  overdraft: [4, codec.flag],
  retentionMs: [5, numberOrNull],
  refusalRetentionMs: [6, numberOrNull],
  window: [7, { bytesMin: 1, write: writeWindow, read: readWindow }],
  warnBelow: [8, warning],
  warnAbove: [9, warning],
  keep: [10, numberOrNull],
  rate: [11, codec.nullable(rateCodec)],
  plans: [12, planBookCodec],
};

const names = Object.keys(properties) as (keyof RuleProperties)[];

/** `u8 database | prefix | u8 count | count × (u8 tag | value)`. */
const ruleCodec: Codec<Rule> = {
  bytesMin: 3,
  write(writer, rule) {
    databaseCodec.write(writer, rule.database);
    writer.bytesWithLength(rule.prefix);
    const present = names.filter((name) => rule[name] !== undefined);
    writer.u8(present.length);
    for (const name of present) {
      const [tag, value] = properties[name] as Property<unknown>;
      writer.u8(tag);
      value.write(writer, rule[name]);
    }
  },
  read: (reader) => ({ database: databaseCodec.read(reader), prefix: reader.bytes(), ...readProperties(reader) }),
};

/** Prefixes are views. */
export const rulesCodec: Codec<RuleList> = codec.struct<RuleList>({
  version: codec.varint,
  rules: codec.list(ruleCodec, rulesMax),
});

export function encodeRules(list: RuleList): Uint8Array {
  const writer = new ByteWriter(256);
  rulesCodec.write(writer, list);
  return writer.copy();
}

export function decodeRules(bytes: Uint8Array): RuleList {
  return rulesCodec.read(new ByteReader(bytes));
}

function readProperties(reader: ByteReader): RuleProperties {
  const found: Partial<Record<keyof RuleProperties, unknown>> = {};
  for (let left = reader.u8(); left > 0; left--) {
    const tag = reader.u8();
    const name = names.find((each) => properties[each][0] === tag);
    if (name === undefined || name in found) throw new DecodeError(`property ${tag} of a rule`);
    found[name] = properties[name][1].read(reader);
  }
  return found as RuleProperties;
}
