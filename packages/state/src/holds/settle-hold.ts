/**
 * Settles a hold: its amounts are added to the values. A held amount always fits, whatever happened to the counter
 * meanwhile. Everything else must fit the bounds: more than was held, counters that the hold did not name, and the
 * amounts of an expired hold. An amount that was held in a window that has ended counts for that window.
 */
import { type ErrorCode, type Int64, int64Saturate, resultItems, stringOfBytes } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { array, bytes, failure, integer, type OutcomeValue, textOutcome } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import {
  type Amount,
  type HeldAmount,
  holdExpired,
  holdOpen,
  holdSettled,
  type PastBooking,
  sharesOfHold,
} from "@quipu/tables/holds/hold";
import type { FoundCounters } from "@quipu/tables/holds/hold-store";
import type { State } from "@quipu/tables/state";
import { refusalOfAdd } from "../access/apply-run.ts";
import { endDueGrants, valueForRead } from "../access/grant-ends.ts";
import { refusalOfAmount } from "../access/hold-refusal.ts";
import { ensureCounter } from "../access/windows.ts";
import { admittedOf, afterSteps } from "../common/fold.ts";
import { mayChangeAll, type Settle } from "./commands.ts";
import {
  endedHold,
  endedWindowMs,
  findHold,
  forbiddenHold,
  goneCounter,
  isAsAssumed,
  isTooWideForBatch,
  spendOnHold,
  spreadHold,
  unknownHold,
} from "./known-hold.ts";
import { areDistinct } from "./open-hold.ts";

/** An addition to a counter in its present window. */
interface Booking extends Amount {
  /** The live counter, or -1. */
  readonly counter: number;
  readonly next: Int64;
  /** What the open hold has reserved of this counter. */
  readonly reserved: HeldAmount | undefined;
  readonly past: PastBooking | undefined;
}

interface SettledHold {
  readonly name: Uint8Array;
  readonly isOpen: boolean;
  readonly held: readonly HeldAmount[];
  readonly found: FoundCounters;
  readonly openedAtMs: number;
}

const [settledWord, lateWord] = [textOutcome("SETTLED"), textOutcome("LATE")];

export function settleHold(state: State, operation: Settle): OutcomeValue {
  const { database, key: name, amounts, indexes } = operation;
  const { holds, limits } = state;
  if (amounts !== null && (amounts.length > limits.holdCountersMax || !areDistinct(amounts)))
    return failure("INVALID_ARGUMENT");
  const hold = findHold(state, operation);
  if (hold === undefined) return unknownHold(name);
  const { id, state: before } = hold;
  if (before !== holdOpen && before !== holdExpired) return endedHold(name, hold);
  spendOnHold(state, hold);
  if (!mayChangeAll(hold, operation)) return forbiddenHold(name);
  const { amounts: held, spread } = hold.content();
  if (isTooWideForBatch(hold, operation)) return failure("CROSS_SLOT");
  if (!isAsAssumed(hold, spread, operation)) return spreadHold(name);
  const wanted = amounts ?? held;
  const found = held.map((amount) => holds.counterOf(database, amount));
  if (before === holdOpen) holds.giveBack(id, held, found);
  else if (state.hasOverdue) endGrantsOf(state, database, wanted);
  const isOpen = before === holdOpen || state.failpoint === "late-settle-without-room";
  const settled = { name, isOpen, held, found, openedAtMs: hold.openedAtMs };
  let bookings = plan(state, database, wanted, settled);
  if (!Array.isArray(bookings) && wanted.length > 1) {
    bookings = plan(state, database, inOrderOfShares(name, held, wanted), settled);
  }
  const isLate = before === holdExpired;
  const outcome = Array.isArray(bookings) ? outcomeOf(isLate, bookings, indexes) : bookings;
  if (!Array.isArray(bookings) || !state.context.takesOutcome(outcome)) {
    if (before === holdOpen) holds.take(id, held);
    return Array.isArray(bookings) ? failure("VALUE_TOO_LARGE") : outcome;
  }
  for (const booking of bookings) book(state, database, booking);
  holds.finish(operation, hold, holdSettled, state.clockMs);
  state.onSettle?.(operation, pastBookingsOf(bookings));
  return state.hasOverdue
    ? outcomeOf(
        isLate,
        bookings.map((each) => withoutFreed(state, each)),
        indexes,
      )
    : outcome;
}

/** Shows a booked value without what the hold has kept of ended grants, and not used. */
function withoutFreed(state: State, booking: Booking): Booking {
  const next = booking.counter < 0 ? booking.next : valueForRead(state, booking.counter);
  return typeof next === "object" ? booking : { ...booking, next };
}

/** The hold may have expired in this very command, and have freed what it kept of ended grants. */
function endGrantsOf(state: State, database: number, amounts: readonly Amount[]): void {
  for (const { key } of amounts) {
    const counter = state.counters.find(database, key);
    if (counter >= 0) endDueGrants(state, counter, state.index);
  }
}

/**
 * Orders amounts by the shares of hold `id`, whose amounts are `held`; counters that it does not hold come last. If
 * several counters refuse a command, the first in this order gives the error, on any number of shards.
 */
function inOrderOfShares(id: Uint8Array, held: readonly Amount[], amounts: readonly Amount[]): readonly Amount[] {
  const shares = sharesOfHold(id, held);
  const ranks = new Map(shares.flatMap((share, rank) => share.amounts.map(({ key }) => [stringOfBytes(key), rank])));
  const ranked = amounts.map((amount) => ({ amount, rank: ranks.get(stringOfBytes(amount.key)) ?? shares.length }));
  return ranked.sort((left, right) => left.rank - right.rank).map(({ amount }) => amount);
}

/** Books an amount of a counter that the settled hold did not name. Returns the new value, or an error. */
export function bookAmount(state: State, database: number, amount: Amount): OutcomeValue {
  const bookings = plan(state, database, [amount], {
    name: amount.key,
    isOpen: false,
    held: [],
    found: [],
    openedAtMs: 0,
  });
  if (!Array.isArray(bookings)) return bookings as OutcomeValue;
  const booking = bookings[0] as Booking;
  book(state, database, booking);
  return integer(booking.next);
}

/** Returns the result `settle` of `resultFields`. If there are `indexes`, each comes before its value. */
function outcomeOf(isLate: boolean, bookings: readonly Booking[], indexes: readonly number[]): OutcomeValue {
  const items: OutcomeValue[] = [isLate ? lateWord : settledWord];
  bookings.forEach(({ next }, at) => {
    if (at < indexes.length) items.push(integer(indexes[at] as number));
    items.push(integer(next));
  });
  for (const { key, delta, windowEndMs } of pastBookingsOf(bookings)) {
    const fields = { key: bytes(key.slice()), amount: integer(delta), windowEndMs: integer(windowEndMs) };
    items.push(array(resultItems("pastBooking", fields)));
  }
  return array(items);
}

/** Returns them in the order of their keys, which does not depend on shards. */
function pastBookingsOf(bookings: readonly Booking[]): readonly PastBooking[] {
  const found: PastBooking[] = [];
  for (const { past } of bookings) if (past !== undefined) found.push(past);
  return found.length < 2 ? found : found.sort((left, right) => compareBytes(left.key, right.key));
}

/**
 * Computes the additions, or returns an error if one is not possible. The caller has already given back the held
 * amounts.
 */
function plan(state: State, database: number, amounts: readonly Amount[], hold: SettledHold): Booking[] | OutcomeValue {
  const bookings: Booking[] = [];
  let newKeys = 0;
  let newBytes = 0;
  for (const amount of amounts) {
    const isOwn = ({ key }: Amount): boolean => key === amount.key || compareBytes(key, amount.key) === 0;
    // Most settlements name the counters in the order of the hold.
    const usual = hold.held[bookings.length];
    const at = usual !== undefined && isOwn(usual) ? bookings.length : hold.held.findIndex(isOwn);
    const booking = planAmount(state, database, amount, at, hold);
    if ("type" in booking) return booking;
    bookings.push(booking);
    if (booking.counter >= 0 || booking.delta === 0) continue;
    newKeys++;
    newBytes += amount.key.length;
  }
  return state.shardHasRoom(newKeys, newBytes) ? bookings : failure("OVERLOADED");
}

/** Plans one amount. `at` is the index of its counter in the hold, or -1. */
function planAmount(
  state: State,
  database: number,
  { key, delta: wanted }: Amount,
  at: number,
  { name, isOpen, held, found, openedAtMs }: SettledHold,
): Booking | OutcomeValue {
  const { counters } = state;
  const own = at < 0 ? undefined : held[at];
  if (own !== undefined && wanted !== 0 && wanted < 0 !== own.delta < 0)
    return failure("INVALID_ARGUMENT", { type: "oppositeSign", key: key.slice(), held: own.delta });
  const heldCounter = at < 0 ? -1 : (found[at] as number);
  const isGone = own !== undefined && own.mark !== null && heldCounter < 0;
  let past: PastBooking | undefined;
  if (isGone && wanted !== 0) {
    const windowEndMs = endedWindowMs(state, database, own, openedAtMs);
    if (windowEndMs === 0) return goneCounter("GONE", name, key);
    if (isOpen) past = { key, delta: heldPartOf(wanted, own), windowEndMs };
  }
  const delta = past === undefined ? wanted : int64Saturate(BigInt(wanted) - BigInt(past.delta));
  const entry = heldCounter >= 0 ? heldCounter : counters.lookup(database, key, 0, key.length);
  const counter = entry >= 0 && counters.isPresent(entry) ? entry : -1;
  const value = counter >= 0 && counters.isInteger(counter) ? (counters.value(counter) as Int64) : 0;
  const reserved = isOpen && !isGone ? own : undefined;
  if (isGone && delta === 0) return { key, delta, counter, next: value, reserved, past };
  // A part of the amount may be too little for a new counter, which must not be outside its bounds.
  const isPromised = reserved !== undefined && heldPartOf(delta, reserved) === delta && (counter >= 0 || delta === 0);
  // The counters that a hold has named can be created also by a user that has reached its limits.
  const exempted = own === undefined ? 0 : state.context.exhausted;
  const amount = { database, key, delta };
  const refusal =
    refusalOfIntent(state, amount, database) ??
    (isPromised ? null : state.context.exempt(exempted, () => refusalOfAdd(state, entry, amount)));
  if (refusal !== null && !mayOverdraw(state, database, entry, amount, refusal))
    return refusalOfAmount(state, entry, amount, refusal);
  return { key, delta, counter, next: afterSteps(value, delta, 1), reserved, past };
}

/**
 * True if a rule with OVERDRAFT allows the amount to be booked past the bounds, because it has already been consumed.
 * The value and its reservations must still fit into 64 bits.
 */
function mayOverdraw(
  { counters }: State,
  database: number,
  id: number,
  { key, delta }: Amount,
  code: ErrorCode,
): boolean {
  if (code !== "OUT_OF_BOUNDS" || !counters.rules.find(database, key).overdraft) return false;
  const value = id >= 0 && counters.isPresent(id) ? (counters.value(id) as Int64) : 0;
  const [lowest, highest] = id < 0 ? [null, null] : [counters.room(id, minimumEnd), counters.room(id, maximumEnd)];
  return admittedOf(value, delta, 1, lowest, highest) === 1;
}

/** Returns as much of `delta` as is held. Both have the same sign. */
function heldPartOf(delta: Int64, { delta: held }: HeldAmount): Int64 {
  return (held < 0 ? delta >= held : delta <= held) ? delta : held;
}

/**
 * Returns CONFLICT if a cross-shard transaction has prepared a new value for the counter, and would overwrite this
 * addition. The command has waited for such transactions ({@link Needs.implied}), unless the hold itself was opened
 * while it waited.
 */
function refusalOfIntent({ intents }: State, { key }: Amount, database: number): "CONFLICT" | null {
  return intents.find(database, key)?.admits("add") === false ? "CONFLICT" : null;
}

function book(state: State, database: number, { key, delta, counter, next, reserved }: Booking): void {
  if (delta === 0) return;
  const { counters } = state;
  const id = counter < 0 ? ensureCounter(state, database, key) : counter;
  if (reserved === undefined || delta > 0 || !counters.grants.keepsEnded(id, reserved.afterGrantMs))
    return counters.write(id, next, state.lsn, state.index);
  const grants = counters.grants.afterSettling(id, delta, heldPartOf(delta, reserved), reserved.afterGrantMs);
  counters.write(id, next, state.lsn, state.index);
  counters.setGrants(id, grants);
}
