/** Models the plan of each customer, and the rule that it gives the customer's counters. */
import type { KeyRule } from "@quipu/tables/rules/key-rule";
import type { Limit, PlanBook, PlanTerms } from "@quipu/tables/rules/plans";
import type { Rule, RuleList } from "@quipu/tables/rules/rule";
import { textOf } from "./text.ts";

/** The members of the model's state that say who has which plan. */
interface State {
  readonly rules: RuleList;
  readonly plans: ReadonlyMap<string, string>;
}

/** A customer of a book, or its shared limits. */
export interface Customer {
  readonly database: number;
  readonly prefix: string;
  /** With its braces. */
  readonly tag: string;
  readonly book: PlanBook;
  /** Undefined if it has no plan, and the book has no default. */
  readonly plan: { readonly name: string; readonly terms: readonly PlanTerms[] } | undefined;
}

export const sharedTag = "{:shared}";

function bookRuleOf({ rules }: State, database: number, key: string): Rule | undefined {
  return rules.rules.find((each) => each.plans && each.database === database && key.startsWith(textOf(each.prefix)));
}

/** Returns the customer to whom a key under the prefix of a book belongs. */
export function customerOf(state: State, database: number, key: string): Customer | undefined {
  const rule = bookRuleOf(state, database, key);
  const tag = /\{[^}]+\}/.exec(key)?.[0];
  if (!rule?.plans || tag === undefined) return undefined;
  const [prefix, book] = [textOf(rule.prefix), rule.plans];
  const name = state.plans.get(`${database}/${prefix}${tag}`) ?? book.defaultPlan;
  const plan =
    tag === sharedTag ? { name: "shared", terms: book.shared } : book.plans.find((each) => each.name === name);
  return { database, prefix, tag, book, plan };
}

export function limitOf({ book }: Customer, number: number): Limit {
  return book.limits.find((each) => each.number === number) as Limit;
}

/** Returns the limit that a key counts for. Of several with one name, that is the newest. */
export function plannedLimit(state: State, database: number, key: string): Limit | undefined {
  const rule = bookRuleOf(state, database, key);
  const name = rule && /^([\w-]+)(\.paid|\.debt|\.unconfirmed)?:/.exec(key.slice(rule.prefix.length))?.[1];
  return rule?.plans?.limits.findLast((each) => each.name === name);
}

/** Returns what the customer's plan says about a key, in the form of a key rule. */
export function plannedRule(state: State, database: number, key: string): KeyRule {
  const limit = plannedLimit(state, database, key);
  const terms = limit && customerOf(state, database, key)?.plan?.terms.find((each) => each.limit === limit.number);
  if (terms === undefined || /\.(debt|unconfirmed):\{/.test(key)) return {};
  if (key.includes(".paid:{")) return { maximum: terms.paidMax };
  return terms.rate === null ? { maximum: terms.size } : { maximum: terms.size, rate: terms.rate };
}
