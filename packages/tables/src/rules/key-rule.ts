/** The rule for one key, and the value in which it is stored (docs/design/state-machine.md#key-rules). */
import { ByteReader, ByteWriter, type Codec, codec, DecodeError, type Int64 } from "@quipu/core";
import { int64OrNull } from "../common/codec-fields.ts";
import { type Rate, rateCodec } from "./rate.ts";
import type { EffectiveRule } from "./rule-set.ts";
import { type WarningLevel, warningLevelCodec } from "./warning-level.ts";

interface Properties {
  readonly minimum: Int64 | null;
  readonly maximum: Int64 | null;
  readonly warnBelow: WarningLevel | null;
  readonly warnAbove: WarningLevel | null;
  /** It counts only while the prefixes of the key have a rate, so that no key rule changes when its counter ends. */
  readonly rate: Rate;
}

/** A missing property comes from the prefixes of the key. Null switches off what they say. */
export type KeyRule = { readonly [Name in keyof Properties]?: Properties[Name] | undefined };

/** A missing property stays as it is, and "rule" leaves it to the prefixes again. */
export type KeyRuleChange = { readonly [Name in keyof Properties]?: Properties[Name] | "rule" | undefined };

const codecs: { readonly [Name in keyof Properties]: Codec<Properties[Name]> } = {
  minimum: int64OrNull,
  maximum: int64OrNull,
  warnBelow: codec.nullable(warningLevelCodec),
  warnAbove: codec.nullable(warningLevelCodec),
  rate: rateCodec,
};

const names = Object.keys(codecs) as (keyof Properties)[];

/** The properties of version 1.0. The first byte has `hasRate` if a rate follows them. */
const firstNames = names.filter((name) => name !== "rate");
const hasRate = 4;

/** For each property: 0 if it is missing, 1 for "rule", or 2 and its value. */
export const keyRuleCodec: Codec<KeyRuleChange> = {
  bytesMin: firstNames.length,
  write(writer, change) {
    const flag = change.rate === undefined ? 0 : hasRate;
    for (const name of flag === 0 ? firstNames : names) {
      const value = change[name];
      const tag = value === undefined ? 0 : value === "rule" ? 1 : 2;
      writer.u8(name === "minimum" ? tag | flag : tag);
      if (tag === 2) (codecs[name] as Codec<unknown>).write(writer, value);
    }
  },
  read(reader) {
    const change: Record<string, unknown> = {};
    const first = reader.u8();
    for (const name of (first & hasRate) === 0 ? firstNames : names) {
      const tag = name === "minimum" ? first & ~hasRate : reader.u8();
      if (tag > 2) throw new DecodeError(`tag ${tag} in the rule of a key`);
      if (tag > 0) change[name] = tag === 1 ? "rule" : codecs[name].read(reader);
    }
    return change;
  },
};

export function isEmptyRule(rule: KeyRuleChange): boolean {
  return names.every((name) => rule[name] === undefined);
}

export function changedRule(rule: KeyRule, change: KeyRuleChange): KeyRule {
  const next: Record<string, unknown> = {};
  for (const name of names) {
    if (change[name] !== "rule") next[name] = change[name] === undefined ? rule[name] : change[name];
  }
  return next;
}

export function warns({ warnBelow = null, warnAbove = null }: Pick<KeyRule, "warnBelow" | "warnAbove">): boolean {
  return warnBelow !== null || warnAbove !== null;
}

/** Returns what holds for a key with the rule `own`, whose prefixes say `inherited`. */
export function withKeyRule(inherited: EffectiveRule, own: KeyRule): EffectiveRule {
  const rate = inherited.rate && (own.rate ?? inherited.rate);
  const inheritedMaximum =
    inherited.namesMaximum || rate === inherited.rate ? inherited.maximum : (rate as Rate).amount;
  return {
    minimum: own.minimum === undefined ? inherited.minimum : own.minimum,
    maximum: own.maximum === undefined ? inheritedMaximum : own.maximum,
    onlyUp: inherited.onlyUp,
    overdraft: inherited.overdraft,
    retentionMs: inherited.retentionMs,
    refusalRetentionMs: inherited.refusalRetentionMs,
    window: inherited.window,
    rate,
    keep: inherited.keep,
    warnBelow: own.warnBelow === undefined ? inherited.warnBelow : own.warnBelow,
    warnAbove: own.warnAbove === undefined ? inherited.warnAbove : own.warnAbove,
    times: inherited.times,
    book: inherited.book,
    planned: inherited.planned,
    namesMaximum: inherited.namesMaximum || own.maximum !== undefined,
    sources: inherited.sources,
  };
}

// The usual rule is one safe integer, which takes no memory outside its entry: the maximum plus one, or 0 if it has none.
// With a minimum of 0, the number is stored as its complement.
const amountEnd = Number.MAX_SAFE_INTEGER - 1;

const writer = new ByteWriter(64);
const reader = new ByteReader();

export function packKeyRule(rule: KeyRule): number | Uint8Array {
  const packed = asNumber(rule);
  if (packed !== undefined) return packed;
  writer.reset();
  keyRuleCodec.write(writer, rule);
  return writer.copy();
}

function asNumber({ minimum, maximum, warnBelow, warnAbove, rate }: KeyRule): number | undefined {
  if (
    warnBelow !== undefined ||
    warnAbove !== undefined ||
    rate !== undefined ||
    (minimum !== undefined && minimum !== 0)
  )
    return undefined;
  if (maximum !== undefined && (typeof maximum !== "number" || maximum < 0 || maximum >= amountEnd)) return undefined;
  const packed = maximum === undefined ? 0 : maximum + 1;
  return minimum === undefined ? packed : -1 - packed;
}

export function unpackKeyRule(stored: Int64 | Uint8Array): KeyRule {
  if (typeof stored === "object") {
    reader.reset(stored);
    return keyRuleCodec.read(reader) as KeyRule;
  }
  const packed = stored < 0 ? -1 - Number(stored) : Number(stored);
  return { minimum: stored < 0 ? 0 : undefined, maximum: packed === 0 ? undefined : packed - 1 };
}
