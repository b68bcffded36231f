/** Turns a checked plans file into rules: the book at its prefix, and an ordinary rule for each part of each limit. */
import { escapedName, type PlansFile } from "@quipu/core";
import type { Database } from "@quipu/tables/common/keys";
import { beginsWith, compareBytes } from "@quipu/tables/common/store-key";
import { type Limit, type PlanBook, planLimits, type PlanTerms } from "@quipu/tables/rules/plans";
import type { Rule } from "@quipu/tables/rules/rule";
import { RuleSet } from "@quipu/tables/rules/rule-set";
import { dayMs, type Window } from "@quipu/tables/rules/window";
import { localAnchorOf, onlyUtc, type WindowMeaning, windowMeant, type Zones } from "@quipu/tables/rules/words";
import { type CheckedLimit, type CheckedPlans, checkPlans } from "./check-plans.ts";
import { badPlans } from "./file-values.ts";
import {
  type BookRule,
  contradictionOf,
  hasPlans,
  type Head,
  headsOf,
  isAt,
  isWithin,
  misfitOf,
  type OwnedProperties,
} from "./owned-rules.ts";

export interface CompileOptions {
  readonly database: Database;
  readonly nowMs: number;
  readonly zones: Zones;
  /** The retired plans that are known to have no customers. They are forgotten. */
  readonly emptyPlans: readonly string[];
}

export interface CompiledPlans {
  /** The rules of the database. The array that was given, if the file is already in force. */
  readonly rules: readonly Rule[];
  /** The counters that must not exist yet, because the plans would reset them, or misread their values. */
  readonly claimed: readonly Head[];
}

/** The window in which the refusals of an unenforced limit are counted. */
const refusedWindow: WindowMeaning = { unit: "ms", count: 30 * dayMs, zone: "UTC", localMs: 0, start: "first-use" };

/** Each property is named, so that no shorter prefix can impose it. */
const plain: OwnedProperties = {
  minimum: null,
  maximum: null,
  window: null,
  rate: null,
  keep: null,
  onlyUp: false,
  overdraft: false,
};

export function bookAt(rules: readonly Rule[], prefix: Uint8Array): PlanBook | undefined {
  return rules.filter(hasPlans).find(isAt(prefix))?.plans;
}

/** Returns the rules of a database with these plans, which may use no zone but UTC. It looks at no customer or counter. */
export function withPlans(rules: readonly Rule[], database: Database, file: PlansFile): readonly Rule[] {
  return compilePlans(rules, checkPlans(file, onlyUtc), { database, nowMs: 0, zones: onlyUtc, emptyPlans: [] }).rules;
}

/** `present` are the rules of the database. Throws INVALID_ARGUMENT if the plans do not fit them. */
export function compilePlans(present: readonly Rule[], checked: CheckedPlans, options: CompileOptions): CompiledPlans {
  const { prefix } = checked;
  const old = bookAt(present, prefix);
  if (old !== undefined && compareBytes(old.source, checked.source) === 0) return { rules: present, claimed: [] };
  if (old === undefined) refuseNested(present, prefix);
  const all = [...checked.plans.values(), checked.shared].flat();
  const plans = bookOf(checked, all, old, options.emptyPlans);
  const [oldHeads, heads] = [headsOf(prefix, old?.limits ?? []), headsOf(prefix, plans.limits)];
  const dropped = oldHeads.filter((head) => !heads.some(isAt(head.prefix)));
  const rules = present.filter((rule) => !dropped.some(isAt(rule.prefix)));
  const put = (at: Uint8Array, properties: Partial<Rule>): void => {
    const index = rules.findIndex(isAt(at));
    rules[index < 0 ? rules.length : index] = {
      ...rules[index],
      database: options.database,
      prefix: at,
      ...properties,
    };
  };
  const windowOf = windowMaker(options);
  const claimed: Head[] = [];
  for (const head of heads) {
    const uses = all.filter(({ name }) => name === head.limit.name);
    // A limit that no plan has any more keeps its rules, for open passes and for invoices.
    if (uses[0] === undefined) continue;
    const rule = present.find(isAt(head.prefix));
    const wanted = propertiesOf(head, uses, (meaning) => windowOf(meaning, rule?.window ?? null));
    const before = oldHeads.find(isAt(head.prefix));
    refuseOtherRules(present, head, uses[0].path, before === undefined ? wanted : undefined);
    if (isClaimed(present, head, before, options.database)) claimed.push(head);
    if (head.part !== "refused" || uses.some(({ terms }) => !terms.isEnforced)) put(head.prefix, wanted);
  }
  put(prefix, { plans });
  return { rules, claimed };
}

/** Returns the rules without a book, and without the rules of its counters. */
export function withoutPlans(present: readonly Rule[], prefix: Uint8Array): readonly Rule[] {
  const book = bookAt(present, prefix);
  if (book === undefined) return present;
  const heads = headsOf(prefix, book.limits);
  return present.flatMap((rule) => {
    if (!isAt(prefix)(rule)) return heads.some((head) => beginsWith(rule.prefix, head.prefix)) ? [] : [rule];
    const { database, prefix: at, ...properties } = rule;
    const others = Object.entries(properties).filter(([name]) => name !== "plans");
    return others.length === 0 ? [] : [{ database, prefix: at, ...Object.fromEntries(others) }];
  });
}

interface GroupedRules {
  /** `own` is the rule with the book, and the rules of its counters. */
  readonly books: readonly { readonly book: BookRule; readonly own: readonly Rule[] }[];
  readonly others: readonly Rule[];
}

export function groupedByPlans(all: readonly Rule[]): GroupedRules {
  const books = all.filter(hasPlans).map((book) => {
    const { database, prefix, plans } = book;
    const prefixes = [{ prefix }, ...headsOf(prefix, plans.limits)];
    return { book, own: all.filter((rule) => rule.database === database && prefixes.some(isAt(rule.prefix))) };
  });
  const owned = new Set(books.flatMap(({ own }) => own));
  return { books, others: all.filter((rule) => !owned.has(rule)) };
}

/**
 * Returns the change of a database's rules that adds a book of an export, with its own rules. Its passes name limits by
 * their numbers, so plans that the database has must have the same ones. The change throws INVALID_ARGUMENT.
 */
export function withImportedPlans(book: BookRule, own: readonly Rule[]): (present: readonly Rule[]) => readonly Rule[] {
  return (present) => {
    const old = bookAt(present, book.prefix);
    if (old === undefined) {
      refuseNested(present, book.prefix);
      return [...present.filter((rule) => !own.some(isAt(rule.prefix))), ...own];
    }
    const hasSame = (limit: Limit): boolean =>
      old.limits.some((each) => JSON.stringify(each) === JSON.stringify(limit));
    if (book.plans.limits.every(hasSame)) return present;
    const advice = "delete them with quipu plans delete, or import into an empty server";
    throw badPlans("prefix", `${escapedName(book.prefix)} already has plans with other limits; ${advice}`);
  };
}

function refuseNested(present: readonly Rule[], prefix: Uint8Array): void {
  const other = present.find(
    (rule) => hasPlans(rule) && (beginsWith(rule.prefix, prefix) || beginsWith(prefix, rule.prefix)),
  );
  if (other !== undefined)
    throw badPlans("prefix", `${escapedName(other.prefix)} has plans too, and neither prefix may begin with the other`);
}

function bookOf(
  checked: CheckedPlans,
  all: readonly CheckedLimit[],
  old: PlanBook | undefined,
  emptyPlans: readonly string[],
): PlanBook {
  const limits = limitsAfter(old?.limits ?? [], all);
  const numbers = new Map(limits.map(({ name, number }) => [name, number]));
  // The counters of a limit follow its latest definition, so no plan can keep an earlier one.
  const latest = new Set(numbers.values());
  const retired = (old?.plans ?? [])
    .filter(({ name, isRetired }) => !checked.plans.has(name) && !(isRetired && emptyPlans.includes(name)))
    .map((plan) => ({ ...plan, isRetired: true, terms: plan.terms.filter(({ limit }) => latest.has(limit)) }));
  if (checked.plans.size + retired.length > planLimits.plansMax) {
    const advice = "remove plans in one step, and add the new ones in the next";
    throw badPlans(
      "plans",
      `with the ${retired.length} removed ones, they are more than ${planLimits.plansMax}; ${advice}`,
    );
  }
  const termsOf = (listed: readonly CheckedLimit[]): readonly PlanTerms[] =>
    listed.map(({ name, terms }) => ({ limit: numbers.get(name) as number, ...terms }));
  const listed = [...checked.plans].map(([name, each]) => ({ name, isRetired: false, terms: termsOf(each) }));
  const [plans, shared] = [[...listed, ...retired], termsOf(checked.shared)];
  const inUse = new Set([shared, ...plans.map(({ terms }) => terms)].flat().map(({ limit }) => limit));
  return {
    limits: fitting(limits, inUse),
    plans,
    shared,
    defaultPlan: checked.file.default ?? null,
    source: checked.source,
  };
}

/** Returns the old limits and the new ones, in the order of their numbers. */
function limitsAfter(old: readonly Limit[], all: readonly CheckedLimit[]): readonly Limit[] {
  const limits = [...old];
  for (const name of new Set(all.map((each) => each.name))) {
    const uses = all.filter((each) => each.name === name);
    const { path, kind, meter, per, credit, followsPeriod } =
      uses.find((each) => each.credit !== "") ?? (uses[0] as CheckedLimit);
    if (old.some((each) => each.credit === name))
      throw badPlans(path, `${name} has been the name of credit; use a new name`);
    if (old.some((each) => each.name === credit))
      throw badPlans(`${path}.then`, `${credit} has been the name of a limit; use a new name`);
    const at = limits.findLastIndex((each) => each.name === name);
    const before = limits[at];
    const next = { name, kind, meter, per, credit: credit || (before?.credit ?? ""), followsPeriod };
    const change = before && changeOf(before, next);
    if (change !== undefined && before?.kind === "allowance")
      throw badPlans(
        path,
        `the allowance ${name} cannot change ${change}, because usage would be lost or given twice; use a new name`,
      );
    if (before !== undefined && change === undefined) limits[at] = { ...next, number: before.number };
    else limits.push({ ...next, number: (limits.at(-1)?.number ?? 0) + 1 });
  }
  return limits;
}

function changeOf(before: Limit, next: Omit<Limit, "number">): string | undefined {
  const field = (["kind", "meter", "per"] as const).find((name) => before[name] !== next[name]);
  if (field !== undefined) return `its ${field}`;
  if (before.followsPeriod !== next.followsPeriod) return "whether it has every: period";
  return before.credit !== "" && before.credit !== next.credit ? "its credit" : undefined;
}

/** Drops the oldest unused limits while there are too many. The last one stays, so that its number is not used again. */
function fitting(limits: readonly Limit[], inUse: ReadonlySet<number>): readonly Limit[] {
  const excess = Math.max(0, limits.length - planLimits.limitsMax);
  const unused = limits.slice(0, -1).filter(({ number, kind }) => !inUse.has(number) && kind !== "allowance");
  if (unused.length < excess) {
    const earlier = "with those of removed plans and all earlier allowances";
    throw badPlans(
      "plans",
      `${earlier}, there would be more than ${planLimits.limitsMax} limits; use earlier names again`,
    );
  }
  return limits.filter((limit) => !unused.slice(0, excess).includes(limit));
}

/** Returns a function that makes windows. A present one with the same meaning stays, with the offsets that nodes renew. */
function windowMaker({ nowMs, zones }: CompileOptions): (meaning: WindowMeaning, present: Window | null) => Window {
  // Reading the offsets of a zone takes milliseconds.
  const made = new Map<string, Window>();
  return (meaning, present) => {
    if (present !== null && means(present, meaning)) return present;
    const name = JSON.stringify(meaning);
    const window = made.get(name) ?? windowMeant(meaning, nowMs, zones);
    made.set(name, window);
    return window;
  };
}

function means(window: Window, { unit, count, zone, localMs, start }: WindowMeaning): boolean {
  if ((window.fromFirstUse === true) !== (start === "first-use")) return false;
  return window.unit === unit && window.count === count && window.zone === zone && localAnchorOf(window) === localMs;
}

/** The maximum comes from the customer's plan. So does the rate: the one here only makes the counters drain. */
function propertiesOf(
  { part }: Head,
  uses: readonly CheckedLimit[],
  windowOf: (meaning: WindowMeaning) => Window,
): OwnedProperties {
  if (part === "credit") return { ...plain, minimum: 0, overdraft: true };
  if (part === "refused") return { ...plain, window: windowOf(refusedWindow) };
  const { window, keep, terms } = uses[0] as CheckedLimit;
  return { ...plain, window: window && windowOf(window), keep, rate: terms.rate };
}

/** Throws if a user's rule for these counters does not fit. `wanted` is given if they did not belong to the plans so far. */
function refuseOtherRules(
  present: readonly Rule[],
  head: Head,
  path: string,
  wanted: OwnedProperties | undefined,
): void {
  for (const rule of present) {
    const word = isWithin(rule, head)
      ? misfitOf(rule, head)
      : wanted && isAt(head.prefix)(rule) && contradictionOf(rule, wanted);
    if (typeof word === "string")
      throw badPlans(
        path,
        `the rule of ${escapedName(rule.prefix)} sets ${word} for its counters; delete that rule, or use another name or prefix`,
      );
  }
}

function isClaimed(present: readonly Rule[], head: Head, before: Head | undefined, database: Database): boolean {
  const { kind } = head.limit;
  // What a quota has counted would take slots forever, or be billed.
  if (before !== undefined)
    return head.part === "own" && before.limit.kind !== kind && (kind === "slots" || kind === "allowance");
  if (head.part !== "credit") return true;
  // Balances that exist become the customers' credit, unless their rule made them something else.
  const { window, rate, onlyUp } = new RuleSet({ version: 0, rules: present }).ruleFor(database, head.prefix);
  return window !== null || rate !== null || onlyUp;
}
