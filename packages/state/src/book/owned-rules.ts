/** The rules that belong to plans, and what other changes of rules may do to them. */
import { escapedName, QuipuError } from "@quipu/core";
import { textOutcome } from "@quipu/tables/common/outcome";
import { beginsWith, compareBytes } from "@quipu/tables/common/store-key";
import { type Limit, limitSuffixes, type PlanBook } from "@quipu/tables/rules/plans";
import type { Rule, RuleProperties } from "@quipu/tables/rules/rule";
import { isSameWindow } from "@quipu/tables/rules/window";

/** The counters of one part of a limit. */
export interface Head {
  /** The bytes before the hash tag of their keys, and the prefix of their rule. */
  readonly prefix: Uint8Array;
  readonly limit: Limit;
  readonly part: keyof typeof limitSuffixes | "credit";
}

export type BookRule = Rule & { readonly plans: PlanBook };

export const hasPlans = (rule: Rule): rule is BookRule => rule.plans !== undefined;

export const isAt =
  (prefix: Uint8Array) =>
  (each: { readonly prefix: Uint8Array }): boolean =>
    compareBytes(each.prefix, prefix) === 0;

/** Returns the heads of these limits, the newest limit first. Of several with one prefix, only the newest is listed. */
export function headsOf(prefix: Uint8Array, limits: readonly Limit[]): readonly Head[] {
  const heads = new Map<string, Head>();
  for (const limit of limits.toSorted((left, right) => right.number - left.number)) {
    const parts: Head["part"][] =
      limit.kind === "allowance" ? ["own", "refused", "paid", "debt", "unconfirmed"] : ["own", "refused"];
    for (const part of limit.credit === "" ? parts : [...parts, "credit" as const]) {
      const name = part === "credit" ? limit.credit + limitSuffixes.own : limit.name + limitSuffixes[part];
      if (!heads.has(name))
        heads.set(name, { prefix: Uint8Array.of(...prefix, ...textOutcome(name).value), limit, part });
    }
  }
  return [...heads.values()];
}

/** The properties that plans decide for their counters, with the words of `Q.RULE SET`. Users may set the others. */
const ownedWords = {
  minimum: "MIN",
  maximum: "MAX",
  window: "EVERY",
  rate: "RATE",
  keep: "KEEP",
  onlyUp: "ONLYUP",
  overdraft: "OVERDRAFT",
} as const;

type Owned = keyof typeof ownedWords;
export type OwnedProperties = Required<Pick<RuleProperties, Owned>>;

const owned = Object.keys(ownedWords) as Owned[];

/** Ignores the offsets of zones, which nodes renew. */
function isSame(name: Owned, left: RuleProperties | undefined, right: RuleProperties | undefined): boolean {
  if (name === "window" && left?.window && right?.window) return isSameWindow(left.window, right.window);
  if (name === "rate" && left?.rate && right?.rate)
    return left.rate.amount === right.rate.amount && left.rate.intervalMs === right.rate.intervalMs;
  return left?.[name] === right?.[name];
}

/** Returns the word of a property that the rule sets, and to another value than `wanted` does. */
export function contradictionOf(rule: Rule, wanted: RuleProperties): string | undefined {
  const name = owned.find((each) => rule[each] !== undefined && !isSame(each, rule, wanted));
  return name && ownedWords[name];
}

/** Returns the word of a property that a rule for only some of these counters must not have. */
export function misfitOf(rule: Rule, { limit, part }: Head): string | undefined {
  const isFree = (name: Owned): boolean =>
    name === "maximum"
      ? part === "own" || part === "paid" || part === "credit"
      : name === "rate" && rule.rate !== null && part === "own" && limit.kind === "rate";
  const name = owned.find((each) => rule[each] !== undefined && !isFree(each));
  return name && ownedWords[name];
}

export const isWithin = (rule: Rule, head: Head): boolean =>
  rule.prefix.length > head.prefix.length && beginsWith(rule.prefix, head.prefix);

/**
 * Throws INVALID_ARGUMENT if a change of the rules of one database would break plans. Plans that were compiled for `next`
 * bring their own rules, and are not checked again.
 */
export function refuseHarmToPlans(present: readonly Rule[], next: readonly Rule[]): void {
  for (const { prefix, plans } of present.filter(hasPlans)) {
    const name = escapedName(prefix);
    const kept = next.find(isAt(prefix));
    if (kept === undefined || !hasPlans(kept))
      throw new QuipuError("INVALID_ARGUMENT", `the rule of ${name} holds its plans; remove them with Q.PLANS DEL`);
    if (kept.plans !== plans) continue;
    const near = (rules: readonly Rule[]): readonly Rule[] => rules.filter((rule) => beginsWith(rule.prefix, prefix));
    const [before, after] = [near(present), near(next)];
    for (const head of headsOf(prefix, plans.limits)) {
      const [old, rule] = [before.find(isAt(head.prefix)), after.find(isAt(head.prefix))];
      // An export has the rule for the refusals of a limit that is enforced by now, and its plans do not bring that rule.
      const isUnused = head.part === "refused" && old === undefined;
      const changed = isUnused ? undefined : owned.find((each) => !isSame(each, old, rule));
      const longer = after.find((each) => isWithin(each, head) && misfitOf(each, head) !== undefined);
      const [word, at] = changed ? [ownedWords[changed], head] : [longer && misfitOf(longer, head), longer];
      if (at === undefined) continue;
      throw new QuipuError(
        "INVALID_ARGUMENT",
        `the plans of ${name} decide ${word} for keys that start with ${escapedName(at.prefix)}; change the plans file and apply it (quipu plans apply)`,
      );
    }
  }
}

/**
 * Returns `next` with the plans of `present`, and with the properties that they decide wherever `next` does not name them.
 * So a file of rules, which replaces whole rules, need not repeat what belongs to plans.
 */
export function keepingPlans(present: readonly Rule[], next: readonly Rule[]): readonly Rule[] {
  const rules = [...next];
  const keep = (rule: Rule): void => {
    const at = rules.findIndex(isAt(rule.prefix));
    if (at < 0) rules.push(rule);
    else rules[at] = { ...rule, ...rules[at] };
  };
  for (const { database, prefix, plans } of present.filter(hasPlans)) {
    keep({ database, prefix, plans });
    for (const head of headsOf(prefix, plans.limits)) {
      const rule = present.find(isAt(head.prefix));
      if (rule === undefined) continue;
      const entries = owned.filter((name) => rule[name] !== undefined).map((name) => [name, rule[name]] as const);
      if (entries.length > 0) keep({ database, prefix: rule.prefix, ...Object.fromEntries(entries) });
    }
  }
  return rules;
}
