/**
 * Finds the plan of a customer, and the rule that it gives a counter. A customer's plan is an entry of the counter table,
 * under the customer's name in a hidden database.
 */
import type { Int64 } from "@quipu/core";
import { tagOf } from "../common/customer-name.ts";
import { planDatabaseOf } from "../common/field-name.ts";
import { bookLimits } from "../common/limits.ts";
import { textOutcome } from "../common/outcome.ts";
import { compareBytes } from "../common/store-key.ts";
import type { ByteTable } from "../storage/byte-table.ts";
import type { Book, BookPlan, PlannedCounters } from "./book.ts";
import { sharedTag } from "./plans.ts";
import type { EffectiveRule } from "./rule-set.ts";

/** The methods of the counter table that this module uses. */
interface Entries {
  isPresent(id: number): boolean;
  value(id: number): Int64 | Uint8Array;
}

const name = new Uint8Array(bookLimits.customerBytesMax);
const sharedTagBytes = textOutcome(sharedTag).value;

export const isSharedTag = (tag: Uint8Array): boolean => compareBytes(tag, sharedTagBytes) === 0;

export class CustomerPlans {
  readonly #entries: Entries;
  readonly #table: ByteTable;
  readonly #rules = new WeakMap<EffectiveRule, Map<BookPlan, EffectiveRule>>();
  /** The plan of the customer whose decision is being applied. Null outside a decision. */
  #known: BookPlan | undefined | null = null;

  constructor(entries: Entries, table: ByteTable) {
    this.#entries = entries;
    this.#table = table;
  }

  /** Returns the {@link planNumber} in the entry of the customer with this hash tag, if it has one. */
  numberOf(database: number, { prefix }: Book, tag: Uint8Array): number | undefined {
    if (prefix.length + tag.length > name.length) return undefined;
    name.set(prefix);
    name.set(tag, prefix.length);
    const id = this.#table.find(planDatabaseOf(database), name, 0, prefix.length + tag.length);
    return id >= 0 && this.#entries.isPresent(id) ? (this.#entries.value(id) as number) : undefined;
  }

  /** Returns the customer's own plan, or else the default. Undefined if the book lacks it. */
  planOf(database: number, book: Book, tag: Uint8Array): BookPlan | undefined {
    if (isSharedTag(tag)) return book.shared;
    const number = this.numberOf(database, book, tag);
    return number === undefined ? book.defaultPlan : book.plans.get(number);
  }

  /** Runs work that uses the counters of only one customer, without looking its plan up for each of them. */
  during<Result>(plan: BookPlan | undefined, work: () => Result): Result {
    this.#known = plan;
    try {
      return work();
    } finally {
      this.#known = null;
    }
  }

  /** Returns what holds for the key `bytes[start, end)`, whose prefixes say `inherited`, which has planned counters. */
  find(inherited: EffectiveRule, database: number, bytes: Uint8Array, start: number, end: number): EffectiveRule {
    if (this.#known !== null) return this.#ruleUnder(this.#known, inherited);
    const rule = this.#ruleOfKey(inherited, database, bytes.subarray(start, end));
    // The caller may be about to create the key, and the table can insert only the one that it looked up last.
    this.#table.find(database, bytes, start, end);
    return rule;
  }

  /** Like {@link CustomerPlans.find}, for entry `id` of the counters. */
  of(inherited: EffectiveRule, id: number): EffectiveRule {
    if (this.#known !== null) return this.#ruleUnder(this.#known, inherited);
    return this.#ruleOfKey(inherited, this.#table.space(id), this.#table.key(id));
  }

  #ruleOfKey(inherited: EffectiveRule, database: number, key: Uint8Array): EffectiveRule {
    const tag = tagOf(key);
    const { book } = inherited.planned as PlannedCounters;
    return this.#ruleUnder(tag && this.planOf(database, book, tag), inherited);
  }

  #ruleUnder(plan: BookPlan | undefined, inherited: EffectiveRule): EffectiveRule {
    if (plan === undefined) return inherited;
    let rules = this.#rules.get(inherited);
    if (rules === undefined) this.#rules.set(inherited, (rules = new Map()));
    let rule = rules.get(plan);
    if (rule === undefined) rules.set(plan, (rule = ruleUnder(plan, inherited)));
    return rule;
  }
}

/** A plan overrides the rule of the limit's prefix, and the rule of a longer prefix overrides the plan. */
function ruleUnder(plan: BookPlan, inherited: EffectiveRule): EffectiveRule {
  const { limit, part } = inherited.planned as PlannedCounters;
  const terms = plan.termsByLimit.get(limit.number);
  if (terms === undefined || (part !== "own" && part !== "paid")) return inherited;
  const isOverridden = (property: "maximum" | "rate"): boolean =>
    (inherited.sources[property]?.prefix.length ?? 0) > limit.heads[part].length;
  const planned = part === "own" ? terms.size : terms.paidMax;
  const maximum = isOverridden("maximum") ? inherited.maximum : planned;
  const rate = isOverridden("rate") || inherited.rate === null ? inherited.rate : (terms.rate ?? inherited.rate);
  return { ...inherited, maximum, namesMaximum: true, rate };
}
