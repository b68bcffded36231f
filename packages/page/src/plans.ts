/** The documents in which the HTTP interface describes plans, and what the page derives from them. */
import type { CustomerKey } from "./books.ts";
import { integer } from "./format.ts";

type Size = number | string;

/** A limit, as the plans file has it. */
export interface LimitDefinition
  extends
    Readonly<Partial<Record<"meter" | "per" | "rate" | "then" | "every" | "zone" | "from", string>>>,
    Readonly<Partial<Record<"burst" | "max" | "included" | "paidMax" | "concurrent", Size>>> {
  readonly enforce?: boolean;
}

export type PlanDefinition = Readonly<Record<string, LimitDefinition>>;

/** All plans under one prefix. */
export interface PlansFile {
  readonly prefix: string;
  readonly default?: string;
  readonly plans: Readonly<Record<string, PlanDefinition>>;
  readonly shared?: PlanDefinition;
}

/** What is left of a limit. Integers are decimal strings, and null is unlimited. */
export interface LimitState extends Readonly<Record<"size" | "left" | "resetAfterMs" | "credit", string | null>> {
  readonly name: string;
  readonly isEnforced: boolean;
  readonly wouldHaveRefused: string;
}

export interface CustomerPlan {
  readonly plan: string;
  readonly isOwnPlan: boolean;
  readonly limits: readonly LimitState[];
}

export interface Refusal extends Readonly<Record<"firstAtMs" | "lastAtMs" | "count" | "plan" | "verdict", string>> {
  readonly command: "admit" | "report";
  readonly limits: readonly string[];
  readonly per: Readonly<Record<string, string>>;
}

export interface UsageRow extends Readonly<
  Record<"customer" | "limit" | "included" | "paid" | "debt" | "unconfirmed", string>
> {}

/** Stands for the customer in the keys of shared limits. */
export const sharedCustomer = ":shared";

/** Names are chosen by users, and `constructor` is a valid one. */
export function named<Value>(values: Readonly<Record<string, Value>> | undefined, name: string): Value | undefined {
  return values !== undefined && Object.hasOwn(values, name) ? values[name] : undefined;
}

/** The key of a limit's counter, or with a name such as `monthly.paid` of one of its parts. */
export function limitKey(prefix: string, name: string, customer: string, value?: string): string {
  return `${prefix}${name}:{${customer}}${value === undefined ? "" : `:${value}`}`;
}

/** Returns the values of an attribute for which a limit of the plan has a counter, as `attribute:value`. */
export function countedValues(
  prefix: string,
  plan: PlanDefinition,
  customer: string,
  keys: readonly CustomerKey[],
): readonly string[] {
  const found = Object.entries(plan).flatMap(([name, { per }]) => {
    if (per === undefined) return [];
    const start = limitKey(prefix, name, customer, "");
    const values = keys.flatMap(({ key, counter }) =>
      counter && key.startsWith(start) ? key.slice(start.length) : [],
    );
    // Anybody who may write can create such a key, also with a value that a request cannot name.
    return values
      .filter((value) => /^[^{}:\ufffd]+$/.test(value) && value.length <= 128)
      .map((value) => `${per}:${value}`);
  });
  return [...new Set(found)].sort();
}

/** Describes a limit, such as `600 requests per minute, for each key`. */
export function limitText(limit: LimitDefinition): string {
  const { meter = "", per, rate, burst, max, included, then, paidMax, concurrent, every, from } = limit;
  const amount = (size: Size | undefined): string => integer(String(size).replaceAll("_", ""));
  const [count, interval] = rate?.split("/") ?? [];
  const window = every === undefined ? " in all" : ` per ${every === "period" ? "billing period" : every}`;
  const start = from === "first-use" ? " from first use" : "";
  const sizes = [
    rate !== undefined && `${amount(count)} ${meter} per ${interval}`,
    burst !== undefined && `bursts of ${amount(burst)}`,
    concurrent !== undefined && `${amount(concurrent)} at once`,
    max !== undefined && `${amount(max)} ${meter}${window}${start}`,
    included !== undefined && `${amount(included)} ${meter} included${window}${start}`,
    then !== undefined && `then ${then}${paidMax === undefined ? "" : ` up to ${amount(paidMax)}`}`,
    per !== undefined && `for each ${per}`,
    limit.enforce === false && "not enforced",
  ];
  return sizes.filter((part) => part !== false).join(", ");
}

/** Tells whether a hold belongs to plans: as a pass, or as the credit that the passes of one period may need. */
export function planHoldOf(files: readonly PlansFile[], id: string): "pass" | "reserve" | undefined {
  const rest = files.flatMap(({ prefix }) => (id.startsWith(prefix) ? id.slice(prefix.length) : []))[0] ?? "";
  if (/^\{[^{}]+\}:/.test(rest)) return "pass";
  return /^[\w-]+:\{[^{}]+\}:(?:[^:]+:)?reserve@[^:]+$/.test(rest) ? "reserve" : undefined;
}
