/** The plans under one prefix, indexed for decisions. Everything here is derived from the rules. */
import { type OutcomeValue, textOutcome } from "../common/outcome.ts";
import { compareBytes } from "../common/store-key.ts";
import { type Limit, limitSuffixes, type PlanBook, planNumber, type PlanTerms } from "./plans.ts";

export type LimitPart = keyof typeof limitSuffixes;

export interface BookLimit extends Limit {
  /** The bytes before the hash tag in the keys of its counters. */
  readonly heads: Readonly<Record<LimitPart | "credit", Uint8Array>>;
  readonly meterBytes: Uint8Array;
  readonly perBytes: Uint8Array;
  readonly nameOutcome: OutcomeValue;
  /** False if no plan has it any more. */
  readonly isInUse: boolean;
}

export interface BookPlan {
  readonly name: string;
  readonly nameOutcome: OutcomeValue;
  readonly isRetired: boolean;
  readonly terms: readonly PlanTerms[];
  readonly termsByLimit: ReadonlyMap<number, PlanTerms>;
}

/** The counters under a prefix whose maximum and rate come from the plan of their customer. */
export interface PlannedCounters {
  readonly book: Book;
  readonly limit: BookLimit;
  readonly part: LimitPart;
}

export class Book {
  readonly prefix: Uint8Array;
  readonly limits: ReadonlyMap<number, BookLimit>;
  /** By {@link planNumber}. */
  readonly plans: ReadonlyMap<number, BookPlan>;
  readonly defaultPlan: BookPlan | undefined;
  /** The shared limits, as the plan of the customer {@link sharedTag}. */
  readonly shared: BookPlan;
  /** The meters of all limits. */
  readonly meters: readonly Uint8Array[];

  constructor(prefix: Uint8Array, { limits, plans, shared, defaultPlan }: PlanBook) {
    const inUse = new Set([shared, ...plans.map(({ terms }) => terms)].flat().map(({ limit }) => limit));
    this.prefix = prefix;
    this.limits = new Map(limits.map((limit) => [limit.number, indexedLimit(prefix, limit, inUse.has(limit.number))]));
    this.plans = new Map(plans.map((plan) => [planNumber(plan.name), indexedPlan(plan)]));
    this.defaultPlan = defaultPlan === null ? undefined : this.plans.get(planNumber(defaultPlan));
    this.shared = indexedPlan({ name: "shared", isRetired: false, terms: shared });
    this.meters = [...new Set(limits.map(({ meter }) => meter))].filter((meter) => meter !== "").map(bytesOf);
  }

  /** Returns the counters that have exactly this prefix. Of several limits with one name, the newest counts. */
  countersAt(prefix: Uint8Array): PlannedCounters | undefined {
    for (const limit of [...this.limits.values()].sort((left, right) => right.number - left.number)) {
      const part = parts.find((each) => compareBytes(limit.heads[each], prefix) === 0);
      if (part !== undefined) return { book: this, limit, part };
    }
    return undefined;
  }
}

const parts = Object.keys(limitSuffixes) as LimitPart[];

const bytesOf = (text: string): Uint8Array => textOutcome(text).value;

function indexedLimit(prefix: Uint8Array, limit: Limit, isInUse: boolean): BookLimit {
  const { name, meter, per, credit } = limit;
  const head = (text: string): Uint8Array => Uint8Array.of(...prefix, ...bytesOf(text));
  const { own, paid, debt, unconfirmed, refused } = limitSuffixes;
  const heads = {
    own: head(name + own),
    paid: head(name + paid),
    debt: head(name + debt),
    unconfirmed: head(name + unconfirmed),
    refused: head(name + refused),
    credit: head(credit + own),
  };
  const nameOutcome = textOutcome(name);
  return { ...limit, heads, meterBytes: bytesOf(meter), perBytes: bytesOf(per), nameOutcome, isInUse };
}

function indexedPlan({ name, isRetired, terms }: PlanBook["plans"][number]): BookPlan {
  const termsByLimit = new Map(terms.map((each) => [each.limit, each]));
  return { name, nameOutcome: textOutcome(name), isRetired, terms, termsByLimit };
}
