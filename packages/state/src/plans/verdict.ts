/** Judges whether an amount fits a limit, and builds the answer of a decision (docs/design/plans.md#verdicts). */
import { array, integer, nil, one, type OutcomeValue, textOutcome, zero } from "@quipu/tables/common/outcome";
import { beyondAllowance } from "@quipu/tables/holds/reserve";
import { planLimits } from "@quipu/tables/rules/plans";
import { lengthMsOf } from "@quipu/tables/rules/window";
import type { Account } from "./account.ts";
import { type Beyond, type Gauge, unconfirmedOf, type Verdict, verdicts } from "./gauge.ts";
import { type Demand, named } from "./request.ts";

/** The advice to wait if only running requests are in the way. Nobody knows when they end. */
const soonMs = 1_000;

/** Judges an admission under every limit. Returns true if no enforced one refuses. */
export function judgeAdmission(account: Account, gauges: readonly Gauge[], meters: readonly Demand[]): boolean {
  for (const gauge of gauges) judgeNew(account, gauge, neededOf(gauge, meters));
  return gauges.every(lets);
}

export const lets = ({ verdict, isBinding }: Gauge): boolean => verdict === "ALLOWED" || !isBinding;

/**
 * Like {@link judge}, for an admission. A lease must leave most of a limit to others. Its client takes no slots, and does
 * not count whom an unenforced limit would refuse, so such requests have to come to the server.
 */
export function judgeNew(account: Account, gauge: Gauge, amount: number | undefined): void {
  if (!account.isForLease) return judge(account, gauge, amount);
  gauge.isBinding = true;
  if (gauge.limit.kind === "slots") refuse(gauge, "NEVER");
  else judge(account, gauge, amount && amount * planLimits.leaseParts);
}

/** Returns the room that an admission needs, or undefined if it uses nothing of the meter. An estimate of 0 needs some. */
export function neededOf({ limit }: Gauge, meters: readonly Demand[]): number | undefined {
  if (limit.kind === "slots") return 1;
  const { known = null, estimate = null } = named(meters, limit.meterBytes) ?? {};
  if (estimate === null) return known || undefined;
  return Math.max(1, (known ?? 0) + estimate);
}

/**
 * Sets the verdict of a limit on an amount. Without an amount, it refuses only if it is overdrawn: usage that no admission
 * names must not be free.
 */
export function judge(account: Account, gauge: Gauge, amount: number | undefined): void {
  if (gauge.beyond !== undefined) return judgeAllowance(account, gauge, gauge.beyond, amount);
  const { size } = gauge.terms;
  const { id, value, endMs } = gauge.counter;
  const needed = amount ?? 0;
  const isBlind = account.state.failpoint === "admission-ignores-estimates" && gauge.limit.kind === "quota";
  const held = amount === undefined || isBlind ? 0 : gauge.counter.held;
  if (size === null || value + held + needed <= size) return;
  if (needed > size) return refuse(gauge, "NEVER");
  const untilEndMs = endMs > 0 ? endMs - account.nowMs : Infinity;
  if (gauge.limit.kind !== "rate")
    return wait(gauge, value + needed <= size ? Math.min(soonMs, untilEndMs) : untilEndMs);
  const untilAtMost = (most: number): number => (id < 0 ? 0 : account.state.counters.rates.msUntil(id, most));
  wait(gauge, held + needed <= size ? untilAtMost(size - held - needed) : Math.max(soonMs, untilAtMost(size - needed)));
}

function judgeAllowance(account: Account, gauge: Gauge, beyond: Beyond, amount: number | undefined): void {
  const { size } = gauge.terms;
  const { value, held } = gauge.counter;
  const { credit, floor, paid, paidMax, debt, reservedByOthers } = beyond;
  const balance = credit === undefined ? 0 : credit.value - floor;
  if (balance < 0) return refuse(gauge, "PAY");
  const needed = amount ?? Math.min(1, debt.value);
  if (size === null || needed <= 0) return;
  const belowCap = Math.max(0, paidMax - paid.value);
  const together = beyondAllowance(size, value, held + needed);
  if (together === 0 || together <= Math.min(belowCap, balance - reservedByOthers)) return;
  // Lapsed leases go on holding, and waiting does not help against that.
  const lost = held === 0 ? 0 : Math.max(0, Math.min(held, unconfirmedOf(account, gauge).value));
  const alone = beyondAllowance(size, value, lost + needed);
  if (alone <= Math.min(belowCap, balance))
    return wait(gauge, Math.min(soonMs, untilResetMs(account, gauge) ?? soonMs));
  if (alone <= belowCap) return refuse(gauge, "PAY");
  wait(gauge, needed > size + paidMax ? Infinity : (untilResetMs(account, gauge) ?? Infinity));
}

function refuse(gauge: Gauge, verdict: Verdict): void {
  gauge.verdict = verdict;
}

function wait(gauge: Gauge, ms: number): void {
  gauge.verdict = ms === Infinity ? "NEVER" : "WAIT";
  gauge.retryMs = ms === Infinity ? 0 : Math.max(1, ms);
}

/** Returns the time until a limit has its full size again, or null if time alone does not do that. */
function untilResetMs({ state, database, nowMs }: Account, { limit, counter }: Gauge): number | null {
  const { id, key, endMs, rule } = counter;
  if (limit.kind === "rate") {
    const ms = id < 0 || rule.rate === null ? 0 : state.counters.rates.msUntil(id, 0);
    return ms === Infinity ? null : ms;
  }
  if (endMs > 0) return Math.max(0, endMs - nowMs);
  const times = rule.times && state.counters.periods.timesFor(database, key);
  return times && times.at(nowMs).endMs - nowMs;
}

/** Returns the time in which a limit gives its size, if that is always the same. */
function windowMsOf({ limit, counter: { rule }, terms: { size } }: Gauge): number | null {
  const { rate, window } = rule;
  if (rate !== null)
    return size && Math.min(Math.ceil((size * rate.intervalMs) / rate.amount), Number.MAX_SAFE_INTEGER);
  return window === null || window.unit === "month" || limit.followsPeriod ? null : lengthMsOf(window);
}

/** Returns what an allowance could admit beyond itself. */
function creditLeft({ terms, counter, holding }: Gauge, beyond: Beyond | undefined): number | null {
  if (beyond?.credit === undefined || !terms.usesCredit) return null;
  const { credit, floor, reservedByOthers, paid, paidMax } = beyond;
  const most = Math.min(credit.value - floor - reservedByOthers, paidMax - paid.value);
  const reserved = beyondAllowance(terms.size, counter.value, counter.held + holding);
  return most > Number.MAX_SAFE_INTEGER ? null : Math.max(0, most - reserved);
}

export const verdictOutcomes = Object.fromEntries(verdicts.map((each) => [each, textOutcome(each)])) as Readonly<
  Record<Verdict, ReturnType<typeof textOutcome>>
>;

const integerOrNil = (value: number | null): OutcomeValue => (value === null ? nil : integer(value));

/** Returns the items of `decidedLimit` in `resultFields`. */
export function limitItems(account: Account, gauge: Gauge): OutcomeValue[] {
  const { limit, terms, counter, verdict } = gauge;
  const holding = gauge.holding <= gauge.leftBehind ? 0 : gauge.holding;
  return [
    limit.nameOutcome,
    integerOrNil(terms.size),
    integerOrNil(terms.size === null ? null : Math.max(0, terms.size - counter.value - counter.held - holding)),
    // A repeated request for a lease must not be told that it lasts into the next window.
    account.isForLease && gauge.leftBehind >= 0 ? zero : integerOrNil(untilResetMs(account, gauge)),
    integerOrNil(windowMsOf(gauge)),
    integerOrNil(creditLeft(gauge, gauge.beyond)),
    verdict === "ALLOWED" ? nil : verdictOutcomes[verdict],
    terms.isEnforced ? one : zero,
    account.plan === account.book.shared ? one : zero,
  ];
}

/** Returns the result `decision` of `resultFields`. */
export function decisionOf(account: Account, gauges: readonly Gauge[], isOpen: boolean): OutcomeValue {
  let verdict: Verdict = "ALLOWED";
  let retryMs = 0;
  for (const gauge of gauges) {
    if (lets(gauge)) continue;
    if (verdicts.indexOf(gauge.verdict) > verdicts.indexOf(verdict)) verdict = gauge.verdict;
    retryMs = Math.max(retryMs, gauge.retryMs);
  }
  const retry = verdict === "WAIT" ? integer(retryMs) : nil;
  const items = [verdictOutcomes[verdict], account.plan?.nameOutcome ?? nil, isOpen ? one : zero, retry];
  for (const gauge of gauges) {
    const row = limitItems(account, gauge);
    if (account.isForLease) row.push(textOutcome(gauge.limit.meter), textOutcome(gauge.limit.kind));
    items.push(array(row));
  }
  return array(items);
}
