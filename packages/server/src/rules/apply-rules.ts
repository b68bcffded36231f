/** Sets the rules of a database to those in a document. Implements `quipu rules apply` and `PUT /v1/rules`. */
import { QuipuError } from "@quipu/core";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import { changeRules, presentMsOf, type RulesPort } from "@quipu/shard";
import type { Rule } from "@quipu/state";
import { Refusal } from "@quipu/state/redis";
import { propertiesOf, type RuleDocument } from "./rule-document.ts";
import { checkPrefix, ruleText } from "./rule-words.ts";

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
  if (wanted.size < rules.length) throw new QuipuError("INVALID_ARGUMENT", "a prefix comes twice");
  let differences: readonly RuleDifference[] = [];
  const change = (present: readonly Rule[]): readonly Rule[] => {
    const stays = ({ prefix }: Rule): boolean => {
      const name = decodeUtf8(prefix);
      return !wanted.has(name) && (prune === undefined || !name.startsWith(prune));
    };
    const next = [...present.filter(stays), ...wanted.values()];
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
