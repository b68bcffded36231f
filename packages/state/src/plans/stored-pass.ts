/** Finds a pass, and stores it: as a hold while it is open, and otherwise like a receipt. */
import { failure, type OutcomeValue, textOutcome } from "@quipu/tables/common/outcome";
import { resourceBits } from "@quipu/tables/common/owners";
import { type HeldAmount, holdOpen, idOfPart, type Spread } from "@quipu/tables/holds/hold";
import type { HoldEnd } from "@quipu/tables/holds/hold-ends";
import { decodePass, encodePass, type Pass } from "@quipu/tables/holds/pass";
import {
  beyondAllowance,
  noFingerprint,
  noReserve,
  oldestOf,
  putReserve,
  shrinkReserve,
  sumOf,
  withPortion,
} from "@quipu/tables/holds/reserve";
import type { State } from "@quipu/tables/state";
import { markOf } from "../access/windows.ts";
import { findHold } from "../holds/known-hold.ts";
import type { Account, Reading } from "./account.ts";
import { type Beyond, type Gauge, markOfPeriod, unconfirmedOf } from "./gauge.ts";
import { planFailure } from "./request.ts";
import { meterOf } from "./usage.ts";

export interface StoredPass {
  /** Its entry among the holds, or -1. */
  readonly id: number;
  /** Undefined if it has been lapsed for a day. */
  readonly pass: Pass | undefined;
  readonly amounts: readonly HeldAmount[];
  readonly user: Uint8Array;
  readonly endMs: number;
}

/** Returns the pass with this name, which has lapsed if that is due, and whose windows are up to date. Throws OutOfSteps. */
export function findPass(state: State, database: number, name: Uint8Array): StoredPass | undefined {
  const found = findHold(state, { database, key: name });
  if (found === undefined) return undefined;
  const { id, receipt, user, expiresAtMs: endMs } = found;
  if (found.state !== holdOpen) return { id: -1, pass: receipt && decodePass(receipt), amounts: [], user, endMs };
  const { amounts, pass } = found.content();
  state.holds.catchUpWindows(database, amounts, state);
  return { id, pass: decodePass(pass as Uint8Array), amounts, user, endMs };
}

/** Returns the error for a request that comes too late for its pass. */
export function endedPass(name: Uint8Array, { pass, endMs }: StoredPass): OutcomeValue {
  const how = pass?.state === "finished" ? "settled" : pass?.state === "canceled" ? "released" : "expired";
  return failure("HOLD_ENDED", { type: "endedHold", id: (idOfPart(name) as Uint8Array).slice(), how, atMs: endMs });
}

/** Returns the error if an id that is not known may have been forgotten, or would be kept for too long. */
export function refusalOfAge({ limits, logTimeMs, clockMs }: State, bornAtMs: number | null): OutcomeValue | undefined {
  if (bornAtMs === null) return undefined;
  if (bornAtMs + limits.holdRetentionMs <= logTimeMs) return failure("IDEMPOTENCY_EXPIRED");
  const isAhead = bornAtMs > clockMs + limits.idempotencyBornAheadMaxMs;
  return isAhead ? planFailure("INVALID_ARGUMENT", "futureTime", new Uint8Array(0)) : undefined;
}

/** About the most bytes that a limit adds to a pass and to the counters, besides its keys. */
const limitBytes = 64;

/** True if there is room for the counters that a new pass lacks, and for the pass if it `hasId`. */
export function hasRoomFor({ state }: Account, gauges: readonly Gauge[], hasId: boolean, isOpen: boolean): boolean {
  const { holds, idempotencyKeys, replyBytes } = resourceBits;
  const needed = (hasId ? idempotencyKeys | replyBytes : 0) | (isOpen ? holds : 0);
  if ((state.context.exhausted & needed) !== 0 || (isOpen && state.holds.size >= state.limits.holdsMax)) return false;
  let keys = 0;
  let bytes = 0;
  for (const { counter } of gauges) {
    if (counter.id < 0) keys++;
    if (counter.id < 0 || isOpen) bytes += counter.key.length + limitBytes;
  }
  return state.hasRoomForKeys(keys) && state.hasRoomFor(bytes);
}

export interface PassEntry {
  readonly name: Uint8Array;
  readonly user: Uint8Array;
  readonly end: HoldEnd;
  readonly spread: Spread | null;
  /** The entry that it replaces, or -1. */
  readonly replaced: number;
}

/** Q.HOLDS finds leases by these owners. */
const leaseOwners = { open: textOutcome("lease").value, lapsed: textOutcome("lapsed lease").value } as const;

/** Stores a pass whose usage is booked, with what it holds now. Returns it as it was stored. */
export function storePass(account: Account, entry: PassEntry, gauges: readonly Gauge[], given: Pass): Pass {
  const { state, database } = account;
  const { name, user, end, spread, replaced } = entry;
  if (replaced >= 0) state.holds.dropEntry(replaced);
  let pass: Pass;
  // A lease is a part of itself: it does not end by itself, and nodes find it when it is overdue.
  const isLease = given.isLease && spread === null;
  if (given.state === "open" || (isLease && given.state === "lapsed")) {
    for (const gauge of gauges) gauge.holding = holdingOf(gauge, given);
    const pinned = gauges.filter(({ beyond }) => beyond !== undefined);
    const others = gauges.filter(({ beyond, holding }) => beyond === undefined && holding > 0);
    const amounts = [...pinned, ...others].map((gauge) => amountOf(account, gauge));
    // Amounts of 0 keep what a late report may correct from becoming final.
    for (const gauge of given.state === "lapsed" ? pinned : []) {
      const unconfirmed = unconfirmedOf(account, gauge);
      if (unconfirmed.id >= 0 || unconfirmed.mark !== null) amounts.push(pinOf(account, unconfirmed, 0));
    }
    pass = { ...given, allowances: pinned.length };
    const openedAtMs = state.context.doubtedMs || pass.admittedAtMs;
    const hold = {
      owner: given.isLease ? leaseOwners[given.state as "open" | "lapsed"] : null,
      amounts,
      spread: isLease ? { type: "part" as const, primary: name } : spread,
      pass: encodePass(pass),
      user,
      openedAtMs,
      end,
      fingerprint: noFingerprint,
    };
    state.holds.add(database, name, hold);
  } else {
    const keptUntilMs = Math.max(given.keptUntilMs, state.logTimeMs + state.limits.holdRetentionMs);
    const hasEnded = given.state === "finished" || given.state === "canceled";
    pass = { ...given, keptUntilMs, allowances: 0, limits: hasEnded ? [] : given.limits };
    state.holds.closed.addReceipt(database, name, encodePass(pass), user, keptUntilMs);
  }
  keepReserves(account, gauges);
  // A period that a flush has removed may still have its reserve.
  for (const { beyond, counter, own } of gauges)
    if (beyond && own && counter.period === undefined && state.holds.isGone(database, own.key, own))
      shrinkReserve(state.counters, state.holds, database, own, state);
  return pass;
}

function holdingOf(gauge: Gauge, { state, meters, isLate, isLease }: Pass): number {
  const { kind } = gauge.limit;
  if (kind === "slots") return isLate ? 0 : 1;
  const { estimate, used } = meterOf(gauge, meters);
  // Otherwise the estimate is booked.
  const isHeld = kind === "allowance" || (state === "open" && (kind === "quota" || isLease));
  return isHeld ? Math.max(0, estimate - used) : 0;
}

/** A counter with windows is created, so that the amount belongs to one of them. Others are held under their name. */
function amountOf(account: Account, { counter, own, holding, leftBehind }: Gauge): HeldAmount {
  if (own !== undefined && holding <= leftBehind) return { ...own, delta: holding };
  if (counter.period === undefined && counter.rule.times !== null) account.ensure(counter);
  return pinOf(account, counter, holding);
}

function pinOf({ state }: Account, { key, id, mark, endMs, rule }: Reading, delta: number): HeldAmount {
  const own = id < 0 || rule.rate !== null ? mark : markOf(state, id);
  return { key, delta, mark: own, windowEndMs: endMs, afterGrant: 0, stream: null };
}

/** Brings the reserve of each allowance's period in line with its open estimates. Call it after all other changes. */
export function keepReserves(account: Account, gauges: readonly Gauge[]): void {
  for (const gauge of gauges) if (gauge.beyond !== undefined) keepReserve(account, gauge, gauge.beyond);
}

function keepReserve(account: Account, { counter, holding, terms }: Gauge, beyond: Beyond): void {
  const { state, database } = account;
  const { counters, holds } = state;
  const { credit, reserve, paid, debt } = beyond;
  const mark = markOfPeriod(account, counter);
  if (mark === null) return;
  const period = { database, key: counter.key, mark };
  const passes = counter.id < 0 ? counters.outliving.count(period, mark) : counters.held.holdsByMark(counter.id);
  const parts = passes === 0 ? [] : [paid, debt].filter((part) => part.id >= 0 || part.mark !== null);
  const needed = passes === 0 ? 0 : beyondAllowance(beyond.reservedFrom, counter.value, counter.held + holding);
  const missing = needed - sumOf(reserve.portions);
  let [, portions]: readonly [unknown, (typeof reserve)["portions"]] = oldestOf(reserve.portions, -missing);
  if (missing > 0 && credit !== undefined && terms.usesCredit) {
    const afterGrant = credit.id < 0 ? 0 : counters.grants.lastClosed(credit.id);
    portions = withPortion(portions, { ...pinOf(account, credit, -missing), afterGrant });
  }
  if (reserve === noReserve && portions.length + parts.length === 0) return;
  const pins = parts.map((part) => pinOf(account, part, 0));
  putReserve(holds, period, { portions, creditKey: credit?.key ?? reserve.creditKey, pins }, state);
}
