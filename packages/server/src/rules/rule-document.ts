/**
 * Converts rules from and to JSON and YAML documents. Their values are the words of `Q.RULE SET`, so both forms are
 * validated alike.
 */
import type { Rule, RuleProperties } from "@quipu/state";
import { encodeUtf8 } from "@quipu/protocol";
import { z } from "zod";
import { readRuleWords, wordsOfRule } from "./rule-words.ts";
import { levelText } from "./warning-words.ts";

const value = (what: string): z.ZodOptional<z.ZodString> =>
  z.string().max(100).optional().describe(`${what}; "none" switches off what a shorter prefix says`);
const flag = (what: string): z.ZodOptional<z.ZodBoolean> => z.boolean().optional().describe(what);

const properties = {
  min: value("Lower bound, a signed 64-bit integer in decimal"),
  max: value("Upper bound"),
  every: value(
    "The counter begins anew in each window: minute, hour, day, week, month, year, or a duration such as 90s",
  ),
  zone: z.string().max(100).optional().describe("Time zone of the windows, such as Europe/Berlin; default UTC"),
  from: z.string().max(100).optional().describe("A date on which a window begins, such as 2027-01-17"),
  warnBelow: value("Warn when the value falls below this, an integer or a part of the maximum such as 10%"),
  warnAbove: value("Warn when the value rises above this"),
  onlyUp: flag("The counter may only grow"),
  overdraft: flag("Settling a hold may pass the bounds"),
  retention: value("How long idempotency keys are remembered, such as 7d; at least 10m"),
  refusals: value("How long refusals of requests with an idempotency key are repeated, such as 5m; at least 1m"),
};

/** A rule in a document. A missing property is inherited from the next shorter prefix that has it. */
export interface RuleDocument {
  readonly prefix: string;
  readonly min?: string | undefined;
  readonly max?: string | undefined;
  readonly every?: string | undefined;
  readonly zone?: string | undefined;
  readonly from?: string | undefined;
  readonly warnBelow?: string | undefined;
  readonly warnAbove?: string | undefined;
  readonly onlyUp?: boolean | undefined;
  readonly overdraft?: boolean | undefined;
  readonly retention?: string | undefined;
  readonly refusals?: string | undefined;
}

export const ruleSchema: z.ZodType<RuleDocument> = z
  .strictObject({
    prefix: z.string().describe("What the keys begin with; the empty one stands for all keys"),
    ...properties,
  })
  .meta({ id: "Rule" });

/** The keyword of `Q.RULE SET` for each property, in an order that the command accepts. */
const words: readonly (readonly [name: Exclude<keyof RuleDocument, "prefix">, word: string])[] = [
  ["min", "MIN"],
  ["max", "MAX"],
  ["every", "EVERY"],
  ["zone", "ZONE"],
  ["from", "FROM"],
  ["warnBelow", "WARN BELOW"],
  ["warnAbove", "WARN ABOVE"],
  ["onlyUp", "ONLYUP"],
  ["overdraft", "OVERDRAFT"],
  ["retention", "RETENTION"],
  ["refusals", "REFUSALS"],
];

/** Parses the properties of a document. Throws a Refusal if they are not a valid rule. */
export function propertiesOf(document: RuleDocument, nowMs: number): RuleProperties {
  const written = words.flatMap(([name, word]) => {
    const given = document[name];
    if (given === undefined) return [];
    return typeof given === "string" ? [...word.split(" "), given] : given ? [word] : [word, "NONE"];
  });
  return readRuleWords(written.map(encodeUtf8), 0, nowMs).properties;
}

export function documentOf(rule: Rule): RuleDocument {
  const document: Record<string, string | boolean> = { prefix: new TextDecoder().decode(rule.prefix) };
  const written = wordsOfRule(rule);
  for (const [name, word] of words) {
    const at = written.indexOf(word);
    if (at < 0) continue;
    const next = written[at + 1] ?? "";
    const isFlag = name === "onlyUp" || name === "overdraft";
    document[name] = isFlag ? next !== "NONE" : next === "NONE" ? "none" : next;
  }
  for (const name of ["warnBelow", "warnAbove"] as const) {
    const level = rule[name];
    if (level !== undefined) document[name] = level === null ? "none" : levelText(level);
  }
  return document as unknown as RuleDocument;
}
