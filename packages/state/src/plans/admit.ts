/** Admits a request under all limits of its customer's plan, or under none (docs/design/plans.md#decisions). */
import { failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import { ownerPrefix } from "@quipu/tables/common/owners";
import { idOfPart } from "@quipu/tables/holds/hold";
import { endIn } from "@quipu/tables/holds/hold-ends";
import { type Attribute, type Pass, type PassMeter, planHoldName } from "@quipu/tables/holds/pass";
import type { BookLimit, BookPlan } from "@quipu/tables/rules/book";
import { type Account, lacksPlan, type Reading } from "./account.ts";
import { type Gauge, gaugesOfPass, gaugesOfPlan } from "./gauge.ts";
import { askShared, refusalOfTicket, withHead } from "./head.ts";
import { type Admit, type Demand, isSame, named, refusalOfMissing, refusalOfRequest, type Report } from "./request.ts";
import {
  endedPass,
  findPass,
  hasRoomFor,
  keepReserves,
  refusalOfAge,
  type StoredPass,
  storePass,
} from "./stored-pass.ts";
import { bookAdmission, noMeter } from "./usage.ts";
import { decisionOf, judgeAdmission } from "./verdict.ts";

export function admit(account: Account, operation: Admit): OutcomeValue {
  const { state, database, book } = account;
  const { id, meters, attributes, shared } = operation;
  const invalid = refusalOfRequest(book, operation);
  if (invalid !== undefined) return invalid;
  const isLease = (account.isForLease = operation.isLease === true);
  const name = id === null ? undefined : planHoldName("pass", account.key, id);
  const stored = name && findPass(state, database, name);
  if (name !== undefined && stored !== undefined) return admitAgain(account, operation, name, stored);
  const refusal = refusalOfNew(account, operation);
  if (refusal !== undefined) return refusal;
  const hasShared = book.shared.terms.length > 0;
  if (hasShared && (shared === undefined || name === undefined)) return askShared(meters, attributes, 0);
  const gauges = gaugesOfPlan(account, attributes);
  const isAllowed = judgeAdmission(account, gauges, meters) && shared?.isRefused !== true;
  const tallies = isAllowed ? talliesOf(account, gauges, shared?.wouldRefuse ?? []) : [];
  if (account.problem !== undefined) return account.problem;
  if (!isAllowed) return decisionOf(account, gauges, false);
  const isOpen = name !== undefined && operation.isMomentary !== true && holdsSomething(account, meters);
  if (!hasRoomFor(account, gauges, name !== undefined, isOpen)) return failure("OVERLOADED");

  for (const tally of tallies) account.add(tally, 1);
  const terms = { state: isOpen ? "open" : "admitted", isLate: false, hasShared, isLease } as const;
  const pass = startPass(
    account,
    gauges,
    { meters: meters.map(passMeterOf), attributes, bornAtMs: operation.bornAtMs },
    terms,
  );
  if (name === undefined) {
    keepReserves(account, gauges);
    return decisionOf(account, gauges, false);
  }
  const end = endIn(operation.lifetimeMs, state);
  const kept = storePass(
    account,
    { name, user: ownerPrefix(operation.user), end, spread: null, replaced: -1 },
    gauges,
    pass,
  );
  return withHead(decisionOf(account, gauges, isOpen), kept, end.logTimeMs);
}

/** Returns the error if a request with an unknown id cannot become a pass. */
export function refusalOfNew(
  account: Account,
  { attributes, bornAtMs, shared, isLocal }: Pick<Report, "attributes" | "bornAtMs" | "shared" | "isLocal">,
): OutcomeValue | undefined {
  const { state, book, plan } = account;
  if (plan === undefined) return lacksPlan(account);
  // A lease has admitted that request, under a plan that may have needed fewer attributes.
  const missing = isLocal
    ? undefined
    : (refusalOfMissing(book, plan, attributes) ?? refusalOfMissing(book, book.shared, attributes));
  return missing ?? refusalOfAge(state, bornAtMs) ?? refusalOfTicket(state, shared);
}

function passMeterOf({ name, known, estimate }: Demand): PassMeter {
  return { name, known: known ?? 0, first: estimate ?? 0, estimate: estimate ?? 0, used: 0 };
}

/** True if the request has an estimate, or takes a slot. */
function holdsSomething({ book, plan }: Account, meters: readonly Demand[]): boolean {
  const hasSlots = ({ terms }: BookPlan): boolean =>
    terms.some(({ limit }) => book.limits.get(limit)?.kind === "slots");
  return meters.some(({ estimate }) => estimate !== null) || hasSlots(plan as BookPlan) || hasSlots(book.shared);
}

/** Reads the counters of the requests that unenforced limits would have refused, for those that would refuse this one. */
function talliesOf(account: Account, gauges: readonly Gauge[], ofShared: readonly number[]): readonly Reading[] {
  const limits = ofShared.flatMap((number) => account.book.limits.get(number) ?? []);
  for (const { limit, verdict } of gauges) if (verdict !== "ALLOWED") limits.push(limit);
  return limits.map(({ heads }: BookLimit) => account.read(account.keyOf(heads.refused)));
}

interface Admitted {
  readonly meters: readonly PassMeter[];
  readonly attributes: readonly Attribute[];
  readonly bornAtMs: number | null;
}

/** Books what an admission knows, and returns its pass, which holds nothing yet. */
export function startPass(
  account: Account,
  gauges: readonly Gauge[],
  { meters, attributes, bornAtMs }: Admitted,
  { state, isLate, hasShared, isLease }: Pick<Pass, "state" | "isLate" | "hasShared" | "isLease">,
): Pass {
  const { logTimeMs, limits: machineLimits } = account.state;
  // A lease remembers its windows, so that a late report corrects no later one.
  for (const { counter } of isLease ? gauges : []) if (counter.rule.times !== null) account.ensure(counter);
  return {
    state,
    admittedAtMs: logTimeMs,
    revision: 1,
    bookedAtMs: logTimeMs,
    keptUntilMs: Math.max(logTimeMs, bornAtMs ?? 0) + machineLimits.holdRetentionMs,
    isLate,
    hasShared,
    isLease,
    allowances: 0,
    attributes,
    meters,
    limits: gauges.map((gauge) => bookAdmission(account, gauge, meters, isLate || isLease)),
  };
}

/** Answers a repeated admission with what is left now. */
function admitAgain(account: Account, operation: Admit, name: Uint8Array, stored: StoredPass): OutcomeValue {
  const { pass, amounts, endMs } = stored;
  if (pass === undefined || (pass.state !== "open" && pass.state !== "admitted")) return endedPass(name, stored);
  if (pass.isLease !== account.isForLease || (!pass.isLate && !isSameRequest(pass, operation)))
    return failure("IDEMPOTENCY_MISMATCH", { type: "hold", id: (idOfPart(name) as Uint8Array).slice() });
  const gauges = gaugesOfPass(account, pass, amounts);
  for (const gauge of gauges) {
    const { own, counter } = gauge;
    const isLost = own === undefined || (!counter.period && account.state.holds.isGone(account.database, own.key, own));
    gauge.holding = isLost ? 0 : Number(own.delta);
  }
  return account.problem ?? withHead(decisionOf(account, gauges, pass.state === "open"), pass, endMs);
}

function isSameRequest(pass: Pass, { meters, attributes }: Admit): boolean {
  const given = meters.map(passMeterOf);
  const isIn = (others: readonly PassMeter[]) => (meter: PassMeter) => {
    const { known, first } = named(others, meter.name) ?? noMeter;
    return known === meter.known && first === meter.first;
  };
  const hasAttribute = ({ name, value }: Attribute): boolean =>
    isSame(named(attributes, name)?.value ?? name.subarray(0, 0), value);
  return given.every(isIn(pass.meters)) && pass.meters.every(isIn(given)) && pass.attributes.every(hasAttribute);
}
