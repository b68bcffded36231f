/**
 * Applies the report of a pass: books its totals, and renews, grows, finishes or cancels it (docs/design/plans.md#passes).
 * All amounts are totals, so a repeated or late report changes nothing.
 */
import { failure, ok, type OutcomeValue } from "@quipu/tables/common/outcome";
import { ownerPrefix } from "@quipu/tables/common/owners";
import { endAt, endIn } from "@quipu/tables/holds/hold-ends";
import { type Pass, type PassMeter, planHoldName } from "@quipu/tables/holds/pass";
import { planLimits } from "@quipu/tables/rules/plans";
import { unknownHold } from "../holds/known-hold.ts";
import type { Account } from "./account.ts";
import { refusalOfNew, startPass } from "./admit.ts";
import { type Gauge, gaugesOfPass, gaugesOfPlan } from "./gauge.ts";
import { askShared, refusalOfTicket, withHead } from "./head.ts";
import { bookLease, remainingMsOf } from "./lease.ts";
import { type Demand, named, refusalOfRequest, type Report } from "./request.ts";
import { endedPass, findPass, hasRoomFor, refusalOfAge, type StoredPass, storePass } from "./stored-pass.ts";
import { bookReport, meterOf, noMeter, refundRate, undoAdmission } from "./usage.ts";
import { decisionOf, judge, lets } from "./verdict.ts";

export function report(account: Account, operation: Report): OutcomeValue {
  const invalid = refusalOfRequest(account.book, operation);
  if (invalid !== undefined) return invalid;
  const name = planHoldName("pass", account.key, operation.id);
  const stored = findPass(account.state, account.database, name);
  if (operation.step === "lapse") return lapse(account, name, stored);
  if (stored === undefined) return reportUnknown(account, operation, name);
  const { pass, amounts, endMs } = stored;
  if (pass === undefined) return endedPass(name, stored);
  if (pass.state === "finished" || pass.state === "canceled") {
    const isMore = operation.meters.some(
      ({ name: meter, used }) => (used ?? 0) > (named(pass.meters, meter)?.used ?? 0),
    );
    return isMore ? endedPass(name, stored) : withHead(decisionOf(account, [], false), pass, endMs);
  }
  if (pass.meters.length + operation.meters.length > planLimits.limitsMax) return failure("INVALID_ARGUMENT");
  const opens = pass.state === "admitted" && operation.step === "renew";
  if (opens && !hasRoomFor(account, [], false, true)) return failure("OVERLOADED");
  const asked = pass.hasShared ? refusalOfShared(account, operation, pass) : undefined;
  if (asked !== undefined) return asked;
  const gauges = gaugesOfPass(account, pass, amounts);
  if (account.problem !== undefined) return account.problem;
  return advance(account, operation, name, stored, pass, gauges);
}

/** Charges a lease that is overdue, or closes one that was charged. Its part among the shared limits asks by itself. */
function lapse(account: Account, name: Uint8Array, stored: StoredPass | undefined): OutcomeValue {
  const { holds, logTimeMs, failpoint } = account.state;
  if (stored?.pass?.isLease !== true || stored.id < 0 || holds.dueAtMs(stored.id) > logTimeMs) return ok;
  const { pass, amounts, id, user } = stored;
  const gauges = gaugesOfPass(account, pass, amounts);
  if (account.problem !== undefined) return account.problem;
  const keptMs = pass.state === "open" ? planLimits.lapsedMs : remainingMsOf(account, gauges);
  const isReleased = failpoint === "lapsed-lease-released";
  const meters = isReleased ? pass.meters.map((meter) => ({ ...meter, estimate: 0 })) : pass.meters;
  // The shared limits must not follow a closed lease, which they would take for a report that corrects its charge.
  const stage = keptMs > 0 ? ({ state: "lapsed" } as const) : ({ state: "finished", hasShared: false } as const);
  const next = { ...pass, ...stage, revision: pass.revision + 1, meters };
  if (pass.state === "open") bookChange(account, gauges, pass, next);
  storePass(account, { name, user, end: endAt(logTimeMs + keptMs), spread: null, replaced: id }, gauges, next);
  return ok;
}

/** Books late usage, or keeps a canceled id from being admitted. */
function reportUnknown(account: Account, operation: Report, name: Uint8Array): OutcomeValue {
  const { attributes, bornAtMs, step } = operation;
  const isCanceled = step === "cancel" && operation.meters.every(({ used }) => (used ?? 0) === 0);
  if (!isCanceled && bornAtMs === null) return unknownHold(name);
  const refusal = isCanceled ? refusalOfAge(account.state, bornAtMs) : refusalOfNew(account, operation);
  if (refusal !== undefined) return refusal;
  const hasShared = !isCanceled && account.book.shared.terms.length > 0;
  const { shared } = operation;
  if (hasShared && shared?.revision !== 0) return askShared(growthOf(undefined, operation), attributes, 0);
  const gauges = isCanceled ? [] : gaugesOfPlan(account, attributes);
  if (account.problem !== undefined) return account.problem;
  if (!hasRoomFor(account, gauges, true, step === "renew")) return failure("OVERLOADED");
  const meters = isCanceled
    ? []
    : operation.meters.map(({ name: meter, known }) => ({ ...noMeter, name: meter, known: known ?? 0 }));
  const pass = startPass(
    account,
    gauges,
    { meters, attributes, bornAtMs },
    { state: "admitted", isLate: operation.isLocal !== true, hasShared, isLease: false },
  );
  return advance(account, operation, name, { id: -1, user: ownerPrefix(operation.user) }, pass, gauges);
}

/**
 * Asks for a ticket if the shared limits have no open part that would notice this change, or if one of them may refuse the
 * growth.
 */
function refusalOfShared({ state, book }: Account, operation: Report, pass: Pass): OutcomeValue | undefined {
  const growth = pass.isLease ? [] : growthOf(pass.meters, operation);
  const mayRefuse = book.shared.terms.some(({ limit, isEnforced }) => {
    const { kind, meterBytes } = book.limits.get(limit) ?? {};
    return isEnforced && kind === "quota" && meterBytes !== undefined && named(growth, meterBytes) !== undefined;
  });
  if (pass.state === "open" && !mayRefuse) return undefined;
  const { shared } = operation;
  return shared?.revision === pass.revision
    ? refusalOfTicket(state, shared)
    : askShared(growth, pass.attributes, pass.revision);
}

/**
 * Returns a demand for each meter whose estimate a report wants to raise: what it adds to all that the pass has used and
 * held, and how much more it has used. `meters` is undefined for late usage, whose known amounts aren't booked yet.
 */
function growthOf(meters: readonly PassMeter[] | undefined, { step, meters: wanted }: Report): readonly Demand[] {
  if (step !== "renew") return [];
  return wanted.flatMap(({ name, known, estimate, used }) => {
    const own = named(meters ?? [], name) ?? noMeter;
    const growth = (estimate ?? 0) - Math.max(own.estimate, own.used);
    if (growth <= 0 || (estimate ?? 0) <= (used ?? 0)) return [];
    return {
      name,
      known: meters === undefined ? known : null,
      estimate: growth,
      used: Math.max(0, (used ?? 0) - own.used),
    };
  });
}

/** Returns the meters of a pass with the higher totals of one field. */
function raised(meters: readonly PassMeter[], demands: readonly Demand[], field: "used" | "estimate"): PassMeter[] {
  const added = demands
    .filter(({ name }) => named(meters, name) === undefined)
    .map(({ name }) => ({ ...noMeter, name }));
  return [...meters, ...added].map((meter) => {
    const total = named(demands, meter.name)?.[field] ?? 0;
    return total > meter[field] ? { ...meter, [field]: total } : meter;
  });
}

function advance(
  account: Account,
  operation: Report,
  name: Uint8Array,
  { id, user }: Pick<StoredPass, "id" | "user">,
  pass: Pass,
  gauges: readonly Gauge[],
): OutcomeValue {
  const { step } = operation;
  let meters = raised(pass.meters, operation.meters, "used");
  const isUnused = meters.every(({ used }) => used === 0);
  // A lease neither grows nor lives longer, so its terms are never older than its lifetime.
  const isFixed = pass.isLease && step === "renew";
  const ended = step === "cancel" && isUnused ? "canceled" : "finished";
  const state = isFixed ? pass.state : step === "renew" ? "open" : ended;
  bookChange(account, gauges, pass, { state, meters });
  const growth = isFixed ? [] : growthOf(meters, operation);
  if (growth.length > 0) {
    const wanted = raised(meters, operation.meters, "estimate");
    for (const gauge of gauges) {
      const { estimate, used } = meterOf(gauge, wanted);
      const grows = gauge.limit.kind !== "rate" && named(growth, gauge.limit.meterBytes) !== undefined;
      if (grows) judge(account, gauge, estimate - used);
    }
    if (gauges.every(lets) && operation.shared?.isRefused !== true) meters = wanted;
  }
  const end = isFixed ? account.state.holds.endOf(id) : endIn(operation.lifetimeMs, account.state);
  const next = { ...pass, state, revision: pass.revision + 1, meters } as const;
  const kept = storePass(account, { name, user, end, spread: null, replaced: id }, gauges, next);
  if (state === "canceled") closeUnusedWindows(account, gauges);
  return withHead(decisionOf(account, gauges, state === "open"), kept, end.logTimeMs);
}

/** Books what lies between a pass and its next state. */
export function bookChange(
  account: Account,
  gauges: readonly Gauge[],
  pass: Pass,
  { state, meters }: Pick<Pass, "state" | "meters">,
): void {
  for (const gauge of gauges) {
    if (pass.isLease) {
      bookLease(account, gauge, pass, { state, meters });
      continue;
    }
    if (state === "canceled") undoAdmission(account, gauge, pass);
    else bookReport(account, gauge, pass, meters);
    if (state !== "finished" || gauge.limit.kind !== "rate") continue;
    const { first, used } = meterOf(gauge, meters);
    refundRate(account, gauge, pass, first - used);
  }
}

/** A request that was canceled starts no window. */
export function closeUnusedWindows({ state }: Account, gauges: readonly Gauge[]): void {
  const { counters, lsn, index } = state;
  for (const { counter } of gauges) {
    const { id, value, rule } = counter;
    if (rule.window?.fromFirstUse !== true || id < 0 || value !== 0) continue;
    if (counters.held.holds(id) > 0 || state.hasIntent(id)) continue;
    counters.remove(id, lsn, index);
    counter.id = -1;
    counter.endMs = 0;
  }
}
