/** The plans of the demo, and what each customer's invoice must say. It knows only what callers have received. */
import type { PlansFile } from "quipudb-client";

export const included = { free: 1_500, pro: 3_000, raised: 4_000 } as const;
export const paymentTokens = 1_500;
/** The spend cap of those who set one. */
export const capTokens = 800;

export function plansWith(proTokens: number, periodStart: string): PlansFile {
  const requests = { meter: "requests", rate: "120/minute", burst: 20 };
  const monthly = { meter: "tokens", every: "period" };
  return {
    default: "free",
    period: { every: "month", from: periodStart },
    plans: {
      free: { requests, running: { concurrent: 2 }, monthly: { ...monthly, included: included.free } },
      // oxlint-disable-next-line unicorn/no-thenable -- `then` is text, so nothing takes this for a promise.
      pro: { requests, running: { concurrent: 4 }, monthly: { ...monthly, included: proTokens, then: "credit" } },
    },
    shared: { provider: { meter: "tokens", rate: "50000000/minute" } },
  };
}

export interface Account {
  readonly name: string;
  readonly hasCap: boolean;
  plan: "free" | "pro";
  /** The tokens that its callers have received. */
  received: number;
  /** The part of them that no estimate covered, or whose worker crashed. Only that can become debt. */
  unreserved: number;
}

export interface Invoice {
  readonly included: number;
  readonly paid: number;
  readonly debt: number;
}

export function invoiceOf({ plan, hasCap, received }: Account): Invoice {
  const covered = Math.min(received, plan === "free" ? included.free : included.raised);
  const paid = Math.min(received - covered, plan === "free" ? 0 : hasCap ? capTokens : paymentTokens);
  return { included: covered, paid, debt: received - covered - paid };
}

export function creditOf(account: Account): number {
  const { paid, debt } = invoiceOf(account);
  return account.plan === "free" ? 0 : paymentTokens - paid - debt;
}
