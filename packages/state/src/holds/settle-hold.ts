/**
 * Settles a hold, in part or for good, or lets it grow (docs/design/books.md#streams). All amounts are totals since the
 * hold was opened, so a repeated or late request changes nothing.
 */
import { resultItems, stringOfBytes } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { version2Level } from "@quipu/tables/common/feature-level";
import type { Position } from "@quipu/tables/common/keys";
import {
  array,
  bytes,
  failure,
  integer,
  nil,
  type OutcomeValue,
  refusedName,
  textOutcome,
} from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import {
  type Amount,
  type FoundHold,
  type HeldAmount,
  type HoldContent,
  holdExpired,
  holdOpen,
  holdSettled,
  portionsOf,
  sharesOfHold,
  totalOf,
} from "@quipu/tables/holds/hold";
import type { FoundCounters } from "@quipu/tables/holds/hold-store";
import type { State } from "@quipu/tables/state";
import { endDueGrants, valueForRead } from "../access/grant-ends.ts";
import { afterBooking, book, type Booking, planBooking, type SettledHold } from "./booking.ts";
import { mayChangeAll, type Phase, type Settle } from "./commands.ts";
import { growHold } from "./grow-hold.ts";
import {
  endedHold,
  findHold,
  forbiddenHold,
  idOf,
  isAsAssumed,
  isTooWideForBatch,
  spendOnHold,
  spreadHold,
  unknownHold,
} from "./known-hold.ts";
import { areDistinct } from "./open-hold.ts";

interface Settlement extends SettledHold {
  readonly held: readonly HeldAmount[];
  readonly found: FoundCounters;
}

const [settledWord, lateWord, openWord] = [textOutcome("SETTLED"), textOutcome("LATE"), textOutcome("OPEN")];

export function settleHold(state: State, operation: Settle, phase: Phase = "whole"): OutcomeValue {
  const { key: name, amounts, step } = operation;
  if (amounts !== null && (amounts.length > state.limits.holdCountersMax || !areDistinct(amounts)))
    return failure("INVALID_ARGUMENT");
  const hold = findHold(state, operation);
  if (hold === undefined) return unknownHold(name);
  if (hold.state !== holdOpen && (hold.state !== holdExpired || step !== undefined)) return endedHold(name, hold);
  spendOnHold(state, hold);
  if (!mayChangeAll(hold, operation)) return forbiddenHold(name);
  const content = hold.content();
  if (isTooWideForBatch(content, operation)) return failure("CROSS_SLOT");
  if (!isAsAssumed(hold, content.spread, operation)) return spreadHold(name);
  const wanted = amounts ?? totalsOf(content.amounts);
  if (step === undefined && phase !== "check") return settle(state, operation, hold, content, wanted, phase);
  // A hold has nowhere to note what it has booked of other counters.
  const unheld = operation.unheld ?? wanted.find(({ key }) => indexOf(content.amounts, key) < 0)?.key;
  if (unheld !== undefined)
    return failure("INVALID_ARGUMENT", { type: "unheldCounter", id: idOf(name), key: refusedName(unheld) });
  if (step !== "grow") return settle(state, operation, hold, content, wanted, phase);
  const inOrder = inOrderOfShares(name, content.amounts, wanted);
  const totals = (grown: readonly HeldAmount[]): OutcomeValue => {
    const values = wanted.map(({ key }) => integer(totalOf(grown[indexOf(grown, key)] as HeldAmount)));
    return array([openWord, ...withIndexes(values, operation.indexes)]);
  };
  return growHold(state, operation, hold, content, inOrder, totals, phase);
}

function totalsOf(held: readonly HeldAmount[]): readonly Amount[] {
  if (held.every(({ stream }) => stream === null)) return held;
  return held.map((amount) => ({ key: amount.key, delta: totalOf(amount) }));
}

function indexOf(amounts: readonly Amount[], key: Uint8Array): number {
  return amounts.findIndex((each) => each.key === key || compareBytes(each.key, key) === 0);
}

function settle(
  state: State,
  operation: Settle,
  hold: FoundHold,
  content: HoldContent,
  wanted: readonly Amount[],
  phase: Phase,
): OutcomeValue {
  const { database, key: name, indexes } = operation;
  const [{ holds }, { id, state: before, openedAtMs }, held] = [state, hold, content.amounts];
  const found = held.map((amount) => holds.counterOf(database, amount.key, amount));
  if (found.includes(-1)) {
    spendOnClosedWindows(state, database, held, before === holdOpen);
    holds.catchUpWindows(database, held, state);
  }
  if (before === holdOpen) holds.giveBack(id, held, found);
  else if (state.hasOverdue) endGrantsOf(state, database, wanted);
  const isOpen = before === holdOpen || state.failpoint === "late-settle-without-room";
  const settlement = { database, name, isOpen, isPart: operation.step === "part", held, found, openedAtMs, phase };
  let bookings = plan(state, wanted, settlement);
  if (!Array.isArray(bookings) && wanted.length > 1)
    bookings = plan(state, inOrderOfShares(name, held, wanted), settlement);
  const word = settlement.isPart ? openWord : before === holdExpired ? lateWord : settledWord;
  const outcome = Array.isArray(bookings) ? outcomeOf(word, bookings, indexes) : bookings;
  if (!Array.isArray(bookings) || !state.context.takesOutcome(outcome)) {
    if (before === holdOpen) holds.take(id, held);
    return Array.isArray(bookings) ? failure("VALUE_TOO_LARGE") : outcome;
  }
  if (phase === "check") {
    holds.take(id, held);
    // What is left out now might be booked later, without room.
    return bookings.some(({ unbooked }) => unbooked !== 0) ? failure("ABORTED") : outcome;
  }
  for (const booking of bookings) book(state, database, booking);
  if (settlement.isPart) {
    const amounts = held.map((own) => {
      const booking = bookings[indexOf(bookings, own.key)];
      return booking === undefined ? own : afterBooking(own, booking);
    });
    holds.rewrite(id, { ...content, amounts });
    holds.take(id, amounts);
  } else holds.finish(operation, hold, holdSettled, state.clockMs);
  state.onSettle?.(
    operation,
    bookings.flatMap(({ past }) => past),
  );
  if (!state.hasOverdue) return outcome;
  const shown = bookings.map((each) => withoutFreed(state, each));
  return outcomeOf(word, shown, indexes);
}

/** Each portion whose counter is gone may read and write a closed window of its key. Throws OutOfSteps. */
function spendOnClosedWindows(state: State, database: number, held: readonly HeldAmount[], isOpen: boolean): void {
  const { budget, counters, holds, logTimeMs } = state;
  const isVersion1 = state.featureLevel < version2Level;
  for (const amount of held) {
    const name = { database, key: amount.key };
    const gone = portionsOf(amount).filter((portion) => holds.isGone(database, amount.key, portion));
    if (gone.length > 0 && !isVersion1) budget.spend(counters.windows.dueBytesOf(name, logTimeMs) >> 3);
    for (const { mark, delta } of gone)
      if (isVersion1 || (isOpen && delta !== 0)) counters.windows.spendOnBooking(name, mark as Position, budget);
  }
}

/** Shows a booked value without what the hold has kept of closed grants, and not used. */
function withoutFreed(state: State, booking: Booking): Booking {
  const next = booking.counter < 0 ? booking.next : valueForRead(state, booking.counter);
  return typeof next === "object" ? booking : { ...booking, next };
}

/** The hold may have expired in this very command, and have freed what it kept of closed grants. */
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
  const settlement = { database, name: amount.key, isOpen: false, isPart: false, held: [], found: [], openedAtMs: 0 };
  const bookings = plan(state, [amount], { ...settlement, phase: "whole" });
  if (!Array.isArray(bookings)) return bookings as OutcomeValue;
  const booking = bookings[0] as Booking;
  book(state, database, booking);
  return integer(booking.next);
}

/** Returns the result `settle` of `resultFields`. Its past bookings are in the order of their keys, whatever the shards. */
function outcomeOf(word: OutcomeValue, bookings: readonly Booking[], indexes: readonly number[]): OutcomeValue {
  const values = bookings.map(({ next }) => integer(next));
  const items = [word, ...withIndexes(values, indexes)];
  const others = bookings.filter(({ past, unbooked }) => past.length > 0 || unbooked !== 0);
  for (const { key, past, unbooked } of others.sort((left, right) => compareBytes(left.key, right.key))) {
    for (const { delta, windowEndMs } of unbooked === 0 ? past : [...past, { delta: unbooked, windowEndMs: null }]) {
      const end = windowEndMs === null ? nil : integer(windowEndMs);
      items.push(
        array(resultItems("pastBooking", { key: bytes(key.slice()), amount: integer(delta), windowEndMs: end })),
      );
    }
  }
  return array(items);
}

/** If there are `indexes`, each comes before its value. */
function withIndexes(values: readonly OutcomeValue[], indexes: readonly number[]): readonly OutcomeValue[] {
  if (indexes.length === 0) return values;
  const items: OutcomeValue[] = [];
  values.forEach((value, at) => {
    if (at < indexes.length) items.push(integer(indexes[at] as number));
    items.push(value);
  });
  return items;
}

/** Computes the bookings, or returns an error if one is not possible. */
function plan(state: State, amounts: readonly Amount[], hold: Settlement): Booking[] | OutcomeValue {
  const planAt = (amount: Amount, index: number, isCapped: boolean): Booking | OutcomeValue => {
    // Most settlements name the counters in the order of the hold.
    const usual = hold.held[index]?.key;
    const isUsual = usual !== undefined && (usual === amount.key || compareBytes(usual, amount.key) === 0);
    const at = isUsual ? index : indexOf(hold.held, amount.key);
    const own = at < 0 ? undefined : { amount: hold.held[at] as HeldAmount, counter: hold.found[at] as number };
    return planBooking(state, hold, amount, own, isCapped);
  };
  let planned = amounts.map((amount, index) => planAt(amount, index, false));
  if (hold.isPart && planned.some(lacksRoom)) {
    // The counters of one slot get their excess together or not at all. Other slots may be on other shards.
    const capped = new Set(amounts.filter((_, at) => lacksRoom(planned[at])).map(({ key }) => keySlot(key)));
    planned = amounts.map((amount, index) => planAt(amount, index, capped.has(keySlot(amount.key))));
  }
  let [newKeys, newBytes] = [0, 0];
  for (const booking of planned) {
    if ("type" in booking) return booking;
    if (booking.counter >= 0 || booking.delta === 0) continue;
    newKeys++;
    newBytes += booking.key.length;
  }
  const hasRoom = hold.phase === "decided" || state.shardHasRoom(newKeys, newBytes);
  return hasRoom ? (planned as Booking[]) : failure("OVERLOADED");
}

function lacksRoom(planned: Booking | OutcomeValue | undefined): boolean {
  return (
    planned !== undefined && "code" in planned && (planned.code === "OUT_OF_BOUNDS" || planned.code === "OVERFLOW")
  );
}
