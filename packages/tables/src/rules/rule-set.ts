/**
 * Finds the rule for a key. Each property comes from the longest prefix that has it.
 *
 * All listed prefixes of a key are also prefixes of its longest listed prefix. So properties are resolved once for each
 * prefix, when the list changes.
 */
import { databaseCount, systemDatabase } from "../common/codec-fields.ts";
import { clientKeyOf, databaseEnd, firstFieldDatabase } from "../common/field-name.ts";
import { beginsWith, compareBytes } from "../common/store-key.ts";
import { Book, type PlannedCounters } from "./book.ts";
import { type Rule, type RuleList, type RuleProperties, rulesMax } from "./rule.ts";
import { haveSameChanges, isSameWindow, replaceWindow, type Window, WindowTimes } from "./window.ts";

/** The resolved properties for all keys with the same longest prefix. */
export interface EffectiveRule extends Required<Omit<RuleProperties, "plans">> {
  readonly times: WindowTimes | null;
  /** The plans of this prefix or a shorter one, and the limit of theirs that these keys count for. */
  readonly book: Book | null;
  readonly planned: PlannedCounters | null;
  /** True if a rule says `MAX`, even `MAX NONE`. */
  readonly namesMaximum: boolean;
  /** The prefix from which each property comes, unless the rule of the key itself has it. */
  readonly sources: { readonly [Name in keyof RuleProperties]?: Rule };
}

export const noRule: EffectiveRule = {
  minimum: null,
  maximum: null,
  onlyUp: false,
  overdraft: false,
  retentionMs: null,
  refusalRetentionMs: null,
  window: null,
  rate: null,
  keep: null,
  warnBelow: null,
  warnAbove: null,
  times: null,
  book: null,
  planned: null,
  namesMaximum: false,
  sources: {},
};

interface Entry {
  readonly prefix: Uint8Array;
  /** The next shorter prefix in the list. */
  readonly shorter: Entry | undefined;
  readonly rule: EffectiveRule;
  /** Index in {@link RuleSet.effective}. */
  readonly number: number;
}

export class RuleSet {
  readonly list: RuleList;
  /** The resolved rules. Index 0 is {@link noRule}. */
  readonly effective: readonly EffectiveRule[];
  /** Each flag is true if some rule has that property. Most lists have none, and then commands skip the check. */
  readonly hasOnlyUp: boolean;
  readonly hasRetention: boolean;
  /** Rates count too: both let the rule decide when a counter ends. */
  readonly hasWindows: boolean;
  readonly hasRates: boolean;
  readonly hasKeep: boolean;
  readonly hasWarnings: boolean;
  /** The entries by database, in the order of prefixes. Undefined for a database without rules. */
  readonly #entries: (readonly Entry[] | undefined)[] = new Array<undefined>(databaseEnd).fill(undefined);

  constructor(list: RuleList) {
    this.list = list;
    const effective = [noRule];
    for (let database = 0; database < databaseCount; database++) {
      const rules = list.rules.filter((rule) => rule.database === database);
      if (rules.length > 0) this.#entries[database] = entriesOf(rules, effective);
    }
    // The rule of a hash applies to each of its fields, except for windows, which end the whole hash, and rates.
    for (let database = 0; database < systemDatabase; database++) {
      const rules = list.rules.filter((rule) => rule.database === database);
      const ofFields = rules.map(ruleOfFields);
      if (rules.length > 0) this.#entries[firstFieldDatabase + database] = entriesOf(ofFields, effective);
    }
    this.effective = effective;
    this.hasOnlyUp = effective.some(({ onlyUp }) => onlyUp);
    this.hasWindows = effective.some(({ window, rate }) => window !== null || rate !== null);
    this.hasRates = effective.some(({ rate }) => rate !== null);
    this.hasKeep = effective.some(keepsWindows);
    this.hasWarnings = effective.some(({ warnBelow, warnAbove }) => warnBelow !== null || warnAbove !== null);
    this.hasRetention = effective.some(
      ({ retentionMs, refusalRetentionMs }) => retentionMs !== null || refusalRetentionMs !== null,
    );
  }

  has(database: number): boolean {
    return this.#entries[database] !== undefined;
  }

  /** Returns the index in {@link RuleSet.effective} of the rule for the key `bytes[start, end)`. */
  find(database: number, bytes: Uint8Array, start: number = 0, end: number = bytes.length): number {
    const entries = this.#entries[database];
    if (entries === undefined) return 0;
    if (database >= firstFieldDatabase) {
      const key = clientKeyOf(database, bytes, start, end);
      return numberFor(entries, key, 0, key.length);
    }
    return numberFor(entries, bytes, start, end);
  }

  ruleFor(database: number, key: Uint8Array): EffectiveRule {
    return this.effective[this.find(database, key)] as EffectiveRule;
  }

  /**
   * A rule that shows why the list is invalid: a prefix appears twice, has a minimum above its maximum, or has a
   * {@link conflictOf}. Undefined if the list is valid.
   */
  get problem(): Rule | undefined {
    for (const entries of this.#entries) {
      for (const [index, { prefix, rule }] of (entries ?? []).entries()) {
        const before = entries?.[index - 1];
        const isTwice = before !== undefined && compareBytes(before.prefix, prefix) === 0;
        const { minimum, maximum, sources } = rule;
        if (isTwice || (minimum !== null && maximum !== null && minimum > maximum))
          return sources.minimum ?? sources.maximum ?? this.list.rules[0];
        if (conflictOf(rule) !== undefined) return sources.rate ?? sources.window;
      }
    }
    return undefined;
  }
}

function ruleOfFields({ plans: _, ...rule }: Rule): Rule {
  return { ...rule, ...(rule.window && { window: null }), ...(rule.rate && { rate: null }) };
}

/** Returns two properties of the rule that exclude each other, in the words of `Q.RULE SET`. */
export function conflictOf({ rate, window, onlyUp, keep }: EffectiveRule): readonly [string, string] | undefined {
  if (rate === null) return onlyUp && window?.fromFirstUse === true ? ["FROM first-use", "ONLYUP"] : undefined;
  if (window !== null) return ["RATE", "EVERY"];
  return onlyUp ? ["RATE", "ONLYUP"] : keep === null ? undefined : ["RATE", "KEEP"];
}

/** True if the closed windows of a key with this rule are kept. Then only additions may change it. */
export function keepsWindows({ keep, window }: EffectiveRule): boolean {
  return keep !== null && window !== null;
}

/**
 * True if every key expires at the same time under both sets: it has the same windows, and ONLYUP and a rate
 * each under both or neither. Checking the prefixes of both lists is enough, because each key has the rule of one of them.
 */
export function haveSameEnds(one: RuleSet, other: RuleSet): boolean {
  return [...one.list.rules, ...other.list.rules].every(({ database, prefix }) => {
    const rule = one.ruleFor(database, prefix);
    const otherRule = other.ruleFor(database, prefix);
    if ((rule.rate === null) !== (otherRule.rate === null)) return false;
    if (rule.times?.followsPeriod !== otherRule.times?.followsPeriod) return false;
    return rule.onlyUp === otherRule.onlyUp && isSameWindow(rule.window, otherRule.window);
  });
}

/** True if the rules of all prefixes drain equally fast under both sets. */
export function haveSameRates(one: RuleSet, other: RuleSet): boolean {
  return [...one.list.rules, ...other.list.rules].every(({ database, prefix }) => {
    const { rate } = one.ruleFor(database, prefix);
    const { rate: otherRate } = other.ruleFor(database, prefix);
    return rate?.amount === otherRate?.amount && rate?.intervalMs === otherRate?.intervalMs;
  });
}

export function haveSameRetentions(one: RuleSet, other: RuleSet): boolean {
  return [...one.list.rules, ...other.list.rules].every(
    ({ database, prefix }) => one.ruleFor(database, prefix).retentionMs === other.ruleFor(database, prefix).retentionMs,
  );
}

/** True if every window that closes is kept equally long under both sets, and with the same limit. */
export function keepSameWindows(one: RuleSet, other: RuleSet): boolean {
  return [...one.list.rules, ...other.list.rules].every(({ database, prefix }) => {
    const [rule, otherRule] = [one.ruleFor(database, prefix), other.ruleFor(database, prefix)];
    return rule.keep === otherRule.keep && (rule.keep === null || maximaOf(rule) === maximaOf(otherRule));
  });
}

/** Returns a text that differs if some key under the rule has another maximum. */
function maximaOf({ maximum, planned }: EffectiveRule): string {
  if (planned === null) return `${maximum}`;
  const { book, limit } = planned;
  const ofPlans = [book.shared, ...book.plans.values()].map(({ name, termsByLimit }) => {
    const terms = termsByLimit.get(limit.number);
    return `${name} ${terms?.size} ${terms?.paidMax}`;
  });
  return [maximum, book.defaultPlan?.name, ...ofPlans].join();
}

/**
 * Returns the rules in force when `next` replaces `old` at `nowMs`: their windows remember the ones that they replace.
 * A deleted rule leaves an entry for that purpose, also if no other windows take over, as long as the list has room.
 */
export function rulesInForce(old: RuleSet, next: RuleSet, nowMs: number): RuleSet {
  if (!old.list.rules.some(({ window }) => window)) return next;
  const listed = new Set(next.list.rules);
  const all = [...listed, ...old.list.rules.map(({ database, prefix }): Rule => ({ database, prefix }))];
  all.sort((left, right) => left.database - right.database || compareBytes(left.prefix, right.prefix));
  const rules: Rule[] = [];
  const shorter: (Rule & { readonly window: Window | null })[] = [];
  let room = rulesMax - listed.size;
  for (const rule of all) {
    const { database, prefix } = rule;
    shorter.length = shorter.findLastIndex((each) => each.database === database && beginsWith(prefix, each.prefix)) + 1;
    const remembered = old.ruleFor(database, prefix).sources.window?.window ?? null;
    const window = replaceWindow(remembered, next.ruleFor(database, prefix).window, nowMs);
    const inherits = rule.window === undefined && haveSameChanges(window, shorter.at(-1)?.window ?? null);
    if (!listed.has(rule) && (inherits || room-- <= 0)) continue;
    rules.push(inherits ? rule : { ...rule, window });
    shorter.push({ database, prefix, window });
  }
  const hasChanges = rules.some(({ window }) => (window?.previous ?? window?.forgottenAtMs) !== undefined);
  return hasChanges ? new RuleSet({ version: next.list.version, rules }) : next;
}

function entriesOf(rules: readonly Rule[], effective: EffectiveRule[]): readonly Entry[] {
  const entries: Entry[] = [];
  for (const rule of rules.toSorted((left, right) => compareBytes(left.prefix, right.prefix))) {
    const { prefix } = rule;
    let shorter = entries.at(-1);
    while (shorter !== undefined && !begins(shorter.prefix, prefix, 0, prefix.length)) shorter = shorter.shorter;
    const resolved = resolve(rule, shorter?.rule ?? noRule);
    entries.push({ prefix, shorter, rule: resolved, number: effective.length });
    effective.push(resolved);
  }
  return entries;
}

function resolve(rule: Rule, shorter: EffectiveRule): EffectiveRule {
  const window = rule.window?.forgottenAtMs === undefined ? rule.window : null;
  const own = Object.keys(noRule).filter((name) => rule[name as keyof RuleProperties] !== undefined);
  const rate = rule.rate === undefined ? shorter.rate : rule.rate;
  const book = rule.plans === undefined ? shorter.book : new Book(rule.prefix, rule.plans);
  const planned = book?.countersAt(rule.prefix) ?? shorter.planned;
  const times = window && new WindowTimes(window, planned?.part === "refused" ? false : planned?.limit.followsPeriod);
  const inheritedMaximum = shorter.namesMaximum ? shorter.maximum : (rate?.amount ?? null);
  return {
    minimum: rule.minimum === undefined ? shorter.minimum : rule.minimum,
    maximum: rule.maximum === undefined ? inheritedMaximum : rule.maximum,
    onlyUp: rule.onlyUp ?? shorter.onlyUp,
    overdraft: rule.overdraft ?? shorter.overdraft,
    retentionMs: rule.retentionMs === undefined ? shorter.retentionMs : rule.retentionMs,
    refusalRetentionMs: rule.refusalRetentionMs === undefined ? shorter.refusalRetentionMs : rule.refusalRetentionMs,
    window: window === undefined ? shorter.window : window,
    rate,
    keep: rule.keep === undefined ? shorter.keep : rule.keep,
    warnBelow: rule.warnBelow === undefined ? shorter.warnBelow : rule.warnBelow,
    warnAbove: rule.warnAbove === undefined ? shorter.warnAbove : rule.warnAbove,
    times: times === undefined ? shorter.times : times,
    book,
    planned,
    namesMaximum: shorter.namesMaximum || rule.maximum !== undefined,
    sources: { ...shorter.sources, ...Object.fromEntries(own.map((name) => [name, rule])) },
  };
}

/** True if `prefix` sorts after the key. */
function isAfter(prefix: Uint8Array, bytes: Uint8Array, start: number, end: number): boolean {
  const length = end - start;
  const common = Math.min(prefix.length, length);
  for (let at = 0; at < common; at++) {
    const difference = (prefix[at] as number) - (bytes[start + at] as number);
    if (difference !== 0) return difference > 0;
  }
  return prefix.length > length;
}

function begins(prefix: Uint8Array, bytes: Uint8Array, start: number, end: number): boolean {
  if (prefix.length > end - start) return false;
  for (let at = 0; at < prefix.length; at++) if (prefix[at] !== bytes[start + at]) return false;
  return true;
}

/** The number of the rule in `entries`, those of one database, for the key `bytes[start, end)`. */
function numberFor(entries: readonly Entry[], bytes: Uint8Array, start: number, end: number): number {
  let from = 0;
  let to = entries.length;
  while (from < to) {
    const middle = (from + to) >>> 1;
    if (isAfter((entries[middle] as Entry).prefix, bytes, start, end)) to = middle;
    else from = middle + 1;
  }
  // Every entry that sorts between the key's longest prefix and the key begins with that prefix, so following `shorter`
  // finds it.
  let entry = entries[from - 1];
  while (entry !== undefined && !begins(entry.prefix, bytes, start, end)) entry = entry.shorter;
  return entry === undefined ? 0 : entry.number;
}
