/** Reads plans, and finds those that a customer has. */
import type { Customer } from "./books.ts";
import type { CustomerPlan, PlansFile, Refusal } from "./plans.ts";
import { ask, RequestFailed } from "./server.ts";
import { hashTagOf } from "./summary.ts";

/** Names a customer of the plans under one prefix. */
export interface PlanCustomer {
  readonly database: number;
  readonly file: PlansFile;
  readonly customer: string;
}

export interface Membership extends PlanCustomer {
  /** Null if it has no plan, and there is no default. */
  readonly state: CustomerPlan | null;
  /** Those that this node remembers. */
  readonly refusals: readonly Refusal[];
}

export function plansPath(database: number, prefix: string, rest: string, query: string = ""): string {
  return `/v1/plans/${encodeURIComponent(prefix)}${rest}?database=${database}${query}`;
}

export function customerPath({ database, file, customer }: PlanCustomer, rest: string = "", query?: string): string {
  return plansPath(database, file.prefix, `/customers/${encodeURIComponent(customer)}${rest}`, query);
}

/** Reads the plans that the user may read. */
export async function readPlans(database: number): Promise<readonly PlansFile[]> {
  return (await ask<{ readonly prefixes: readonly PlansFile[] }>("GET", `/v1/plans?database=${database}`)).prefixes;
}

/** Reads a customer's limits. `per` is an attribute and its value, as in `key:k1`. */
export function readLimits(subject: PlanCustomer, per?: string): Promise<CustomerPlan> {
  return ask("GET", customerPath(subject, "", per && `&per=${encodeURIComponent(per)}`));
}

/**
 * Reads the plans of a customer such as `{acme}` or `api:{acme}`. With a default plan, every name has one. So a plan
 * counts only if the name has its prefix, or if something is known of the customer.
 */
export async function readMemberships(
  database: number,
  name: string,
  { keys }: Customer,
): Promise<readonly Membership[]> {
  const customer = hashTagOf(name) ?? ":";
  if (/[:{]|^\.\.?$/.test(customer) || new TextEncoder().encode(customer).length > 128) return [];
  const start = name.slice(0, name.indexOf("{"));
  const files = (await readPlans(database)).filter(({ prefix }) => prefix.startsWith(start));
  const all = await Promise.all(files.map((file) => readMembership({ database, file, customer })));
  return all.filter(
    ({ file: { prefix }, state, refusals }) =>
      prefix === start ||
      state?.isOwnPlan === true ||
      refusals.length > 0 ||
      keys.some(({ key }) => key.startsWith(prefix)),
  );
}

async function readMembership(subject: PlanCustomer): Promise<Membership> {
  const withoutPlan = (error: unknown): null => {
    if (error instanceof RequestFailed && error.code === "NOT_FOUND") return null;
    throw error;
  };
  const [state, { refusals }] = await Promise.all([
    readLimits(subject).catch(withoutPlan),
    ask<Pick<Membership, "refusals">>("GET", customerPath(subject, "/refusals")),
  ]);
  return { ...subject, state, refusals };
}
