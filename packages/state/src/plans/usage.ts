/** Books usage on the counters of a limit. Nothing here refuses: the work is admitted, or done already. */
import { isClosed, listGrants, sumLeft } from "@quipu/tables/counters/grant-list";
import type { Portion } from "@quipu/tables/holds/hold";
import type { Pass, PassLimit, PassMeter } from "@quipu/tables/holds/pass";
import { oldestOf, sumOf } from "@quipu/tables/holds/reserve";
import { drainedIn } from "@quipu/tables/rules/rate";
import type { Account, Reading } from "./account.ts";
import type { Beyond, Gauge } from "./gauge.ts";
import { named } from "./request.ts";

export const noMeter: Omit<PassMeter, "name"> = { known: 0, first: 0, estimate: 0, used: 0 };

export const meterOf = ({ limit }: Gauge, meters: readonly PassMeter[]): Omit<PassMeter, "name"> =>
  named(meters, limit.meterBytes) ?? noMeter;

/** Books what an admission knows, and returns the limit as its pass remembers it. Late usage and leases skip rates. */
export function bookAdmission(
  account: Account,
  gauge: Gauge,
  meters: readonly PassMeter[],
  skipsRates: boolean,
): PassLimit {
  const { counter, beyond } = gauge;
  const { known, first } = meterOf(gauge, meters);
  const [valueBefore, paidBefore] = [counter.value, beyond?.paid.value ?? 0];
  if (beyond !== undefined) bookAllowance(account, gauge, beyond, known, 0);
  else if (gauge.limit.kind === "quota") account.add(counter, known);
  else if (!skipsRates) account.add(counter, known + first);
  const { limit, size, paidMax, usesCredit, isEnforced } = gauge.terms;
  const included = beyond === undefined ? 0 : counter.value - valueBefore;
  const paid = (beyond?.paid.value ?? 0) - paidBefore;
  return { limit, size, paidMax, usesCredit, isEnforced, windowEndMs: counter.endMs, included, paid };
}

/** Books the increase from the totals of a pass to `meters`. */
export function bookReport(account: Account, gauge: Gauge, pass: Pass, meters: readonly PassMeter[]): void {
  const { counter, beyond, own } = gauge;
  const { first, used: booked } = meterOf(gauge, pass.meters);
  const before = account.state.failpoint === "report-books-total-again" ? 0 : booked;
  const { used } = meterOf(gauge, meters);
  if (used <= before) return;
  const estimated = Math.min(used - before, Number(own?.delta ?? 0));
  if (beyond !== undefined) return bookAllowance(account, gauge, beyond, used - before, estimated);
  if (gauge.limit.kind !== "rate") bookQuota(account, gauge, used - before);
  else if (!pass.isLate) account.add(counter, Math.max(used, first) - Math.max(before, first));
}

/** As with any hold, what was held counts for the window that admitted it. */
export function bookQuota(account: Account, gauge: Gauge, amount: number): void {
  const { counter, own } = gauge;
  const past = gauge.leftBehind < 0 ? 0 : Math.min(amount, Number(own?.delta ?? 0));
  if (past > 0 && own?.mark)
    account.state.counters.windows.book({ database: account.database, key: own.key }, own.mark, past);
  gauge.leftBehind -= past;
  account.add(counter, amount - past);
}

/**
 * Books to the allowance, then to credit, and the rest as debt. The estimates of other passes don't count, so the order in
 * which they end changes no total. `estimated` is the part that was held.
 */
function bookAllowance(account: Account, gauge: Gauge, beyond: Beyond, amount: number, estimated: number): void {
  const { counter, terms } = gauge;
  const included = terms.size === null ? amount : Math.max(0, Math.min(amount, terms.size - counter.value));
  const rest = amount - included;
  account.add(counter, included);
  if (rest === 0) return;
  const { credit, reserve } = beyond;
  let paid = 0;
  if (credit !== undefined && terms.usesCredit) {
    const [drawn, portions] = oldestOf(reserve.portions, Math.min(rest, estimated));
    const spendable = spendableOf(account, credit, beyond.floor, drawn);
    paid = Math.max(0, Math.min(rest, spendable, beyond.paidMax - beyond.paid.value));
    spend(account, credit, rest, drawn);
    beyond.reserve = { ...reserve, portions };
  }
  // The included part stands for the period, also if it is 0.
  if (counter.period === undefined) account.ensure(counter);
  account.add(beyond.paid, paid);
  account.add(beyond.debt, rest - paid);
}

/** Returns what the credit can pay: what ended grants keep for these portions, which no debt lessens, and its free rest. */
function spendableOf(
  { state: { counters } }: Account,
  { id, value }: Reading,
  floor: number,
  drawn: readonly Portion[],
): number {
  if (id < 0 || counters.grants.lastClosed(id) === 0) return value - floor;
  const kept = sumLeft(listGrants(counters.grants.get(id)), isClosed);
  const own = sumOf(drawn.filter(({ afterGrant }) => counters.grants.keepsClosed(id, afterGrant)));
  return Math.min(own, kept) + Math.max(0, value - floor - kept);
}

/** Takes from the credit, also below its minimum, where the next grant pays it first. */
function spend(account: Account, credit: Reading, amount: number, drawn: readonly Portion[]): void {
  const { counters } = account.state;
  const { id } = credit;
  const spendsEnded = id >= 0 && drawn[0] !== undefined && counters.grants.keepsClosed(id, drawn[0].afterGrant);
  const grants = spendsEnded ? counters.grants.afterSettling(id, -amount, drawn) : undefined;
  account.add(credit, -amount);
  if (grants !== undefined) counters.setGrants(id, grants);
}

/** Gives a rate back what a pass has booked and not used, less all that has drained since. */
export function refundRate(account: Account, { counter }: Gauge, pass: Pass, unused: number): void {
  const { rate } = counter.rule;
  if (rate === null || pass.isLate || unused <= 0) return;
  const refund = Math.min(unused - drainedIn(rate, account.nowMs - pass.bookedAtMs), counter.value);
  if (refund > 0) account.add(counter, -refund);
}

/** Takes back what an admission has booked, unless its window has ended and the pass does not keep it open. */
export function undoAdmission(account: Account, gauge: Gauge, pass: Pass): void {
  const { counter, beyond, limit } = gauge;
  const { known, first } = meterOf(gauge, pass.meters);
  if (limit.kind === "rate") return refundRate(account, gauge, pass, known + first);
  const admitted = pass.limits.find((each) => each.limit === limit.number) as PassLimit;
  const exists = counter.id >= 0 || counter.period !== undefined;
  if (known === 0 || !exists || counter.endMs !== admitted.windowEndMs) return;
  if (beyond === undefined) return account.add(counter, -Math.max(0, Math.min(known, counter.value)));
  const { included, paid } = admitted;
  const parts = [
    [counter, included],
    [beyond.paid, paid],
    [beyond.debt, known - included - paid],
  ] as const;
  // An erasure or a flush has taken the amount off the invoice already.
  if (parts.some(([part, amount]) => amount > Math.max(0, part.value))) return;
  for (const [part, amount] of parts) account.add(part, -amount);
  if (beyond.credit !== undefined && admitted.usesCredit) account.add(beyond.credit, known - included);
}
