/** The plans under one prefix, as the rule of that prefix stores them (docs/design/plans.md). */
import { type Codec, codec } from "@quipu/core";
import { asciiCodec } from "../common/codec-fields.ts";
import { ContentHash } from "../common/hash.ts";
import { type Rate, rateCodec } from "./rate.ts";

export const planLimits = {
  /** Plans of one prefix, with the retired ones. Each change of any rule writes them all. */
  plansMax: 200,
  /** Limits of one plan, and shared ones. A decision reads them all, and its answer lists them. */
  limitsOfPlanMax: 32,
  /** Names of limits under one prefix, with the retired ones. Each takes up to six rules. */
  limitsMax: 128,
  /** Meters, and attributes, of one decision. */
  metersMax: 32,
  /** The prefix, the customer and the id together fit into the name of a hold. */
  prefixBytesMax: 48,
  /** A customer, or the value of an attribute. */
  valueBytesMax: 128,
  idBytesMax: 64,
  /** An amount or a size. A few of them add up to a safe integer, so decisions need no bigints. */
  amountMax: 1e15,
  /** The longest time for which a pass may go without a report. */
  lifetimeMaxMs: 86_400_000,
  /** The time for which a lapsed pass can still report, and keeps its period from becoming final. */
  lapsedMs: 86_400_000,
  /** A lease gets at most one of this many parts of what a limit has left. */
  leaseParts: 16,
} as const;

/** The names of plans, limits, meters, attributes and credit. They become parts of keys and of HTTP headers. */
export const planNamePattern: RegExp = /^[A-Za-z][\w-]{0,31}$/;

/** The hash tag of shared limits. No customer has a colon. */
export const sharedTag = "{:shared}";

/** What follows a limit's name in the prefix of each of its counters. */
export const limitSuffixes = {
  own: ":",
  paid: ".paid:",
  debt: ".debt:",
  unconfirmed: ".unconfirmed:",
  refused: ".refused:",
} as const;

const limitCodec = codec.struct({
  /** Identifies the limit in open passes. A name whose definition changes gets a new number, and none is used again. */
  number: codec.varint,
  name: asciiCodec,
  kind: codec.oneOf(["rate", "quota", "allowance", "slots"]),
  /** Empty for slots. */
  meter: asciiCodec,
  /** The attribute for each of whose values the limit has a counter. Empty if it has one for the customer. */
  per: asciiCodec,
  /** The name of the counter that pays beyond an allowance. Empty if no plan has ever said `then`. */
  credit: asciiCodec,
  /** True for `every: period`. The window itself is in the rules of its counters. */
  followsPeriod: codec.flag,
});

/** The properties of a limit that are the same in all plans. */
export type Limit = codec.ValueOf<typeof limitCodec>;

/** The size of a limit, or null if it has none. */
export const sizeCodec: Codec<number | null> = codec.mapped(
  codec.checked(codec.varint, (stored) => stored - 1 > planLimits.amountMax && "a limit that is too large"),
  (size: number | null) => (size === null ? 0 : size + 1),
  (stored) => (stored === 0 ? null : stored - 1),
);

/** What one plan says about a limit. */
export interface Terms {
  /** The {@link Limit.number}. */
  readonly limit: number;
  /** The burst, maximum, included amount or number of slots. */
  readonly size: number | null;
  readonly paidMax: number | null;
  readonly usesCredit: boolean;
  readonly isEnforced: boolean;
}

export const termsFields: codec.Fields<Terms> = {
  limit: codec.varint,
  size: sizeCodec,
  paidMax: sizeCodec,
  usesCredit: codec.flag,
  isEnforced: codec.flag,
};

export interface PlanTerms extends Terms {
  readonly rate: Rate | null;
}

const termsCodec = codec.list(
  codec.struct<PlanTerms>({ ...termsFields, rate: codec.nullable(rateCodec) }),
  planLimits.limitsOfPlanMax,
);

const planCodec = codec.struct({
  name: asciiCodec,
  /** True once the plans no longer list it. It takes no new customers, and stays for any that came at that moment. */
  isRetired: codec.flag,
  terms: termsCodec,
});

export type Plan = codec.ValueOf<typeof planCodec>;

export interface PlanBook {
  /** Also those that no plan has any more, for open passes and for invoices. */
  readonly limits: readonly Limit[];
  readonly plans: readonly Plan[];
  readonly shared: readonly PlanTerms[];
  /** The plan of customers who have none of their own. */
  readonly defaultPlan: string | null;
  /** The plans as they were given, in JSON. */
  readonly source: Uint8Array;
}

export const planBookCodec: Codec<PlanBook> = codec.checked(
  codec.struct<PlanBook>({
    limits: codec.list(limitCodec, planLimits.limitsMax),
    plans: codec.list(planCodec, planLimits.plansMax),
    shared: termsCodec,
    defaultPlan: codec.nullable(asciiCodec),
    source: codec.bytes,
  }),
  (book) => !isConsistent(book) && "plans with a limit that is missing, or twice in one plan",
);

function isConsistent({ limits, plans, shared }: PlanBook): boolean {
  const names = new Map(limits.map(({ number, name }) => [number, name]));
  return [shared, ...plans.map(({ terms }) => terms)].every((terms) => {
    const own = new Set(terms.map(({ limit }) => names.get(limit)));
    return own.size === terms.length && !own.has(undefined);
  });
}

/** Kind of the content hash of a plan's name. */
const nameKind = 0x70; // p

/**
 * Returns the number by which a customer's entry names its plan. It depends only on the name, so it means the same in
 * every version of the plans and in every cluster.
 */
export function planNumber(name: string): number {
  const hash = new ContentHash();
  hash.start(nameKind);
  hash.bytes(Uint8Array.from(name, (character) => character.charCodeAt(0)));
  hash.finish();
  return (hash.high >>> 12) * 2 ** 32 + (hash.low >>> 0);
}
