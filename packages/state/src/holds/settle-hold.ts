/**
 * Settles a hold: its amounts are added to the values. A held amount always fits, whatever happened to the counter
 * meanwhile. Everything else must fit the bounds: more than was held, counters that the hold did not name, and the
 * amounts of an expired hold.
 */
import { type ErrorCode, type Int64, stringOfBytes } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { array, failure, integer, nil, type OutcomeValue, textOutcome } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import {
  type Amount,
  type HeldAmount,
  holdExpired,
  holdOpen,
  holdSettled,
  partsOf,
  sharesOfHold,
} from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";
import { refusalOfAdd } from "../access/apply-run.ts";
import { refusalOfAmount } from "../access/hold-refusal.ts";
import { ensureCounter } from "../access/windows.ts";
import { admittedOf, afterSteps } from "../common/fold.ts";
import { mayChangeAll, type Settle } from "./commands.ts";
import {
  endedHold,
  findHold,
  forbiddenHold,
  isTooWideForBatch,
  spendOnHold,
  spreadHold,
  unknownHold,
} from "./known-hold.ts";
import { areDistinct } from "./open-hold.ts";

/** An addition to a counter. `next` is undefined if the held counter is gone, so that nothing is added. */
interface Booking extends Amount {
  readonly next: Int64 | undefined;
}

export function settleHold(state: State, operation: Settle): OutcomeValue {
  const { database, key: name, amounts, parts, places } = operation;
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
  if (partsOf(spread) !== parts) return spreadHold(name);
  if (before === holdOpen) holds.giveBack(id, held);
  const wanted = amounts ?? held;
  const isOpen = before === holdOpen || state.failpoint === "late-settle-without-room";
  let bookings = plan(state, database, wanted, { isOpen, held });
  if (!Array.isArray(bookings) && wanted.length > 1) {
    bookings = plan(state, database, inOrderOfShares(name, held, wanted), { isOpen, held });
  }
  const outcome = Array.isArray(bookings)
    ? outcomeOf(before === holdExpired, bookings, places)
    : (bookings as OutcomeValue);
  if (!Array.isArray(bookings) || !state.takesOutcome(outcome)) {
    if (before === holdOpen) holds.take(id, held);
    return Array.isArray(bookings) ? failure("VALUE_TOO_LARGE") : outcome;
  }
  if (state.failpoint === "settled-hold-keeps-amounts" && before === holdOpen) holds.take(id, held);
  for (const booking of bookings) book(state, database, booking);
  holds.finish(operation, hold, holdSettled, state.clockMs);
  return outcome;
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
  const bookings = plan(state, database, [amount], { isOpen: false, held: [] });
  if (!Array.isArray(bookings)) return bookings as OutcomeValue;
  const booking = bookings[0] as Booking;
  book(state, database, booking);
  return integer(booking.next as Int64);
}

/**
 * [SETTLED, LATE if the hold had expired, or GONE if one of its counters does not exist any more; the new value of each
 * counter, nil if it is gone].
 */
function outcomeOf(isLate: boolean, bookings: readonly Booking[], places: readonly number[]): OutcomeValue {
  const values = bookings.flatMap(({ next }, at) => {
    const value = next === undefined ? nil : integer(next);
    const place = places[at];
    return place === undefined ? [value] : [integer(place), value];
  });
  const isGone = bookings.some(({ next }) => next === undefined);
  return array([textOutcome(isGone ? "GONE" : isLate ? "LATE" : "SETTLED"), ...values]);
}

/**
 * Computes the additions, or returns an error if one is not possible. The caller has already given back the held
 * amounts.
 */
function plan(
  state: State,
  database: number,
  amounts: readonly Amount[],
  { isOpen, held }: { readonly isOpen: boolean; readonly held: readonly HeldAmount[] },
): Booking[] | OutcomeValue {
  const { holds, counters } = state;
  const bookings: Booking[] = [];
  let newKeys = 0;
  let newBytes = 0;
  for (const amount of amounts) {
    const { key, delta } = amount;
    const own = held.find((each) => each === amount) ?? held.find((each) => compareBytes(each.key, key) === 0);
    const counter = counters.lookup(database, key, 0, key.length);
    if (own !== undefined && holds.isGone(database, own)) {
      bookings.push({ key, delta, next: undefined });
      continue;
    }
    const isNew = counter < 0 || !counters.isPresent(counter);
    // A part of the amount may be too little for a new counter, which must not be outside its bounds.
    const isPromised = own !== undefined && isOpen && isWithin(delta, own.delta) && (!isNew || delta === 0);
    // The counters that a hold has named can be created also by a user that has reached its limits.
    const exempted = own === undefined ? 0 : state.exhausted;
    const refusal =
      refusalOfIntent(state, amount, database) ??
      (isPromised ? null : state.exempt(exempted, () => refusalOfAdd(state, counter, { database, key, delta })));
    if (refusal !== null && !mayOverdraw(state, database, counter, amount, refusal))
      return refusalOfAmount(state, counter, amount, refusal);
    if (isNew && delta !== 0) newKeys++;
    if (isNew && delta !== 0) newBytes += key.length;
    bookings.push({ key, delta, next: afterSteps(isNew ? 0 : (counters.value(counter) as Int64), delta, 1) });
  }
  return state.shardHasRoom(newKeys, newBytes) ? bookings : failure("OVERLOADED");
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

/** True if `delta` is not more than what was held, and in the same direction. */
function isWithin(delta: Int64, held: Int64): boolean {
  return held < 0 ? delta <= 0 && delta >= held : delta >= 0 && delta <= held;
}

/**
 * Returns CONFLICT if a cross-shard transaction has prepared a new value for the counter, and would overwrite this
 * addition. The command has waited for such transactions ({@link Needs.implied}), unless the hold itself was opened
 * while it waited.
 */
function refusalOfIntent({ intents }: State, { key }: Amount, database: number): "CONFLICT" | null {
  return intents.find(database, key)?.admits("add") === false ? "CONFLICT" : null;
}

function book(state: State, database: number, { key, delta, next }: Booking): void {
  if (next === undefined || delta === 0) return;
  state.counters.write(ensureCounter(state, database, key), next, state.lsn, state.index);
}
