/** The rules as the documentation describes them: each property from the longest prefix that has it. */
import type { KeyRule } from "@quipu/tables/rules/key-rule";
import type { Rate } from "@quipu/tables/rules/rate";
import type { Rule, RuleList, RuleProperties } from "@quipu/tables/rules/rule";
import { hashOf, textOf } from "./text.ts";

/** The value of a property for a key, or undefined. */
export function ruled<Name extends keyof RuleProperties>(
  list: RuleList,
  database: number,
  key: string,
  property: Name,
): RuleProperties[Name] | undefined {
  return longestWith(list, database, key, property)?.[property];
}

export interface Bounds {
  readonly minimum: bigint | undefined;
  readonly maximum: bigint | undefined;
}

export function longestWith(
  { rules }: RuleList,
  database: number,
  key: string,
  property: keyof RuleProperties,
): Rule | undefined {
  if (database >= 32) {
    // A field has the rule of its hash, but only the hash expires, and no field drains.
    const hash = hashOf(database, key);
    return property === "window" || property === "rate"
      ? undefined
      : longestWith({ version: 0, rules }, hash.database, hash.key, property);
  }
  return rules
    .filter(
      (rule) =>
        rule.database === database &&
        rule[property] !== undefined &&
        rule.prefix.every((byte, at) => key.charCodeAt(at) === byte),
    )
    .toSorted((left, right) => right.prefix.length - left.prefix.length)[0];
}

export function rateOf(list: RuleList, database: number, key: string, own: KeyRule | undefined): Rate | undefined {
  const rate = ruled(list, database, key, "rate");
  return rate ? (own?.rate ?? rate) : undefined;
}

/** Returns the bounds in force for a key with the rule `own`. */
export function boundsOf(list: RuleList, database: number, key: string, own: KeyRule | undefined): Bounds {
  const end = (property: "minimum" | "maximum"): bigint | undefined => {
    const given = own?.[property] === undefined ? ruled(list, database, key, property) : own[property];
    const burst = property === "maximum" ? rateOf(list, database, key, own)?.amount : undefined;
    const bound = given === undefined ? (burst ?? null) : given;
    return bound === null ? undefined : BigInt(bound);
  };
  return { minimum: end("minimum"), maximum: end("maximum") };
}

export function isOutside(value: bigint, { minimum, maximum }: Bounds): boolean {
  return (minimum !== undefined && value < minimum) || (maximum !== undefined && value > maximum);
}

/** A list may name each prefix once, and must leave room between bounds, also where they come from two prefixes. */
export function isUsable(list: RuleList): boolean {
  return list.rules.every((rule, index) => {
    const { database, prefix } = rule;
    const { minimum, maximum } = boundsOf(list, database, textOf(prefix), undefined);
    const isTwice = list.rules.some(
      (other, at) => at !== index && other.database === database && textOf(other.prefix) === textOf(prefix),
    );
    const of = <Name extends keyof RuleProperties>(name: Name) => ruled(list, database, textOf(prefix), name);
    if (of("rate") ? of("window") || of("onlyUp") || of("keep") : of("window")?.fromFirstUse && of("onlyUp"))
      return false;
    const retentions = [rule.retentionMs ?? 0, rule.refusalRetentionMs ?? 0];
    if (Math.max(...retentions) > 366 * 86_400_000 || (rule.keep ?? 0) > 1_000) return false;
    return database < 16 && !isTwice && !(minimum !== undefined && maximum !== undefined && minimum > maximum);
  });
}
