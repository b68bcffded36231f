/**
 * A naive model of decisions, as a client sees them: the shared limits are judged and booked at once with the customer's
 * own, without tickets. Errors have no details.
 */
import type { ErrorCode } from "@quipu/core";
import type { Operation } from "../operations/operations.ts";
import { bookInWindow, holdsIn } from "./model-books.ts";
import { endGrants } from "./model-grants.ts";
import type { ModelHold, ModelPortion } from "./model-held.ts";
import { endOf, lookedAt } from "./model-holds.ts";
import { least, limitsOfPlan, ModelLimit, most, type Refusal, reserveIdOf } from "./model-limits.ts";
import type { Admitted, Amounts, Attributes, ModelPass } from "./model-pass.ts";
import { type Customer, customerOf, sharedTag } from "./model-plans.ts";
import { withNewRates } from "./model-rates.ts";
import type { ModelState } from "./model-state.ts";
import { addTo, addToPart, amountOf, bookAllowance, keepReserve, portionOf, putHold, refund } from "./model-usage.ts";
import { array, error, type Expected, integer, nil, ok, text } from "./replies.ts";
import { textOf } from "./text.ts";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;
type Request = Variant<"admit" | "report">;

const hourMs = 3_600_000;
const dayMs = 24 * hourMs;
const none: Amounts = new Map();

const isValue = (value: string): boolean => /^[^{}:]{1,128}$/.test(value);
const hasTwice = (items: readonly { readonly name: Uint8Array }[]): boolean =>
  new Set(items.map(({ name }) => textOf(name))).size < items.length;
const amountIn = (amounts: Amounts, { limit }: ModelLimit): bigint => amounts.get(limit.meter) ?? 0n;

function amountsOf({ meters }: Request, field: "known" | "estimate" | "used"): Amounts {
  return new Map(
    meters.flatMap((each) => (each[field] === null ? [] : [[textOf(each.name), BigInt(each[field])] as const])),
  );
}

function higherOf(left: Amounts, right: Amounts): Amounts {
  return new Map([...left, ...right].map(([meter]) => [meter, most(left.get(meter) ?? 0n, right.get(meter) ?? 0n)]));
}

const isAbove = (left: Amounts, right: Amounts): boolean =>
  [...left].some(([meter, amount]) => amount > (right.get(meter) ?? 0n));

function attributesOf({ attributes }: Pick<Request, "attributes">): Attributes {
  return new Map(attributes.map(({ name, value }) => [textOf(name), textOf(value)]));
}

function hasBadAttribute({ attributes }: Pick<Request, "attributes">): boolean {
  return hasTwice(attributes) || attributes.some(({ name, value }) => name.length > 32 || !isValue(textOf(value)));
}

function customerNamed(
  state: ModelState,
  operation: Variant<"admit" | "report" | "setPlan" | "limits">,
): Customer | ErrorCode {
  const [, prefix, tag = ""] = /^([^{]{0,64})\{([^}]+)\}$/.exec(textOf(operation.key)) ?? [];
  if (!isValue(tag) && !(operation.type === "limits" && `{${tag}}` === sharedTag)) return "INVALID_ARGUMENT";
  const customer = customerOf(state, operation.database, textOf(operation.key));
  return customer !== undefined && customer.prefix === prefix ? customer : "NOT_FOUND";
}

function sharedOf(state: ModelState, { database, prefix }: Customer): Customer {
  return customerOf(state, database, prefix + sharedTag) as Customer;
}

/** Returns the customer's limits and the shared ones, or the error if a request with a new id cannot have them. */
function limitsOfNew(state: ModelState, customer: Customer, request: Request): ModelLimit[] | ErrorCode {
  if (customer.plan === undefined) return "NOT_FOUND";
  const limits = [customer, sharedOf(state, customer)].flatMap((each) =>
    limitsOfPlan(state, each, attributesOf(request)),
  );
  const needsAll = request.type === "admit" || request.isLocal !== true;
  if (needsAll && limits.length < customer.plan.terms.length + customer.book.shared.length) return "INVALID_ARGUMENT";
  return refusalOfAge(state, request) ?? limits;
}

function refusalOfAge({ logTimeMs, clockMs }: ModelState, { bornAtMs }: Request): ErrorCode | undefined {
  if (bornAtMs !== null && bornAtMs <= logTimeMs - hourMs) return "IDEMPOTENCY_EXPIRED";
  return bornAtMs !== null && bornAtMs > clockMs + dayMs ? "INVALID_ARGUMENT" : undefined;
}

const holdOf = (state: ModelState, { database, holdId }: ModelPass): ModelHold | undefined =>
  state.holds.get(`${database}/${holdId}`);

/** Of the limits that no plan has any more, a pass keeps only its allowances. */
function limitsOfPass(state: ModelState, pass: ModelPass): ModelLimit[] {
  const own = customerOf(state, pass.database, pass.customer);
  if (own === undefined) return [];
  const inUse = [...own.book.shared, ...own.book.plans.flatMap(({ terms }) => terms)].map(({ limit }) => limit);
  return pass.limits
    .filter(
      ({ limit }) =>
        inUse.includes(limit) || own.book.limits.some((each) => each.number === limit && each.kind === "allowance"),
    )
    .map((each) => {
      const customer = each.tag === sharedTag ? sharedOf(state, own) : own;
      return new ModelLimit(state, customer, each.limit, pass.attributes, each, holdOf(state, pass));
    });
}

type Refusals = ReadonlyMap<ModelLimit, Refusal | undefined>;

const refusing = (refusals: Refusals, isLease: boolean = false): Refusal[] =>
  [...refusals].flatMap(([{ terms }, refusal]) => ((terms.isEnforced || isLease) && refusal ? [refusal] : []));

function decision(
  customer: Customer,
  limits: readonly ModelLimit[],
  isOpen: boolean,
  refusals: Refusals = new Map(),
  isLease: boolean = false,
  hasEnded: (limit: ModelLimit) => boolean = () => false,
): Expected {
  const all = refusing(refusals, isLease);
  const forLease = ({ limit }: ModelLimit): Expected[] => (isLease ? [text(limit.meter), text(limit.kind)] : []);
  const verdict = ["NEVER", "PAY", "WAIT"].find((word) => all.some((each) => each.verdict === word)) ?? "ALLOWED";
  return array(
    text(verdict),
    customer.plan === undefined ? nil : text(customer.plan.name),
    integer(Number(isOpen)),
    verdict === "WAIT" ? integer(Math.max(...all.map((each) => ("retryMs" in each ? each.retryMs : 0)))) : nil,
    ...limits.map((each) => array(...each.row(refusals.get(each), hasEnded(each)), ...forLease(each))),
  );
}

/** Q.ADMIT and Q.REPORT. */
export function decide(state: ModelState, request: Request): Expected {
  const customer = customerNamed(state, request);
  if (typeof customer === "string") return error(customer);
  const { database, id, meters, lifetimeMs } = request;
  const isBad =
    (id !== null && (id.length === 0 || id.length > 64)) ||
    lifetimeMs === 0 ||
    lifetimeMs > dayMs ||
    hasTwice(meters) ||
    hasBadAttribute(request) ||
    meters.some(({ name }) => name.length === 0 || !customer.book.limits.some(({ meter }) => meter === textOf(name))) ||
    (isLease(request) && (id === null || meters.length === 0 || meters.some(({ known }) => known !== null))) ||
    (request.type === "admit" &&
      meters.some(({ used, estimate }) => used !== null || (id === null && estimate !== null)));
  if (isBad) return error("INVALID_ARGUMENT");
  for (const counter of state.in(database)) if (counter.key.includes(customer.tag)) endGrants(state, counter);
  const pass = id === null ? undefined : state.passes.get(`${database}/${holdIdOf(request)}`);
  if (request.type === "report") return report(state, customer, request, pass);
  return pass === undefined ? admit(state, customer, request) : admitAgain(state, customer, request, pass);
}

const isLease = (request: Request): boolean => request.type === "admit" && request.isLease === true;

const holdIdOf = ({ key, id }: Request): string => `\0A{}${textOf(key)}:${id === null ? "" : textOf(id)}`;

function admit(state: ModelState, customer: Customer, request: Variant<"admit">): Expected {
  const limits = limitsOfNew(state, customer, request);
  if (typeof limits === "string") return error(limits);
  const [known, estimate] = [amountsOf(request, "known"), amountsOf(request, "estimate")];
  const neededOf = (each: ModelLimit): bigint | undefined => {
    if (each.limit.kind === "slots") return 1n;
    if (!estimate.has(each.limit.meter)) return known.get(each.limit.meter) || undefined;
    return most(1n, amountIn(known, each) + amountIn(estimate, each));
  };
  const refusalOf = (each: ModelLimit, needed = neededOf(each)): Refusal | undefined => {
    if (!isLease(request)) return each.refusalOf(needed);
    return each.limit.kind === "slots" ? { verdict: "NEVER" } : each.refusalOf(needed && 16n * needed);
  };
  const refusals = new Map(limits.map((each) => [each, refusalOf(each)]));
  if (refusing(refusals, isLease(request)).length > 0)
    return decision(customer, limits, false, refusals, isLease(request));
  for (const [{ limit }, refusal] of refusals)
    if (refusal) addTo(state, customer.database, `${customer.prefix}${limit.name}.refused:${customer.tag}`, 1n);
  const isOpen = request.id !== null && (estimate.size > 0 || limits.some(({ limit }) => limit.kind === "slots"));
  const pass = started(state, request, limits, false);
  if (request.id === null) keepReserves(limits);
  else store(state, { ...pass, state: isOpen ? "open" : "admitted" }, limits, endAfter(state, request), undefined);
  return decision(customer, limits, isOpen, refusals, isLease(request));
}

function admitAgain(state: ModelState, customer: Customer, request: Request, pass: ModelPass): Expected {
  if (pass.state !== "open" && pass.state !== "admitted") return error("HOLD_ENDED");
  const differ = (left: Amounts, right: Amounts): boolean => isAbove(left, right) || isAbove(right, left);
  const isOther =
    differ(pass.known, amountsOf(request, "known")) ||
    differ(pass.first, amountsOf(request, "estimate")) ||
    [...pass.attributes].some(([name, value]) => attributesOf(request).get(name) !== value);
  if ((isOther && !pass.isLate) || pass.isLease !== isLease(request)) return error("IDEMPOTENCY_MISMATCH");
  const hasEnded = (each: ModelLimit): boolean => pass.isLease && leftBehind(each, holdOf(state, pass)) !== undefined;
  return decision(customer, limitsOfPass(state, pass), pass.state === "open", new Map(), pass.isLease, hasEnded);
}

/** Books the known amounts, and on rates the estimates too. Late usage skips rates. */
function started(state: ModelState, request: Request, limits: readonly ModelLimit[], isLate: boolean): ModelPass {
  const [known, first] = [
    amountsOf(request, "known"),
    request.type === "report" ? none : amountsOf(request, "estimate"),
  ];
  const admitted = limits.map((each): Admitted => {
    const { kind } = each.limit;
    const parts = kind === "allowance" ? bookAllowance(each, amountIn(known, each), 0n) : { included: 0n, paid: 0n };
    if (kind === "quota") addToPart(each, "", amountIn(known, each));
    if (isLease(request) && kind !== "rate") portionOf(each, 0n);
    if (kind === "rate" && !isLate && !isLease(request))
      addToPart(each, "", amountIn(known, each) + amountIn(first, each));
    return { ...each.terms, ...parts, tag: each.customer.tag, windowEndMs: each.part()?.endMs ?? 0 };
  });
  return {
    database: request.database,
    customer: textOf(request.key),
    holdId: holdIdOf(request),
    state: "admitted",
    admittedAtMs: state.logTimeMs,
    keptUntilMs: (request.bornAtMs ?? 0) + hourMs,
    isLate,
    isLease: isLease(request),
    attributes: attributesOf(request),
    limits: admitted,
    ...{ known, first, estimate: first, used: none },
  };
}

function report(
  state: ModelState,
  customer: Customer,
  request: Variant<"report">,
  pass: ModelPass | undefined,
): Expected {
  const totals = amountsOf(request, "used");
  if (request.step === "lapse") return pass?.isLease === true ? lapseLease(state, pass) : ok;
  if (pass?.state === "expired") return error("HOLD_ENDED");
  if (pass?.state === "finished" || pass?.state === "canceled")
    return isAbove(totals, pass.used) ? error("HOLD_ENDED") : decision(customer, [], false);
  if (pass?.isLease === true) return reportLease(state, customer, request, pass);
  if (pass !== undefined) return advance(state, customer, request, pass, limitsOfPass(state, pass));
  const isCanceled = request.step === "cancel" && !isAbove(totals, none);
  if (!isCanceled && request.bornAtMs === null) return error("NO_HOLD");
  const limits = isCanceled ? (refusalOfAge(state, request) ?? []) : limitsOfNew(state, customer, request);
  if (typeof limits === "string") return error(limits);
  return advance(state, customer, request, started(state, request, limits, request.isLocal !== true), limits);
}

function advance(
  state: ModelState,
  customer: Customer,
  request: Variant<"report">,
  pass: ModelPass,
  limits: readonly ModelLimit[],
): Expected {
  const { step } = request;
  const used = higherOf(pass.used, amountsOf(request, "used"));
  const wanted = step === "renew" ? amountsOf(request, "estimate") : none;
  const hold = holdOf(state, pass);
  state.holds.delete(`${pass.database}/${pass.holdId}`);
  const isCanceled = step === "cancel" && !isAbove(used, none);
  for (const each of limits) {
    if (isCanceled) undo(each, pass);
    else book(each, pass, amountIn(used, each), hold);
    if (each.limit.kind === "rate" && step !== "renew" && !pass.isLate) {
      const booked = amountIn(pass.first, each) + (isCanceled ? amountIn(pass.known, each) : 0n);
      refund(each, booked - amountIn(used, each), pass.admittedAtMs);
    }
  }
  const growing = limits.filter(
    (each) => each.limit.kind !== "rate" && amountIn(wanted, each) > amountIn(higherOf(pass.estimate, used), each),
  );
  const refusals = new Map(
    growing.map((each) => [each, each.refusalOf(amountIn(wanted, each) - amountIn(used, each))]),
  );
  const grows = isAbove(wanted, higherOf(pass.estimate, used)) && refusing(refusals).length === 0;
  const estimate = grows ? higherOf(pass.estimate, wanted) : pass.estimate;
  const next = step === "renew" ? "open" : isCanceled ? "canceled" : "finished";
  store(state, { ...pass, state: next, used, estimate }, limits, endAfter(state, request), hold);
  if (isCanceled) limits.forEach(forgetUnusedWindow);
  return decision(customer, limits, step === "renew", refusals);
}

/** Returns all that a lease counts for: what it has reported, or its estimate once it has lapsed. */
const takenBy = (lease: ModelPass, of: ModelLimit): bigint =>
  most(amountIn(lease.used, of), lease.state === "lapsed" ? amountIn(lease.estimate, of) : 0n);

/** Replaces a lease and its hold. Returns its limits. */
function changeLease(state: ModelState, before: ModelPass, after: ModelPass, end: HoldEnd): readonly ModelLimit[] {
  const [limits, hold] = [limitsOfPass(state, before), holdOf(state, before)];
  state.holds.delete(`${before.database}/${before.holdId}`);
  for (const each of limits) {
    const more = takenBy(after, each) - takenBy(before, each);
    const { kind, number } = each.limit;
    if (kind === "allowance") {
      const reported = amountIn(after.used, each) - amountIn(before.used, each);
      book(each, before, amountIn(after.used, each), hold);
      addToPart(each, ".unconfirmed", most(more - reported, -most(0n, each.used(".unconfirmed"))));
    } else if (kind === "rate") addToPart(each, "", most(0n, more));
    else if (more > 0n) book(each, { ...before, used: none }, more, hold);
    else if (before.limits.some(({ limit, windowEndMs }) => limit === number && windowEndMs === each.part()?.endMs))
      addToPart(each, "", most(more, -most(0n, each.used())));
  }
  store(state, after, limits, end, hold);
  return limits;
}

function reportLease(state: ModelState, customer: Customer, request: Variant<"report">, lease: ModelPass): Expected {
  const used = higherOf(lease.used, amountsOf(request, "used"));
  const ended = request.step === "cancel" && !isAbove(used, none) ? "canceled" : "finished";
  const next = request.step === "renew" ? lease.state : ended;
  const limits = changeLease(state, lease, { ...lease, state: next, used }, holdOf(state, lease) as ModelHold);
  if (next === "canceled") limits.forEach(forgetUnusedWindow);
  return decision(customer, limits, next === "open");
}

/** A lease that has lapsed stays for a day, and then until the periods in which it holds have ended. */
function lapseLease(state: ModelState, lease: ModelPass): Expected {
  const [hold, { logTimeMs }] = [holdOf(state, lease), state];
  if (hold === undefined || hold.expiresAtMs > logTimeMs) return ok;
  const limits = limitsOfPass(state, lease);
  const endsMs = limits.flatMap((each) =>
    each.limit.kind === "allowance" && (each.portionIn(hold)?.delta ?? 0n) > 0n ? (each.part()?.endMs ?? 0) : [],
  );
  const expiresAtMs = Math.min(logTimeMs + dayMs, lease.state === "open" ? Infinity : Math.max(0, ...endsMs));
  const end = { expiresAtMs, early: undefined };
  if (expiresAtMs > logTimeMs) changeLease(state, lease, { ...lease, state: "lapsed" }, end);
  else {
    state.holds.delete(`${lease.database}/${lease.holdId}`);
    store(state, { ...lease, state: "finished" }, limits, end, hold);
  }
  return ok;
}

/** Returns what a hold has of a quota in a window that has ended. */
function leftBehind(of: ModelLimit, hold: ModelHold | undefined): ModelPortion | undefined {
  const portion = of.limit.kind === "quota" ? of.portionIn(hold) : undefined;
  return portion?.born === null || portion?.born === of.part()?.born ? undefined : portion;
}

/** Books what a total adds to that of the pass. What was held counts for the window that has admitted it. */
function book(of: ModelLimit, pass: ModelPass, total: bigint, hold: ModelHold | undefined): void {
  const [before, first] = [amountIn(pass.used, of), amountIn(pass.first, of)];
  const estimated = least(total - before, of.portionIn(hold)?.delta ?? 0n);
  if (of.limit.kind === "allowance") return void bookAllowance(of, total - before, estimated);
  if (of.limit.kind === "rate") return addToPart(of, "", pass.isLate ? 0n : most(total, first) - most(before, first));
  const past = leftBehind(of, hold);
  if (past !== undefined) bookInWindow(of.state, of.customer.database, of.keyOf(), { ...past, delta: estimated });
  addToPart(of, "", total - before - (past === undefined ? 0n : estimated));
}

/** Takes the known amount back from a quota or an allowance, if the pass is still in the window that got it. */
function undo(of: ModelLimit, pass: ModelPass): void {
  const { windowEndMs, included, paid, usesCredit } = pass.limits.find(
    ({ limit }) => limit === of.limit.number,
  ) as Admitted;
  if (of.limit.kind === "rate" || of.part()?.endMs !== windowEndMs) return;
  const known = amountIn(pass.known, of);
  const parts =
    of.limit.kind === "allowance" ? { "": included, ".paid": paid, ".debt": known - included - paid } : { "": known };
  const isErased = Object.entries(parts).some(([part, amount]) => amount > most(0n, of.used(part)));
  if (isErased && of.limit.kind === "allowance") return;
  for (const [part, amount] of Object.entries(parts)) addToPart(of, part, -most(0n, least(amount, of.used(part))));
  if (usesCredit) addTo(of.state, of.customer.database, of.creditKey, known - included);
}

/** A request that was canceled starts no window. */
function forgetUnusedWindow(of: ModelLimit): void {
  const { state, customer } = of;
  const counter = state.get(customer.database, of.keyOf());
  const isUnused = counter?.value === 0n && state.refusalOfRemoval(counter) === undefined;
  if (isUnused && state.timesOf(customer.database, of.keyOf())?.window.fromFirstUse)
    state.remove(customer.database, of.keyOf());
}

type HoldEnd = Pick<ModelHold, "expiresAtMs" | "early">;

const endAfter = ({ clockMs, logTimeMs }: ModelState, { lifetimeMs }: Request): HoldEnd =>
  endOf(clockMs + lifetimeMs, logTimeMs + lifetimeMs, lifetimeMs);

/** Stores a pass with what it holds now, in place of the hold `before`, which has been removed. */
function store(
  state: ModelState,
  pass: ModelPass,
  limits: readonly ModelLimit[],
  { expiresAtMs, early }: HoldEnd,
  before: ModelHold | undefined,
): void {
  const { database, holdId: id } = pass;
  const estimateBefore = state.passes.get(`${database}/${id}`)?.estimate ?? none;
  const keptUntilMs = Math.max(pass.keptUntilMs, state.logTimeMs + hourMs);
  state.passes.set(`${database}/${id}`, { ...pass, keptUntilMs });
  if (pass.state === "open" || pass.state === "lapsed") {
    const amounts = limits.flatMap((each) => {
      const { kind } = each.limit;
      const unused = most(0n, amountIn(pass.estimate, each) - amountIn(pass.used, each));
      const delta = kind === "slots" ? BigInt(!pass.isLate) : kind === "rate" && !pass.isLease ? 0n : unused;
      if (kind !== "allowance" && (delta === 0n || pass.state === "lapsed")) return [];
      const past = leftBehind(each, before);
      // An estimate that grows moves to the present window.
      const stays = past !== undefined && amountIn(pass.estimate, each) === amountIn(estimateBefore, each);
      return amountOf(each.keyOf(), [stays ? { ...past, delta } : portionOf(each, delta)]);
    });
    const charged = limits.filter((each) => pass.state === "lapsed" && each.part(".unconfirmed")?.born !== undefined);
    const pins = charged.map((each) => amountOf(each.keyOf(".unconfirmed"), [portionOf(each, 0n, ".unconfirmed")]));
    putHold(state, { database, id, amounts: [...amounts, ...pins], expiresAtMs, early });
  }
  keepReserves(limits);
  dropUnusedReserves(state, before);
}

/** The reserve of a period that a flush has removed goes with the last pass of that period. */
function dropUnusedReserves(state: ModelState, ended: ModelHold | undefined): void {
  for (const { key, portions } of ended?.amounts ?? [])
    for (const { born } of portions)
      if (born !== null && holdsIn(state, key, born).length === 0)
        state.holds.delete(`${ended?.database}/${reserveIdOf(key, born)}`);
}

function keepReserves(limits: readonly ModelLimit[]): void {
  for (const each of limits)
    if (each.limit.kind === "allowance") keepReserve(each, each.periodSize, each.terms.usesCredit);
}

/** A pass whose time has come lapses, and expires a day later. One without a hold is forgotten after an hour. A lease waits for a node. */
export function endPasses(state: ModelState): void {
  const { logTimeMs } = state;
  for (const [name, pass] of state.passes) {
    const stored = holdOf(state, pass);
    const hold = stored && lookedAt(stored, state);
    if (hold !== undefined) state.holds.set(name, hold);
    if (hold !== undefined && hold.expiresAtMs <= logTimeMs && !pass.isLease)
      lapse(state, pass, hold, hold.expiresAtMs + (pass.state === "open" ? dayMs : 0));
    if (!state.holds.has(name) && (state.passes.get(name) as ModelPass).keptUntilMs <= logTimeMs)
      state.passes.delete(name);
  }
  for (const [name, hold] of state.holds)
    if (hold.isOfPlan && hold.expiresAtMs <= logTimeMs && !state.passes.has(name)) state.holds.delete(name);
}

function lapse(state: ModelState, pass: ModelPass, hold: ModelHold, untilMs: number): void {
  const name = `${pass.database}/${pass.holdId}`;
  const allowances = limitsOfPass(state, pass).filter(({ limit }) => limit.kind === "allowance");
  if (pass.state === "open" && untilMs > state.logTimeMs) {
    const pins = hold.amounts
      .filter(({ key }) => allowances.some((each) => each.keyOf() === key))
      .map(({ key, portions }) =>
        amountOf(
          key,
          portions.map((each) => ({ ...each, delta: 0n })),
        ),
      );
    putHold(state, { ...hold, amounts: pins, expiresAtMs: untilMs, early: undefined });
    state.passes.set(name, { ...pass, state: "lapsed", estimate: none });
  } else {
    state.holds.delete(name);
    state.passes.set(name, { ...pass, state: "expired", keptUntilMs: untilMs + hourMs });
  }
  for (const each of allowances) {
    // Without a maximum, the plan may lack the allowance, and the passes that it has admitted still need their reserve.
    const size = each.past === undefined ? state.boundsOf(pass.database, each.keyOf()).maximum : each.past.limit;
    keepReserve(each, size ?? 0n, false);
  }
  dropUnusedReserves(state, hold);
}

export function setPlan(state: ModelState, operation: Variant<"setPlan">): Expected {
  const customer = customerNamed(state, operation);
  if (typeof customer === "string") return error(customer);
  const [entry, name] = [`${operation.database}/${textOf(operation.key)}`, operation.plan && textOf(operation.plan)];
  const isOffered = customer.book.plans.some(
    (each) => each.name === name && (!each.isRetired || each === customer.plan),
  );
  if (name !== null && !isOffered) return error("NOT_FOUND");
  withNewRates(state, () => (name === null ? state.plans.delete(entry) : state.plans.set(entry, name)));
  return customer.plan === undefined ? nil : text(customer.plan.name);
}

export function readLimits(state: ModelState, operation: Variant<"limits">): Expected {
  const customer = customerNamed(state, operation);
  if (typeof customer === "string") return error(customer);
  const { database, prefix, tag, plan } = customer;
  if (plan === undefined) return error("NOT_FOUND");
  if (hasBadAttribute(operation)) return error("INVALID_ARGUMENT");
  const rows = limitsOfPlan(state, customer, attributesOf(operation)).map((each) => {
    const refused = state.valueOrFirst(database, `${prefix}${each.limit.name}.refused:${tag}`) as bigint;
    return array(...each.row(undefined), integer(refused));
  });
  return array(text(plan.name), integer(Number(state.plans.has(`${database}/${prefix}${tag}`))), ...rows);
}
