/**
 * Converts rules from and to JSON and YAML documents. Their values are the words of `Q.RULE SET`, so both forms are
 * validated alike.
 */
import { type Frozen, QuipuError } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import { changeRules, presentMsOf, type RulesPort } from "@quipu/shard";
import { keepingPlans, type Rule, type RuleProperties } from "@quipu/state";
import { Refusal } from "@quipu/state/redis";
import { z } from "zod";
import { checkPrefix, levelText, readRuleWords, ruleText, wordsOfRule } from "./rule-words.ts";

const value = (what: string): z.ZodOptional<z.ZodString> =>
  z.string().max(100).optional().describe(`${what}; "none" overrides the setting of a shorter prefix`);
const flag = (what: string): z.ZodOptional<z.ZodBoolean> => z.boolean().optional().describe(what);

const properties = {
  min: value("Lower bound, as a signed 64-bit decimal integer"),
  max: value("Upper bound; with a rate, the burst, which defaults to the amount of one interval"),
  rate: value("The counter drains at this rate, such as 600/minute or 5/10s"),
  every: value(
    "The counter resets in each window: minute, hour, day, week, month, quarter, year, or a duration such as 90s",
  ),
  zone: z.string().max(100).optional().describe("Time zone of the windows, such as Europe/Berlin; default UTC"),
  from: z
    .string()
    .max(100)
    .optional()
    .describe(
      "A date on which a window starts, such as 2027-01-17, or first-use to start each window when its counter is created",
    ),
  keep: value("How many full periods to keep the usage of each closed window, such as 12"),
  warnBelow: value("Warn when the value falls below this integer, or below a percentage of the maximum such as 10%"),
  warnAbove: value("Warn when the value rises above this"),
  onlyUp: flag("The counter can only increase"),
  overdraft: flag("Settling a hold may exceed the bounds"),
  retention: value("How long idempotency keys are remembered, such as 7d; at least 10m"),
  refusals: value("How long the rejection of a request with an idempotency key is remembered, such as 5m; at least 1m"),
};

/** A rule in a document. A missing property is inherited from the next shorter prefix that has it. */
export type RuleDocument = Frozen<z.infer<typeof ruleSchema>>;

export const ruleSchema = z
  .strictObject({
    prefix: z.string().describe("The key prefix; an empty prefix matches all keys"),
    ...properties,
  })
  .meta({ id: "Rule" });

/** The keyword of `Q.RULE SET` for each property, in an order that the command accepts. */
const words: readonly (readonly [name: Exclude<keyof RuleDocument, "prefix">, word: string])[] = [
  ["min", "MIN"],
  ["max", "MAX"],
  ["rate", "RATE"],
  ["every", "EVERY"],
  ["zone", "ZONE"],
  ["from", "FROM"],
  ["keep", "KEEP"],
  ["warnBelow", "WARN BELOW"],
  ["warnAbove", "WARN ABOVE"],
  ["onlyUp", "ONLYUP"],
  ["overdraft", "OVERDRAFT"],
  ["retention", "RETENTION"],
  ["refusals", "REFUSALS"],
];

/** Parses the properties of a document. Throws a Refusal if they are not a valid rule. */
function propertiesOf(document: RuleDocument, nowMs: number): RuleProperties {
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

// Sets the rules of a database to those in a document. Implements `quipu rules apply` and `PUT /v1/rules`.

export interface RuleRequest {
  readonly rules: readonly RuleDocument[];
  /** If set, the rules of all other prefixes that begin with this are deleted. */
  readonly prune?: string | undefined;
  /** If true, counters that break the rules are left as they are, and do not cause a refusal. */
  readonly force: boolean;
  /** If true, only reports what would change. */
  readonly dryRun: boolean;
}

/** The change of one prefix's rule. Null means that the prefix has no rule. */
export interface RuleDifference {
  readonly prefix: string;
  readonly before: string | null;
  readonly after: string | null;
}

export async function applyRules(
  port: RulesPort,
  database: number,
  { rules, prune, force, dryRun }: RuleRequest,
): Promise<readonly RuleDifference[]> {
  const wanted = new Map(rules.map((document) => [document.prefix, wantedRule(port, database, document)]));
  if (wanted.size < rules.length) throw new QuipuError("INVALID_ARGUMENT", "duplicate prefix");
  let differences: readonly RuleDifference[] = [];
  const change = (present: readonly Rule[]): readonly Rule[] => {
    const stays = ({ prefix }: Rule): boolean => {
      const name = decodeUtf8(prefix);
      return !wanted.has(name) && (prune === undefined || !name.startsWith(prune));
    };
    const next = keepingPlans(present, [...present.filter(stays), ...wanted.values()]);
    differences = differencesOf(present, next);
    return differences.length === 0 ? present : next;
  };
  await changeRules(port, { database, change, force, dryRun });
  return differences;
}

function wantedRule(port: RulesPort, database: number, document: RuleDocument): Rule {
  const prefix = encodeUtf8(document.prefix);
  try {
    checkPrefix(document.prefix);
    return { database, prefix, ...propertiesOf(document, presentMsOf(port.replica)) };
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    const reason = error.text.replace(/^ERR /, "");
    throw new QuipuError("INVALID_ARGUMENT", `rule ${JSON.stringify(document.prefix)}: ${reason}`);
  }
}

function differencesOf(present: readonly Rule[], next: readonly Rule[]): readonly RuleDifference[] {
  const texts = (rules: readonly Rule[]): Map<string, string> =>
    new Map(rules.map((rule) => [decodeUtf8(rule.prefix), ruleText(rule)]));
  const [before, after] = [texts(present), texts(next)];
  return [...new Set([...before.keys(), ...after.keys()])]
    .toSorted()
    .map((prefix) => ({ prefix, before: before.get(prefix) ?? null, after: after.get(prefix) ?? null }))
    .filter((difference) => difference.before !== difference.after);
}
