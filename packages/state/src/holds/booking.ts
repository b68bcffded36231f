/**
 * Plans and books the amount of one counter in a settlement. A held amount always fits, whatever happened to the counter
 * meanwhile, and counts for the window that admitted it. Everything else must fit the bounds of the current window: more
 * than was held, counters that the hold did not name, and the amounts of an expired hold. A counter that has expired or was
 * flushed gets nothing, because a new one under its key would lack its expiry.
 */
import { type ErrorCode, type Int64, int64Saturate } from "@quipu/core";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { version2Level } from "@quipu/tables/common/feature-level";
import type { Position } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import {
  type Amount,
  bookedOf,
  type HeldAmount,
  openedWith,
  type PastWindow,
  type Portion,
  portionsOf,
} from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";
import { refusalOfAdd } from "../access/apply-run.ts";
import { minimumOfRate } from "../access/bounds.ts";
import { firstValueOf, valueOfNew } from "../access/first-value.ts";
import { refusalOfAmount } from "../access/hold-refusal.ts";
import { ensureCounter } from "../access/windows.ts";
import { admittedOf, afterSteps } from "../common/fold.ts";
import type { Phase } from "./commands.ts";
import { endedWindowMs, goneCounter } from "./known-hold.ts";

/** What a settlement does to one counter. `delta` is the addition in its current window. */
export interface Booking extends Amount {
  /** The live counter, or -1. */
  readonly counter: number;
  readonly next: Int64;
  /** The held parts of `delta`. */
  readonly spent: readonly Portion[];
  readonly past: readonly (PastWindow & { readonly mark: Position })[];
  /** What was left out: an excess without room, or the amount of a counter that is gone. */
  readonly unbooked: Int64;
}

export interface SettledHold {
  readonly database: number;
  readonly name: Uint8Array;
  readonly isOpen: boolean;
  readonly isPart: boolean;
  readonly openedAtMs: number;
  readonly phase: Phase;
}

/** What a hold has of a counter, and the live counter of its oldest portion or -1. */
export interface OwnAmount {
  readonly amount: HeldAmount;
  readonly counter: number;
}

/** True if `left` is nearer to 0. Both have the same sign, or are 0. */
export const isSmaller = (left: Int64, right: Int64): boolean => (left < 0 || right < 0 ? left > right : left < right);

/** Subtracts amounts of the same sign. */
export function minus(left: Int64, right: Int64): Int64 {
  if (typeof left === "number" && typeof right === "number") return left - right;
  return int64Saturate(BigInt(left) - BigInt(right));
}

/** Returns the error if a total has the opposite sign of what is held. */
export function refusalOfSign({ key, delta }: Amount, own: HeldAmount): OutcomeValue | undefined {
  const held = openedWith(own);
  if (delta === 0 || delta < 0 === held < 0) return undefined;
  return failure("INVALID_ARGUMENT", { type: "oppositeSign", key: key.slice(), held });
}

const none: readonly never[] = [];

/**
 * Plans the booking of a total, or returns an error. The caller has already given back the held amounts. With `isCapped`,
 * what exceeds them stays unbooked.
 */
export function planBooking(
  state: State,
  hold: SettledHold,
  total: Amount,
  own: OwnAmount | undefined,
  isCapped: boolean = false,
): Booking | OutcomeValue {
  const { counters } = state;
  const [{ database }, { key }] = [hold, total];
  const drawn: Drawn | OutcomeValue =
    own === undefined ? { spent: none, past: none, excess: total.delta } : draw(state, hold, total, own);
  if ("type" in drawn) return drawn;
  const { spent, past, excess } = drawn;
  const unbooked = isCapped || drawn.isLost === true ? excess : 0;
  let delta = minus(excess, unbooked);
  for (const portion of spent) delta = afterSteps(delta, portion.delta, 1);
  const entry = own !== undefined && own.counter >= 0 ? own.counter : counters.lookup(database, key, 0, key.length);
  const counter = entry >= 0 && counters.isPresent(entry) ? entry : -1;
  const first = counter < 0 ? firstValueOf(state, { database, key }) : 0;
  const value = counter >= 0 && counters.isInteger(counter) ? (counters.value(counter) as Int64) : first;
  const isGone = own !== undefined && own.amount.mark !== null && own.counter < 0;
  const amount = { database, key, delta };
  const conflict = refusalOfIntent(state, amount);
  if (isGone && delta === 0 && conflict === null) return { key, delta, counter, next: value, spent, past, unbooked };
  const isHeld = own !== undefined && hold.isOpen && excess === unbooked;
  const drainedTo = isHeld && conflict === null ? minimumOfRate(state, amount, value) : undefined;
  if (drainedTo !== undefined) return { key, delta, counter, next: drainedTo, spent, past, unbooked };
  if (hold.phase === "decided") {
    const next = counter < 0 ? valueOfNew(state, amount) : afterSteps(value, delta, 1);
    return { key, delta, counter, next, spent, past, unbooked };
  }
  // A part of the amount may be too little for a new counter, which must not be outside its bounds.
  const isPromised = isHeld && (counter >= 0 || delta === 0);
  // The counters that a hold has named can be created also by a user that has reached its limits.
  const exempted = own === undefined ? 0 : state.context.exhausted;
  const refusal =
    conflict ?? (isPromised ? null : state.context.exempt(exempted, () => refusalOfAdd(state, entry, amount)));
  if (refusal !== null && !mayOverdraw(state, entry, amount, refusal))
    return refusalOfAmount(state, entry, amount, refusal);
  return { key, delta, counter, next: afterSteps(value, delta, 1), spent, past, unbooked };
}

interface Drawn extends Pick<Booking, "spent" | "past"> {
  readonly excess: Int64;
  /** Set if the excess was held in a counter that is gone for another reason than the end of its window. */
  readonly isLost?: true;
}

/** Takes the increase of a total from the portions of the hold, the oldest first. */
function draw(state: State, hold: SettledHold, total: Amount, own: OwnAmount): Drawn | OutcomeValue {
  const [{ database, isOpen }, { key }, booked] = [hold, total, bookedOf(own.amount)];
  const refusal = refusalOfSign(total, own.amount);
  if (refusal !== undefined) return refusal;
  const isLower = isSmaller(total.delta, booked);
  if (isLower && !hold.isPart)
    return failure("INVALID_ARGUMENT", { type: "lowerTotal", key: refusedName(key), booked });
  let excess = isLower ? 0 : minus(total.delta, booked);
  const [spent, past]: [Portion[], Booking["past"][number][]] = [[], []];
  for (const portion of portionsOf(own.amount)) {
    if (excess === 0) break;
    const { mark, afterGrant } = portion;
    const isGone =
      portion === own.amount ? mark !== null && own.counter < 0 : state.holds.isGone(database, key, portion);
    const isBooked = isGone && isOpen && portion.delta !== 0;
    const keptMs = isBooked ? state.counters.windows.endMsOf({ database, key }, mark as Position) : undefined;
    const windowEndMs = isGone ? (keptMs ?? endedWindowMs(state, { database, key }, portion, hold.openedAtMs)) : 0;
    if (isGone && windowEndMs === 0)
      return state.featureLevel < version2Level
        ? goneCounter("GONE", hold.name, key)
        : { spent, past, excess, isLost: true };
    if (!isOpen || portion.delta === 0) continue;
    const delta = isSmaller(excess, portion.delta) ? excess : portion.delta;
    excess = minus(excess, delta);
    if (isGone) past.push({ key, delta, windowEndMs, mark: mark as Position });
    else spent.push({ delta, mark, windowEndMs, afterGrant });
  }
  return { spent, past, excess };
}

type Addition = Amount & { readonly database: number };

/**
 * True if a rule with OVERDRAFT allows the amount to be booked past the bounds, because it has already been consumed.
 * The value and its reservations must still fit into 64 bits.
 */
function mayOverdraw(state: State, id: number, { database, key, delta }: Addition, code: ErrorCode): boolean {
  const { counters } = state;
  if (code !== "OUT_OF_BOUNDS" || !counters.rules.find(database, key).overdraft) return false;
  const value =
    id >= 0 && counters.isPresent(id) ? (counters.value(id) as Int64) : firstValueOf(state, { database, key });
  const [lowest, highest] = id < 0 ? [null, null] : [counters.room(id, minimumEnd), counters.room(id, maximumEnd)];
  return admittedOf(value, delta, 1, lowest, highest) === 1;
}

/**
 * Returns ABORTED if a cross-shard transaction has prepared a new value for the counter or its closed windows, and would
 * overwrite this addition. The command has waited for such transactions ({@link Needs.implied}), unless the hold itself was opened
 * while it waited.
 */
function refusalOfIntent({ intents }: State, { database, key }: Addition): "ABORTED" | null {
  return intents.find(database, key)?.admits("add") === false ? "ABORTED" : null;
}

export function book(state: State, database: number, { key, delta, counter, next, spent, past }: Booking): void {
  const { counters } = state;
  for (const each of past) counters.windows.book({ database, key }, each.mark, each.delta);
  if (delta === 0) return;
  const id = counter < 0 ? ensureCounter(state, database, key) : counter;
  // The oldest portion can spend the most grants.
  if (delta > 0 || spent[0] === undefined || !counters.grants.keepsClosed(id, spent[0].afterGrant))
    return counters.write(id, next, state.lsn, state.index);
  const grants = counters.grants.afterSettling(id, delta, spent);
  counters.write(id, next, state.lsn, state.index);
  counters.setGrants(id, grants);
}

/** Returns what the hold has of a counter after a part has made this booking. */
export function afterBooking(own: HeldAmount, { delta, past }: Booking): HeldAmount {
  const increase = past.reduce((sum, each) => afterSteps(sum, each.delta, 1), delta);
  if (increase === 0) return own;
  let rest = increase;
  const all = portionsOf(own).map((portion): Portion => {
    const taken = isSmaller(rest, portion.delta) ? rest : portion.delta;
    rest = minus(rest, taken);
    return { ...portion, delta: minus(portion.delta, taken) };
  });
  return withPortions(own, all, afterSteps(bookedOf(own), increase, 1));
}

/** Returns the amount with these portions. If all are empty, it keeps the last, which says whether its counter is gone. */
export function withPortions(own: HeldAmount, all: readonly Portion[], booked: Int64): HeldAmount {
  const [first = all.at(-1) as Portion, ...later] = all.filter(({ delta }) => delta !== 0);
  const { delta, mark, windowEndMs, afterGrant } = first;
  return { key: own.key, delta, mark, windowEndMs, afterGrant, stream: { opened: openedWith(own), booked, later } };
}
