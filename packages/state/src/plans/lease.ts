/**
 * Books the reports of a lease and its charge when it lapses, and says how long a lapsed lease is kept
 * (docs/design/leases.md).
 */
import type { Pass, PassLimit } from "@quipu/tables/holds/pass";
import { planLimits } from "@quipu/tables/rules/plans";
import type { Account } from "./account.ts";
import { type Gauge, unconfirmedOf } from "./gauge.ts";
import { bookQuota, bookReport, meterOf } from "./usage.ts";

type Stage = Pick<Pass, "state" | "meters">;

/** Returns what a lease has been charged of a limit, beyond its reports. */
function chargeOf(gauge: Gauge, { state, meters }: Stage): number {
  const { estimate, used } = meterOf(gauge, meters);
  return state === "lapsed" ? Math.max(0, estimate - used) : 0;
}

/** Books what lies between a lease and its next stage. */
export function bookLease(account: Account, gauge: Gauge, lease: Pass, next: Stage): void {
  const { counter, limit } = gauge;
  const charged = chargeOf(gauge, next) - chargeOf(gauge, lease);
  if (limit.kind === "allowance") {
    // The charge stays held, and so keeps its credit reserved. This counter only shows it.
    bookReport(account, gauge, lease, next.meters);
    if (charged === 0) return;
    const unconfirmed = unconfirmedOf(account, gauge);
    return account.add(unconfirmed, Math.max(charged, -Math.max(0, unconfirmed.value)));
  }
  const more = meterOf(gauge, next.meters).used - meterOf(gauge, lease.meters).used + charged;
  // A rate gets nothing back, because the charge drains.
  if (limit.kind === "rate") return account.add(counter, Math.max(0, more));
  if (more > 0) return bookQuota(account, gauge, more);
  const { windowEndMs } = lease.limits.find((each) => each.limit === limit.number) as PassLimit;
  if (counter.endMs === windowEndMs) account.add(counter, Math.max(more, -Math.max(0, counter.value)));
}

/**
 * Returns the time for which a lease that has lapsed before is kept from now, or 0 if it can go. It stays while it holds in
 * a period that has not ended. That end can move, so it is checked every day.
 */
export function remainingMsOf({ nowMs }: Account, gauges: readonly Gauge[]): number {
  const holding = gauges.filter(({ beyond, counter, own }) => beyond && counter.id >= 0 && Number(own?.delta ?? 0) > 0);
  return Math.min(planLimits.lapsedMs, Math.max(0, ...holding.map(({ counter }) => counter.endMs - nowMs)));
}
