/** Reads the counters of each limit that a decision or a pass has. */
import type { Int64 } from "@quipu/core";
import { minimumEnd } from "@quipu/tables/common/counter-entry";
import type { Position } from "@quipu/tables/common/keys";
import type { ClosedWindow } from "@quipu/tables/counters/closed-windows";
import type { HeldAmount } from "@quipu/tables/holds/hold";
import type { Attribute, PassLimit } from "@quipu/tables/holds/pass";
import { noReserve, type Reserve, reserveOf, sumOf } from "@quipu/tables/holds/reserve";
import type { BookLimit } from "@quipu/tables/rules/book";
import { planLimits, type Terms } from "@quipu/tables/rules/plans";
import { type Account, Reading } from "./account.ts";
import { isSame, named } from "./request.ts";

/** In the order in which one overrides another. */
export const verdicts = ["ALLOWED", "WAIT", "PAY", "NEVER"] as const;
export type Verdict = (typeof verdicts)[number];

/** What an allowance has besides its included part. */
export interface Beyond {
  readonly paid: Reading;
  readonly debt: Reading;
  /** Undefined if no plan lets credit pay. */
  readonly credit: Reading | undefined;
  /** The credit's minimum. Below it, the customer is in debt. */
  readonly floor: number;
  /** What others than this period have reserved of the credit. */
  readonly reservedByOthers: number;
  /** The spend cap: 0 without credit, and Infinity if there is none. */
  readonly paidMax: number;
  /** The allowance beyond which credit is reserved. It is at most the size for any pass. */
  readonly reservedFrom: number | null;
  reserve: Reserve;
}

/** One limit in one decision. */
export class Gauge {
  readonly limit: BookLimit;
  /** Its `held` leaves out the pass itself. */
  readonly counter: Reading;
  /** The terms in force. An open pass has the better of those that admitted it and the present ones. */
  readonly terms: Terms;
  beyond: Beyond | undefined = undefined;
  /** What the pass has held so far, and what it is to hold. */
  own: HeldAmount | undefined = undefined;
  holding = 0;
  /** What is left of `own` if it is held in a quota's window that has ended; otherwise -1. */
  leftBehind = -1;
  verdict: Verdict = "ALLOWED";
  /** False if the request is admitted whatever the verdict. */
  isBinding: boolean;
  /** The value of the limit's attribute. */
  attribute: Uint8Array | undefined = undefined;
  /** Read only when it is needed: see {@link unconfirmedOf}. */
  unconfirmed: Reading | undefined = undefined;
  retryMs = 0;

  constructor(limit: BookLimit, counter: Reading, terms: Terms) {
    this.limit = limit;
    this.counter = counter;
    this.terms = terms;
    this.isBinding = terms.isEnforced;
  }
}

/** A key rule may say any integer. */
const sizeOf = (maximum: Int64 | null): number | null =>
  maximum === null ? null : Math.max(0, Math.min(Number(maximum), planLimits.amountMax));

/** `present` is undefined if the customer's plan no longer has the limit. */
function larger(admitted: number | null, present: number | null | undefined): number | null {
  if (present === undefined) return admitted;
  return admitted === null || present === null ? null : Math.max(admitted, present);
}

/** Reads the limits of the account's plan, without those whose attribute is not given. */
export function gaugesOfPlan(account: Account, attributes: readonly Attribute[]): Gauge[] {
  const gauges: Gauge[] = [];
  for (const terms of account.plan?.terms ?? []) {
    const gauge = readGauge(account, terms.limit, attributes, undefined, []);
    if (gauge !== undefined) gauges.push(gauge);
  }
  return gauges;
}

/** Reads the limits that have admitted a pass, whose hold has `amounts`. */
export function gaugesOfPass(
  account: Account,
  { limits, attributes }: { readonly limits: readonly PassLimit[]; readonly attributes: readonly Attribute[] },
  amounts: readonly HeldAmount[],
): Gauge[] {
  const gauges = limits.map((admitted) => readGauge(account, admitted.limit, attributes, admitted, amounts));
  return gauges.filter((gauge) => gauge !== undefined);
}

function readGauge(
  account: Account,
  number: number,
  attributes: readonly Attribute[],
  admitted: Terms | undefined,
  amounts: readonly HeldAmount[],
): Gauge | undefined {
  const limit = account.book.limits.get(number);
  // Only an allowance keeps its rules when no plan has it any more.
  if (limit === undefined || (!limit.isInUse && limit.kind !== "allowance")) return undefined;
  const value = limit.per === "" ? undefined : named(attributes, limit.perBytes)?.value;
  if (limit.per !== "" && value === undefined) return undefined;
  const present = account.plan?.termsByLimit.get(number);
  const key = account.keyOf(limit.heads.own, value);
  const live = account.read(key);
  const own = amounts.find((amount) => isSame(amount.key, key));
  const isGone = own !== undefined && account.state.holds.isGone(account.database, key, own);
  const closed = isGone && limit.kind === "allowance" ? inClosedPeriod(account, live, own.mark as Position) : undefined;
  const counter = closed ?? live;
  if (own !== undefined && (!isGone || closed !== undefined)) counter.held -= Number(own.delta);
  const planned = present && sizeOf(live.rule.planned === null ? present.size : live.rule.maximum);
  // A window without a limit may also be of a time at which the customer's plan lacked the allowance.
  const withoutLimit = planned === null ? null : undefined;
  const size = closed?.period === undefined ? planned : (sizeOf(closed.period.limit) ?? withoutLimit);
  const { isEnforced, usesCredit } = (admitted ?? present) as Terms;
  const paid =
    limit.kind === "allowance" ? readPart(account, account.keyOf(limit.heads.paid, value), counter.period) : undefined;
  const cap = paid !== undefined && present?.usesCredit === true ? sizeOf(paid.rule.maximum) : undefined;
  const gauge = new Gauge(limit, counter, {
    limit: number,
    size: admitted === undefined ? (size as number | null) : larger(admitted.size, size),
    paidMax: larger(admitted === undefined ? 0 : admitted.paidMax, cap),
    usesCredit: usesCredit || present?.usesCredit === true,
    isEnforced,
  });
  gauge.own = own;
  gauge.attribute = value;
  if (isGone && limit.kind === "quota") gauge.leftBehind = Number(own.delta);
  if (paid === undefined) return gauge;
  const debt = readPart(account, account.keyOf(limit.heads.debt, value), counter.period);
  gauge.beyond = readBeyond(account, gauge, paid, debt, size === undefined ? gauge.terms.size : size);
  return gauge;
}

/** Returns the reading of the closed window with this mark. Undefined if a flush has removed it. */
function inClosedPeriod(account: Account, { key, rule }: Reading, mark: Position): Reading | undefined {
  const { counters } = account.state;
  const name = { database: account.database, key };
  const period = counters.windows.withMark(name, mark);
  if (period === undefined) return undefined;
  const reading = new Reading(key, rule);
  reading.value = account.usable(key, period.used);
  reading.held = account.usable(key, counters.outliving.sum(name, mark));
  reading.endMs = period.endMs;
  reading.period = period;
  reading.mark = mark;
  return reading;
}

/** Reads what lapsed leases were charged of an allowance, in the period of its gauge. */
export function unconfirmedOf(account: Account, gauge: Gauge): Reading {
  const { limit, attribute, counter } = gauge;
  return (gauge.unconfirmed ??= readPart(account, account.keyOf(limit.heads.unconfirmed, attribute), counter.period));
}

/** Reads a part of an allowance besides the included one, of the present period or of a closed one. */
function readPart(account: Account, key: Uint8Array, period: ClosedWindow | undefined): Reading {
  const live = account.read(key);
  if (period === undefined) return live;
  const windows = account.state.counters.windows.of({ database: account.database, key });
  const window = windows.findLast(({ endMs }) => endMs === period.endMs);
  const reading = new Reading(key, live.rule);
  reading.value = account.usable(key, window?.used ?? 0);
  reading.period = period;
  reading.mark = window?.mark ?? null;
  return reading;
}

function readBeyond(account: Account, gauge: Gauge, paid: Reading, debt: Reading, reservedFrom: number | null): Beyond {
  const { state, database } = account;
  const { limit, counter, terms } = gauge;
  const credit = limit.credit === "" ? undefined : account.read(account.keyOf(limit.heads.credit));
  const entry =
    credit === undefined
      ? -1
      : credit.id >= 0
        ? credit.id
        : state.counters.lookup(database, credit.key, 0, credit.key.length);
  const reserved =
    entry < 0 ? 0 : -account.usable((credit as Reading).key, state.counters.reservedSum(entry, minimumEnd));
  const mark = markOfPeriod(account, counter);
  const mayHaveReserve = reserved > 0 || counter.period !== undefined || paid.id >= 0 || debt.id >= 0;
  const period = mark !== null && mayHaveReserve ? { database, key: counter.key, mark } : undefined;
  const reserve =
    period === undefined ? noReserve : reserveOf(state.holds, period, account.isWrite ? state : undefined);
  const minimum = credit === undefined ? 0 : credit.rule.minimum;
  return {
    paid,
    debt,
    credit,
    floor: minimum === null ? -Infinity : Number(minimum),
    reservedByOthers: Math.max(0, reserved - sumOf(reserve.portions)),
    paidMax: terms.paidMax ?? Infinity,
    reservedFrom,
    reserve,
  };
}

/** Returns the mark by which passes know the window of a reading, if they have ever held in it. */
export function markOfPeriod({ state }: Account, { id, mark }: Reading): Position | null {
  return id < 0 ? mark : state.counters.heldMark(id);
}
