/**
 * The work of a decision on the slot of the shared limits (docs/design/plans.md#shared-limits). A ticket holds the amounts
 * until the customer's shard has decided. Then a part of the pass follows it, and books as a pass does.
 */
import { codec, unlessMalformed } from "@quipu/core";
import { bytesOrNull, keyFields } from "@quipu/tables/common/codec-fields";
import { maximumEnd } from "@quipu/tables/common/counter-entry";
import { array, failure, integer, one, type OutcomeValue, zero } from "@quipu/tables/common/outcome";
import { ownerPrefix } from "@quipu/tables/common/owners";
import type { HeldAmount } from "@quipu/tables/holds/hold";
import { endAt } from "@quipu/tables/holds/hold-ends";
import { attributesCodec, decodePass, partOfPass, type Pass, planHoldOf } from "@quipu/tables/holds/pass";
import { noFingerprint } from "@quipu/tables/holds/reserve";
import { planLimits } from "@quipu/tables/rules/plans";
import type { State } from "@quipu/tables/state";
import { Account } from "./account.ts";
import { startPass } from "./admit.ts";
import { type Gauge, gaugesOfPass, gaugesOfPlan } from "./gauge.ts";
import { bookChange, closeUnusedWindows } from "./report.ts";
import { demandsCodec, isSame, named, refusalOfAttributes, refusalOfMissing } from "./request.ts";
import { findPass, storePass } from "./stored-pass.ts";
import { decisionOf, judgeNew, lets, neededOf } from "./verdict.ts";

/** `key` is the name of the shared limits, and `pass` that of the customer's pass. */
const sharedFields = { ...keyFields, pass: codec.bytes };

export const ticketFields = {
  ...sharedFields,
  /** The name of the ticket, which is new in each attempt. */
  ticket: codec.bytes,
  untilMs: codec.varint,
  /** True for a report, whose estimates are the growth that it wants. Only quotas judge it. */
  isReport: codec.flag,
  isLease: codec.flag,
  meters: demandsCodec,
  attributes: attributesCodec,
};

export type TakeTicket = { readonly type: "takeTicket" } & codec.ValueOf<typeof ticketFields>;

export const followFields = {
  ...sharedFields,
  ticket: bytesOrNull,
  /** The encoded pass, or null if the customer's shard has none. */
  head: bytesOrNull,
  /** The log time of that shard at which this was so. Until a ticket's time has passed there, it may still be used. */
  headAtMs: codec.varint,
  endMs: codec.varint,
};

export type FollowPass = { readonly type: "followPass" } & codec.ValueOf<typeof followFields>;

/** An open part asks at least this often, so that it learns the last totals while the customer's shard remembers them. */
const askAfterMsMax = 10 * 60_000;

export const partNameOf = ({ key, pass }: FollowPass | TakeTicket): Uint8Array => partOfPass(key, pass);

/** Returns [decision, the numbers of unenforced limits that would refuse, 1 if only tickets may be in the way]. */
export function takeTicket(account: Account, operation: TakeTicket): OutcomeValue {
  const { state, database, book } = account;
  const { ticket, pass, untilMs, isReport, meters, attributes } = operation;
  if (planHoldOf(ticket) !== "ticket" || state.holds.find(database, ticket) >= 0) return failure("ABORTED");
  const invalid =
    refusalOfAttributes(attributes) ?? (isReport ? undefined : refusalOfMissing(book, book.shared, attributes));
  if (invalid !== undefined) return invalid;
  account.isForLease = operation.isLease;
  const gauges = gaugesOfPlan(account, attributes);
  const judged = gauges.filter(({ limit }) => !isReport || (limit.kind === "quota" && named(meters, limit.meterBytes)));
  const needs = new Map(judged.map((gauge) => [gauge, judgeTicket(account, gauge, operation)]));
  const isAllowed = judged.every(lets);
  if (account.problem !== undefined) return account.problem;
  const isTight = !isAllowed && judged.every((gauge) => lets(gauge) || fitsWithoutTickets(account, gauge, operation));
  const wouldRefuse = judged.filter((gauge) => lets(gauge) && gauge.verdict !== "ALLOWED");
  const outcome = array([
    decisionOf(account, gauges, false),
    array(wouldRefuse.map(({ limit }) => integer(limit.number))),
    isTight ? one : zero,
  ]);
  // A report goes on without its growth, and needs the ticket in case its node dies.
  if (!isAllowed && !isReport) return outcome;
  const amounts = (isAllowed ? judged : []).flatMap((gauge): HeldAmount[] => {
    const delta = needs.get(gauge) ?? 0;
    return delta === 0
      ? []
      : [{ key: gauge.counter.key, delta, mark: null, windowEndMs: 0, afterGrant: 0, stream: null }];
  });
  state.holds.add(database, ticket, {
    owner: null,
    amounts,
    spread: { type: "part", primary: pass },
    user: ownerPrefix(undefined),
    openedAtMs: state.logTimeMs,
    end: endAt(untilMs),
    fingerprint: noFingerprint,
  });
  return outcome;
}

/**
 * Judges a limit, and returns what the ticket has to hold of it. A pass that grows is not in its own way, and takes along
 * what it still holds in a window that has ended.
 */
function judgeTicket(account: Account, gauge: Gauge, operation: TakeTicket): number {
  const {
    state: { holds },
    database,
  } = account;
  const { counter, limit } = gauge;
  const needed = neededOf(gauge, operation.meters);
  const part = operation.isReport ? holds.find(database, partNameOf(operation)) : -1;
  const amounts = part >= 0 && holds.isOpen(part) ? holds.content(part).amounts : [];
  const own = amounts.find(({ key }) => isSame(key, counter.key));
  const isGone = own !== undefined && holds.isGone(database, own.key, own);
  const moved = isGone ? Math.max(0, Number(own.delta) - (named(operation.meters, limit.meterBytes)?.used ?? 0)) : 0;
  const staying = isGone ? 0 : Number(own?.delta ?? 0);
  counter.held -= staying;
  judgeNew(account, gauge, needed && needed + moved + staying);
  counter.held += staying;
  return (needed ?? 0) + moved;
}

/** Tickets hold under the name of a counter, so that they start no window. */
function fitsWithoutTickets(account: Account, gauge: Gauge, { meters }: TakeTicket): boolean {
  const { counters } = account.state;
  const { counter, verdict, retryMs } = gauge;
  const entry = counters.lookup(account.database, counter.key, 0, counter.key.length);
  const underName = entry < 0 ? 0 : Number(counters.heldNames.amounts.sum(entry, maximumEnd));
  counter.held -= underName;
  gauge.verdict = "ALLOWED";
  judgeNew(account, gauge, neededOf(gauge, meters));
  const fits = lets(gauge);
  counter.held += underName;
  Object.assign(gauge, { verdict, retryMs });
  return fits;
}

/** Gives the ticket back, and brings the part to the state of its pass. Returns the decision that shows the shared limits. */
export function followPass(state: State, operation: FollowPass): OutcomeValue {
  const { database, key, ticket, headAtMs } = operation;
  const { holds, counters } = state;
  const { head: encoded } = operation;
  const head = encoded === null ? null : unlessMalformed(() => decodePass(encoded));
  if (head === undefined || state.journal.isOpen) return failure("INVALID_ARGUMENT");
  const { book } = counters.rules.inherited(database, key);
  const account = book === null ? undefined : new Account(state, operation, book, undefined);
  const outcome = counters.plans.during(account?.plan, () => {
    if (account !== undefined && head?.hasShared === true) return followHead(account, operation, head);
    // The plans are gone, or the customer's shard has forgotten the pass.
    if (ticket === null) holds.drop(database, partNameOf(operation));
    return array([]);
  });
  const id = ticket === null || planHoldOf(ticket) !== "ticket" ? -1 : holds.find(database, ticket);
  if (outcome.type !== "error" && id >= 0 && headAtMs > holds.dueAtMs(id)) holds.dropEntry(id);
  return outcome;
}

function followHead(account: Account, operation: FollowPass, head: Pass): OutcomeValue {
  const { state, database } = account;
  account.isForLease = head.isLease && head.revision === 1;
  const name = partNameOf(operation);
  const stored = findPass(state, database, name);
  // An older part belongs to an earlier use of the id.
  const own = stored?.pass !== undefined && stored.pass.admittedAtMs >= head.admittedAtMs ? stored.pass : undefined;
  const isCurrent =
    own !== undefined &&
    (own.admittedAtMs > head.admittedAtMs ||
      own.revision > head.revision ||
      (own.revision === head.revision && own.state !== "open"));
  // A lapsed lease can outlast its part, and is then charged already.
  const isForgotten = head.isLease && head.admittedAtMs + planLimits.lapsedMs < state.logTimeMs;
  const isOver =
    own === undefined ? head.state === "canceled" || isForgotten : own.state === "finished" || own.state === "canceled";
  const gauges =
    own === undefined || isOver
      ? gaugesOfPlan(account, head.attributes)
      : gaugesOfPass(account, own, stored?.amounts ?? []);
  if (account.problem !== undefined) return account.problem;
  const ticket = operation.ticket === null ? -1 : state.holds.find(database, operation.ticket);
  if (ticket >= 0 && operation.headAtMs > state.holds.dueAtMs(ticket))
    leaveOut(gauges, state.holds.content(ticket).amounts);
  if (isCurrent || (isOver && own !== undefined)) {
    for (const gauge of gauges) gauge.holding = Number(gauge.own?.delta ?? 0);
    return decisionOf(account, gauges, false);
  }
  const changed = isOver ? [] : gauges;
  const meters = head.meters.map((meter) => ({ ...meter, used: 0 }));
  const before =
    own ??
    startPass(account, changed, { meters, attributes: head.attributes, bornAtMs: null }, { ...head, state: "open" });
  bookChange(account, changed, before, head);
  // The part is remembered for longer than its pass, which a report may open again.
  const keptMs = state.limits.holdRetentionMs + (head.state === "lapsed" ? planLimits.lapsedMs + askAfterMsMax : 0);
  const keptUntilMs = Math.max(stored?.pass?.keptUntilMs ?? 0, Math.max(head.keptUntilMs, state.logTimeMs) + keptMs);
  const end = endAt(Math.min(operation.endMs, state.logTimeMs + askAfterMsMax));
  const spread = { type: "part", primary: operation.pass } as const;
  const entry = { name, user: ownerPrefix(undefined), end, spread, replaced: stored?.id ?? -1 };
  storePass(account, entry, changed, { ...head, bookedAtMs: before.bookedAtMs, keptUntilMs, limits: before.limits });
  if (head.state === "canceled") closeUnusedWindows(account, changed);
  return decisionOf(account, gauges, false);
}

/** The answer does not count the ticket that is about to be given back. */
function leaveOut(gauges: readonly Gauge[], amounts: readonly HeldAmount[]): void {
  const byKey = amounts.map(({ key, delta }) => ({ name: key, delta }));
  for (const { counter } of gauges) counter.held -= Number(named(byKey, counter.key)?.delta ?? 0);
}
