/** The plans of an application as a file or as an object in code, and what applying them changes (docs/reference/plans.md). */

/** A whole number from 0 to 10^15. As text, it may be written `50000000`, `50_000_000` or `5e7`. */
export type PlanAmount = number | bigint | string;

/** Windows of time, in the words of `Q.RULE SET`. */
export interface PlanPeriod {
  /** minute, hour, day, week, month, quarter, year, or a duration such as `5h`. */
  readonly every: string;
  /** A time zone, such as Europe/Berlin. Default: UTC. */
  readonly zone?: string | undefined;
  /** A date on which a window starts, such as 2027-01-17. */
  readonly from?: string | undefined;
}

/** One limit. It has exactly one of `rate`, `max`, `included` and `concurrent`. */
export interface LimitDefinition {
  /** What the limit counts, such as `tokens`. Required, except with `concurrent`. */
  readonly meter?: string | undefined;
  /** An attribute of requests, such as `key`. Each of its values has the limit to itself. */
  readonly per?: string | undefined;
  /** A rate, such as `600/minute`. */
  readonly rate?: string | undefined;
  /** The most that a rate admits at once. Default: the amount of one interval. */
  readonly burst?: PlanAmount | undefined;
  /** A quota: the most in each window, or `unlimited`. */
  readonly max?: PlanAmount | undefined;
  /** An allowance: the usage that the plan includes in each window, or `unlimited`. It appears on invoices. */
  readonly included?: PlanAmount | undefined;
  /** The name of the credit that pays for usage beyond the allowance. */
  readonly then?: string | undefined;
  /** The most that credit pays in each window. */
  readonly paidMax?: PlanAmount | undefined;
  /** The most passes that may be open at once, or `unlimited`. */
  readonly concurrent?: PlanAmount | undefined;
  /** As in {@link PlanPeriod}, or `period` for the customer's billing period. A quota without it never resets. */
  readonly every?: string | undefined;
  readonly zone?: string | undefined;
  /** As in {@link PlanPeriod}, or `first-use`. */
  readonly from?: string | undefined;
  /** The number of closed windows that are kept. */
  readonly keep?: PlanAmount | undefined;
  /** If false, the limit counts whom it would have refused, and admits. */
  readonly enforce?: boolean | undefined;
}

/** The limits of a plan, by name. */
export type PlanDefinition = Readonly<Record<string, LimitDefinition>>;

export interface PlansFile {
  /** The start of the keys of all counters. Default: `api:`. */
  readonly prefix?: string | undefined;
  /** The plan of customers who have none of their own. Without it, their requests are errors. */
  readonly default?: string | undefined;
  /** The billing period of customers who have none of their own. Default: calendar months in UTC. */
  readonly period?: PlanPeriod | undefined;
  readonly plans: Readonly<Record<string, PlanDefinition>>;
  /** The limits that all customers share. */
  readonly shared?: PlanDefinition | undefined;
}

export interface PlanChange {
  readonly subject: "default" | "period" | "plan" | "limit" | "shared";
  readonly plan: string | null;
  readonly limit: string | null;
  /** The old definition as text, or null if it is added. */
  readonly before: string | null;
  /** The new definition as text, or null if it is removed. */
  readonly after: string | null;
  /** The customers whom it concerns. Null unless they were counted, as in a preview. */
  readonly customers: number | null;
  /** In the preview of a lowered limit: the customers who are already above it. Otherwise null. */
  readonly customersAbove: number | null;
}

export interface PlanChanges {
  readonly prefix: string;
  /** False if these plans were already in force. */
  readonly isChanged: boolean;
  readonly changes: readonly PlanChange[];
}
