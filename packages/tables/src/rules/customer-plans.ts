/**
 * Finds the plan of a customer, and the rule that it gives a counter. A customer's plan is an entry of the counter table,
 * under the customer's name in a hidden database.
 */
import type { Int64 } from "@quipu/core";
import { planDatabaseOf } from "../common/field-name.ts";
import { bookLimits } from "../common/limits.ts";
import { textOutcome } from "../common/outcome.ts";
import type { ByteTable } from "../storage/byte-table.ts";
import type { Book, BookPlan, PlannedCounters } from "./book.ts";
import { sharedTag } from "./plans.ts";
import { type EffectiveRule, noRule } from "./rule-set.ts";

/** The methods of the counter table that this module uses. */
interface Entries {
  isPresent(id: number): boolean;
  value(id: number): Int64 | Uint8Array;
}

const name = new Uint8Array(bookLimits.customerBytesMax);
/** Room for the key of any counter that a decision uses. */
const scratch = new Uint8Array(bookLimits.customerBytesMax);
const sharedTagBytes = textOutcome(sharedTag).value;

/** True if `bytes[from, to)` is the hash tag of the shared limits. */
export function isSharedTag(bytes: Uint8Array, from: number, to: number): boolean {
  return to - from === sharedTagBytes.length && sharedTagBytes.every((byte, at) => bytes[from + at] === byte);
}

/** Hash tags are given as ranges, with their braces, because a view would take as long as the lookup. */
export class CustomerPlans {
  readonly #entries: Entries;
  readonly #table: ByteTable;
  readonly #rules = new WeakMap<EffectiveRule, Map<BookPlan, EffectiveRule>>();
  /** The plan of the customer whose counters are being used. Null if they may be anyone's. */
  #known: BookPlan | undefined | null = null;
  // The last result, because a command asks for the same rule several times.
  #lastPlan: BookPlan | undefined = undefined;
  #lastInherited = noRule;
  #last = noRule;

  constructor(entries: Entries, table: ByteTable) {
    this.#entries = entries;
    this.#table = table;
  }

  /** Returns the {@link planNumber} in the entry of the customer with the hash tag `bytes[from, to)`, if it has one. */
  numberOf(database: number, { prefix }: Book, bytes: Uint8Array, from: number, to: number): number | undefined {
    let length = 0;
    if (prefix.length + to - from > name.length) return undefined;
    for (; length < prefix.length; length++) name[length] = prefix[length] as number;
    for (let at = from; at < to; at++) name[length++] = bytes[at] as number;
    const id = this.#table.find(planDatabaseOf(database), name, 0, length);
    return id >= 0 && this.#entries.isPresent(id) ? (this.#entries.value(id) as number) : undefined;
  }

  /** Returns that customer's own plan, or else the default. Undefined if the book lacks it. */
  planOf(database: number, book: Book, bytes: Uint8Array, from: number, to: number): BookPlan | undefined {
    if (isSharedTag(bytes, from, to)) return book.shared;
    const number = this.numberOf(database, book, bytes, from, to);
    return number === undefined ? book.defaultPlan : book.plans.get(number);
  }

  /** Returns the plan for entry `id` of the counters, which are planned. */
  planOfCounter({ book }: PlannedCounters, id: number): BookPlan | undefined {
    const length = this.#table.keyLength(id);
    const key = length > scratch.length ? this.#table.key(id) : scratch;
    if (key === scratch) this.#table.copyKey(id, scratch, 0);
    return this.#planOfKey(this.#table.space(id), book, key, 0, length);
  }

  #planOfKey(database: number, book: Book, bytes: Uint8Array, from: number, to: number): BookPlan | undefined {
    let open = from;
    while (open < to && bytes[open] !== 0x7b) open++; // {
    let close = open;
    while (close < to && bytes[close] !== 0x7d) close++; // }
    return close < to && close > open + 1 ? this.planOf(database, book, bytes, open, close + 1) : undefined;
  }

  /** Runs work that uses the counters of only one customer, without looking its plan up for each of them. */
  during<Result>(plan: BookPlan | undefined, work: () => Result): Result {
    const before = this.#known;
    this.#known = plan;
    try {
      return work();
    } finally {
      this.#known = before;
    }
  }

  /** Returns what holds for the key `bytes[from, to)`, whose prefixes say `inherited`, which has planned counters. */
  find(inherited: EffectiveRule, database: number, bytes: Uint8Array, from: number, to: number): EffectiveRule {
    if (this.#known !== null) return this.#ruleUnder(this.#known, inherited);
    const plan = this.#planOfKey(database, (inherited.planned as PlannedCounters).book, bytes, from, to);
    // The caller may be about to create the key, and the table can insert only the one that it looked up last.
    this.#table.find(database, bytes, from, to);
    return this.#ruleUnder(plan, inherited);
  }

  /** Like {@link CustomerPlans.find}, for entry `id` of the counters. */
  of(inherited: EffectiveRule, id: number): EffectiveRule {
    const plan = this.#known === null ? this.planOfCounter(inherited.planned as PlannedCounters, id) : this.#known;
    return this.#ruleUnder(plan, inherited);
  }

  #ruleUnder(plan: BookPlan | undefined, inherited: EffectiveRule): EffectiveRule {
    if (plan === undefined) return inherited;
    if (plan === this.#lastPlan && inherited === this.#lastInherited) return this.#last;
    let rules = this.#rules.get(inherited);
    if (rules === undefined) this.#rules.set(inherited, (rules = new Map()));
    let rule = rules.get(plan);
    if (rule === undefined) rules.set(plan, (rule = ruleUnder(plan, inherited)));
    this.#lastPlan = plan;
    this.#lastInherited = inherited;
    return (this.#last = rule);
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
