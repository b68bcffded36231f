/** A naive model of the commands on holds. */
import { int64Max, int64Min } from "@quipu/core";
import type { Operation } from "../operations/operations.ts";
import { hasDoubt } from "./model-doubt.ts";
import { bookInWindow, windowOfHold } from "./model-books.ts";
import { integerAfterEnds, listedGrants } from "./model-grants.ts";
import {
  heldIn,
  heldOf,
  type ModelAmount,
  type ModelHold,
  type ModelPortion,
  openHoldsOn,
  type CounterName,
  slotOf,
  partCount,
} from "./model-held.ts";
import { isOutside, ruled } from "./model-rules.ts";
import { drainingRate, rateFor } from "./model-rates.ts";
import { refusedValue } from "./model-refusals.ts";
import type { Counter } from "./model-counter.ts";
import { fits, type ModelState, spent } from "./model-state.ts";
import { array, error, type Expected, integer, nil, ok, text, valueReply } from "./replies.ts";
import { bytesOf, commandText, textOf } from "./text.ts";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;

const hourMs = 3_600_000;
const lifetimeMaxMs = 366 * 24 * hourMs;
const nameBytesMax = 255;

/** Holds whose time has come expire, and ended ones are forgotten after an hour. */
export function endHolds(state: ModelState): void {
  const { logTimeMs, clockMs } = state;
  for (const [name, before] of state.holds) {
    if (before.isOfPlan) continue;
    let hold = lookedAt(before, state);
    if (hold.state === "open" && hold.spread?.type !== "part" && hold.expiresAtMs <= logTimeMs)
      hold = { ...hold, state: "expired", expiresAtMs: hold.expiresAtMs + clockMs - logTimeMs };
    if (hold.state !== "open" && hold.expiresAtMs + hourMs <= logTimeMs) state.holds.delete(name);
    else state.holds.set(name, hold);
  }
}

/** Rechecks a hold whose log time has come. The clock says how much time is left, and may have gone backwards. */
export function lookedAt(hold: ModelHold, { logTimeMs, clockMs }: ModelState): ModelHold {
  if (hold.early === undefined || hold.early.fromMs > logTimeMs) return hold;
  const { lifetimeMs } = hold.early;
  const leftMs = Math.min(hold.expiresAtMs - clockMs, lifetimeMs);
  if (leftMs <= 0) return { ...hold, expiresAtMs: Math.min(hold.expiresAtMs, logTimeMs), early: undefined };
  return { ...hold, ...endOf(clockMs + leftMs, logTimeMs + leftMs, lifetimeMs) };
}

export function endOf(
  expiresAtMs: number,
  fromMs: number,
  lifetimeMs: number,
): Pick<ModelHold, "expiresAtMs" | "early"> {
  return { expiresAtMs, early: fromMs < expiresAtMs ? { fromMs, lifetimeMs } : undefined };
}

const dueAtMs = ({ early, expiresAtMs }: ModelHold): number => early?.fromMs ?? expiresAtMs;

function extended(hold: ModelHold, expiresAtMs: number, fromMs: number, lifetimeMs: number): ModelHold {
  const givenMs = Math.max(hold.early?.lifetimeMs ?? 0, lifetimeMs);
  return { ...hold, ...endOf(Math.max(hold.expiresAtMs, expiresAtMs), Math.max(dueAtMs(hold), fromMs), givenMs) };
}

function closed(hold: ModelHold, how: ModelHold["state"], { clockMs }: ModelState): ModelHold {
  // A clock that has gone back does not shorten the hour of an expired hold.
  const expiresAtMs = hold.state === "open" ? clockMs : Math.max(clockMs, hold.expiresAtMs);
  return { ...hold, state: how, expiresAtMs, early: undefined };
}

function ended({ id, state, expiresAtMs: atMs }: ModelHold): Expected {
  const given = bytesOf(id.startsWith("\0") ? id.slice(id.indexOf("}") + 1) : id);
  return error("HOLD_ENDED", { type: "endedHold", id: given, how: state === "open" ? "expired" : state, atMs });
}

function gone(code: "GONE" | "HOLD_ENDED", id: string, key: string): Expected {
  return error(code, { type: "goneCounter", id: bytesOf(id), key: bytesOf(key) });
}

/** Returns the refusal that INCRBY would get, if any. */
function refusalOfAdd(state: ModelState, database: number, key: string, delta: bigint): Expected | undefined {
  const value = state.valueOrFirst(database, key);
  if (state.get(database, key)?.type !== undefined) return error("WRONG_TYPE");
  if (typeof value === "string") return error("NOT_AN_INTEGER");
  const refused = state.refusalOfAdd(database, key, value + delta);
  return refused === undefined ? undefined : refusedValue(state, refused, database, key, value + delta);
}

/** True if the counter from which the amount was taken does not exist any more. */
function isGone(state: ModelState, database: number, key: string, { born }: ModelPortion): boolean {
  return born !== null && state.get(database, key)?.born !== born;
}

/** Returns the end of the portion's window if that has passed, also under a newer rule or period. */
function endedWindow(state: ModelState, hold: ModelHold, key: string, portion: ModelPortion): number | undefined {
  const first = state.timesOf(hold.database, key)?.window.first;
  const cutMs = first?.startMs === hold.openedAtMs && first.cutStartMs !== null ? first.startMs : undefined;
  const ends = [portion.windowEndMs, cutMs, state.windowEndMs(hold.database, key, hold.openedAtMs)];
  return ends.find((endMs) => endMs !== undefined && endMs <= state.logTimeMs);
}

/** True if the portion's counter is gone for another reason than the end of its window. */
function isLost(state: ModelState, hold: ModelHold, key: string, portion: ModelPortion): boolean {
  return isGone(state, hold.database, key, portion) && endedWindow(state, hold, key, portion) === undefined;
}

function hasSeveralSlots(hold: ModelHold): boolean {
  return partCount(hold) > 0 || hold.amounts.some(({ key }) => slotOf(key) !== slotOf(hold.id));
}

/**
 * Chooses among several refusals: first the slot of the id, then the slots in the order of the held counters, then
 * other counters.
 */
function firstRefusal(
  id: string,
  held: readonly string[],
  refusals: ReadonlyMap<string, Expected>,
): Expected | undefined {
  const slots = [id, ...held].map(slotOf);
  const rank = (key: string): number => (held.includes(key) ? slots.indexOf(slotOf(key)) : slots.length);
  return [...refusals].sort(([left], [right]) => rank(left) - rank(right))[0]?.[1];
}

function isDistinct(amounts: readonly { readonly key: Uint8Array }[]): boolean {
  return new Set(amounts.map(({ key }) => textOf(key))).size === amounts.length;
}

export function hold(state: ModelState, operation: Variant<"hold">): Expected {
  const { database, lifetimeMs, owner, amounts, spread } = operation;
  const id = textOf(operation.key);
  const isValid =
    id.length > 0 &&
    Math.max(id.length, owner?.length ?? 0) <= nameBytesMax &&
    lifetimeMs > 0 &&
    lifetimeMs <= lifetimeMaxMs &&
    (amounts.length > 0 || spread?.type === "primary") &&
    amounts.every(({ delta }) => BigInt(delta) !== 0n) &&
    isDistinct(amounts);
  if (!isValid) return error("INVALID_ARGUMENT");
  const known = state.holds.get(`${database}/${id}`);
  const request = commandText(operation);
  if (known !== undefined && known.state !== "open") return ended(known);
  if (known !== undefined && known.request !== request) return error("IDEMPOTENCY_MISMATCH");
  const lost =
    known?.amounts.filter(({ key, portions }) => isLost(state, known, key, portions[0] as ModelPortion)) ?? [];
  const keys = amounts.map(({ key }) => textOf(key));
  const firstLost = firstRefusal(id, keys, new Map(lost.map(({ key }) => [key, gone("HOLD_ENDED", id, key)])));
  if (firstLost !== undefined) return firstLost;
  if (known !== undefined) return array(...known.amounts.map(({ opened }) => integer(opened)));

  const taken: { readonly key: string; readonly delta: bigint }[] = [];
  const refusals = new Map<string, Expected>();
  for (const { key, delta: wanted } of amounts) {
    const name = textOf(key);
    const delta = operation.upTo ? atMost(state, database, name, BigInt(wanted)) : BigInt(wanted);
    const refused = delta === 0n ? error("OUT_OF_BOUNDS") : refusalOfAdd(state, database, name, delta);
    const value = state.valueOrFirst(database, name);
    const next = typeof value === "string" ? value : value + BigInt(wanted);
    if (refused?.type === "error") refusals.set(name, refusedValue(state, refused.code, database, name, next));
    taken.push({ key: name, delta });
  }
  const refusal = firstRefusal(
    id,
    taken.map(({ key }) => key),
    refusals,
  );
  if (refusal !== undefined) return refusal;
  const held = taken.map(({ key, delta }) => ({
    key,
    opened: delta,
    booked: 0n,
    portions: [reserve(state, database, key, delta)],
  }));
  state.holds.set(`${database}/${id}`, {
    database,
    id,
    request,
    owner: owner === null ? undefined : textOf(owner),
    openedAtMs: hasDoubt(state) ? state.clockMs : state.logTimeMs,
    ...endOf(state.clockMs + lifetimeMs, state.logTimeMs + lifetimeMs, lifetimeMs),
    state: "open",
    amounts: held,
    spread,
  });
  return array(...held.map(({ opened }) => integer(opened)));
}

function reserve(state: ModelState, database: number, key: string, delta: bigint): ModelPortion {
  const hasWindows = state.windowEndMs(database, key) !== undefined;
  const isMissing = state.get(database, key) === undefined;
  const first = state.firstValue(database, key);
  if (hasWindows && isMissing && !isOutside(first, state.boundsOf(database, key)))
    state.put(database, key, first, undefined);
  const counter = state.get(database, key);
  const { born = null, expiresAtMs } = counter === undefined || drainingRate(state, counter) ? {} : counter;
  return { delta, born, serial: state.nextSerial(), windowEndMs: hasWindows ? expiresAtMs : undefined };
}

function atMost(state: ModelState, database: number, key: string, wanted: bigint): bigint {
  const counter = state.get(database, key);
  const { minimum, maximum } = state.boundsOf(database, key);
  const value = state.valueOrFirst(database, key);
  if (typeof value === "string") return wanted;
  const { down, up } = heldOf(state, counter ?? { database, key });
  const lowest = (minimum ?? int64Min) - down - value;
  const highest = (maximum ?? int64Max) - up - value;
  if (wanted > 0n) return highest < 0n ? 0n : wanted < highest ? wanted : highest;
  return lowest > 0n ? 0n : wanted > lowest ? wanted : lowest;
}

type Total = { readonly key: string; readonly delta: bigint };

const abs = (amount: bigint): bigint => (amount < 0n ? -amount : amount);

export function settle(state: ModelState, operation: Variant<"settle">): Expected {
  const { database, key, amounts, step } = operation;
  if (amounts !== null && !isDistinct(amounts)) return error("INVALID_ARGUMENT");
  const name = `${database}/${textOf(key)}`;
  const known = holdToEnd(state, name, operation);
  if (known === undefined) return error("NO_HOLD");
  if (known.state !== "open" && (known.state !== "expired" || step !== undefined)) return ended(known);
  if (isForbidden(known, operation)) return error("NOT_PERMITTED");
  if (operation.isInBatch === true && hasSeveralSlots(known)) return error("CROSS_SLOT");
  if (isMisjudged(known, operation)) return error("ABORTED");
  const totals =
    amounts?.map((amount) => ({ key: textOf(amount.key), delta: BigInt(amount.delta) })) ??
    known.amounts.map((amount) => ({ key: amount.key, delta: amount.booked + heldIn(amount) }));
  const namesOthers = operation.unheld !== undefined || totals.some((total) => ownOf(known, total.key) === undefined);
  if (step !== undefined && namesOthers) return error("INVALID_ARGUMENT");
  const items = step === "grow" ? grow(state, known, totals) : bookTotals(state, known, totals, step === "part");
  if ("type" in items) return items;
  const { indexes } = operation;
  const placed = items.values.flatMap((value, at) =>
    at < indexes.length ? [integer(indexes[at] as number), value] : [value],
  );
  return array(
    text(step !== undefined ? "OPEN" : known.state === "open" ? "SETTLED" : "LATE"),
    ...placed,
    ...items.past,
  );
}

const ownOf = (hold: ModelHold, key: string): ModelAmount | undefined => hold.amounts.find((each) => each.key === key);

interface Items {
  readonly values: readonly Expected[];
  readonly past: readonly Expected[];
}

function refusalAmong(
  known: ModelHold,
  results: readonly (readonly [string, object | undefined])[],
): Expected | undefined {
  const refusals = results.filter((each): each is [string, Expected] => each[1] !== undefined && "type" in each[1]);
  const held = known.amounts.map(({ key }) => key);
  return firstRefusal(known.id, held, new Map(refusals));
}

function grow(state: ModelState, known: ModelHold, totals: readonly Total[]): Items | Expected {
  const { database } = known;
  const totalIn = (own: ModelAmount): bigint => own.booked + heldIn(own);
  const moreOf = (own: ModelAmount): bigint => {
    const wanted = totals.find(({ key }) => key === own.key)?.delta ?? 0n;
    return abs(wanted) > abs(totalIn(own)) ? wanted - totalIn(own) : 0n;
  };
  const refusalOf = ({ key, delta }: Total): Expected | undefined => {
    const own = ownOf(known, key) as ModelAmount;
    if (own.opened * delta < 0n) return error("INVALID_ARGUMENT");
    if (moreOf(own) === 0n) return undefined;
    if (own.portions.some((each) => isLost(state, known, key, each))) return gone("GONE", known.id, key);
    return refusalOfAdd(state, database, key, moreOf(own));
  };
  const refusal = refusalAmong(
    known,
    totals.map((total) => [total.key, refusalOf(total)]),
  );
  if (refusal !== undefined) return refusal;
  const amounts = known.amounts.map((own) => {
    if (moreOf(own) === 0n) return own;
    const portions = [
      ...own.portions.filter(({ delta }) => delta !== 0n),
      reserve(state, database, own.key, moreOf(own)),
    ];
    return { ...own, portions };
  });
  const grown = { ...known, amounts };
  state.holds.set(`${database}/${known.id}`, grown);
  return { values: totals.map(({ key }) => integer(totalIn(ownOf(grown, key) as ModelAmount))), past: [] };
}

function bookTotals(state: ModelState, known: ModelHold, totals: readonly Total[], isPart: boolean): Items | Expected {
  const name = `${known.database}/${known.id}`;
  state.holds.set(name, { ...known, state: "settled" }); // From here on, its amounts are available again.
  const lacksRoom = (total: Total): boolean => {
    const tried = planBooking(state, known, total, isPart, false);
    return "code" in tried && ["OUT_OF_BOUNDS", "OVERFLOW"].includes(tried.code);
  };
  const capped = isPart ? totals.filter(lacksRoom).map(({ key }) => slotOf(key)) : [];
  const planned = totals.map(
    (total) => [total.key, planBooking(state, known, total, isPart, capped.includes(slotOf(total.key)))] as const,
  );
  const refusal = refusalAmong(known, planned);
  if (refusal !== undefined) {
    state.holds.set(name, known);
    return refusal;
  }
  const bookings = new Map(planned as (readonly [string, Booking])[]);
  for (const { change } of bookings.values()) change();
  const amounts = known.amounts.map((own) => bookings.get(own.key)?.rest ?? own);
  state.holds.set(name, isPart ? { ...known, amounts } : closed(known, "settled", state));
  return {
    values: totals.map(({ key }) => {
      const counter = state.get(known.database, key);
      return integer(counter === undefined ? state.firstValue(known.database, key) : integerAfterEnds(state, counter));
    }),
    past: [...bookings].sort(([left], [right]) => (left < right ? -1 : 1)).flatMap(([, { past }]) => past),
  };
}

interface Booking {
  readonly past: readonly Expected[];
  /** What the hold has of the counter afterwards. */
  readonly rest: ModelAmount | undefined;
  readonly change: () => void;
}

function planBooking(
  state: ModelState,
  known: ModelHold,
  total: Total,
  isPart: boolean,
  isCapped: boolean,
): Booking | Expected {
  const [{ database }, { key }] = [known, total];
  const [counter, own] = [state.get(database, key), ownOf(known, key)];
  const { opened = 0n, booked = 0n, portions = [] } = own ?? {};
  const isLower = abs(total.delta) < abs(booked);
  if (opened * total.delta < 0n || (isLower && !isPart)) return error("INVALID_ARGUMENT");
  let excess = isLower ? 0n : total.delta - booked;
  const taken: (ModelPortion & { readonly endMs: number | undefined })[] = [];
  let isLeftOut = isCapped;
  for (const portion of portions) {
    const delta = known.state !== "open" ? 0n : abs(excess) < abs(portion.delta) ? excess : portion.delta;
    const kept = delta === 0n ? undefined : windowOfHold(state, database, key, portion)?.endMs;
    if (excess !== 0n && kept === undefined && isLost(state, known, key, portion)) {
      if (!state.isVersion2) return gone("GONE", known.id, key);
      isLeftOut = true;
      break;
    }
    const endMs = isGone(state, database, key, portion) ? (kept ?? endedWindow(state, known, key, portion)) : undefined;
    taken.push({ ...portion, delta, endMs });
    excess -= delta;
  }
  const spending = taken.filter((each) => each.delta !== 0n && each.endMs === undefined);
  const past = taken.filter((each) => each.delta !== 0n && each.endMs !== undefined);
  const [unbooked, beyond] = isLeftOut ? [excess, 0n] : [0n, excess];
  const delta = spending.reduce((sum, each) => sum + each.delta, beyond);
  const wasGone = portions[0] !== undefined && isGone(state, database, key, portions[0]);
  const isHeld = own !== undefined && known.state === "open" && beyond === 0n;
  const value = typeof counter?.value === "bigint" ? counter.value : state.firstValue(database, key);
  // What a rate has drained cannot be subtracted again.
  const { minimum } = state.boundsOf(database, key);
  const hasDrained =
    isHeld && delta < 0n && rateFor(state, database, key) !== undefined && value + delta < (minimum ?? value + delta);
  const next = hasDrained ? (value < (minimum as bigint) ? value : (minimum as bigint)) : value + delta;
  const isPromised = hasDrained || (isHeld && (counter !== undefined || delta === 0n));
  const refused = isPromised || (wasGone && delta === 0n) ? undefined : refusalOfAdd(state, database, key, delta);
  if (refused !== undefined && !mayOverdraw(state, database, key, delta, refused)) return refused;
  const change = (): void => {
    for (const each of past) bookInWindow(state, database, key, each);
    if (delta === 0n) return;
    state.put(database, key, next, counter?.expiresAtMs);
    if (delta < 0n) state.setGrants(database, key, spent(counter?.grants ?? [], -delta, spending));
  };
  const left = portions.map((each, at) => ({ ...each, delta: each.delta - (taken[at]?.delta ?? 0n) }));
  const rest = own && {
    ...own,
    booked: past.reduce((sum, each) => sum + each.delta, booked + delta),
    portions: left.filter((each, at) => each.delta !== 0n || at === left.length - 1),
  };
  // The reply has one item for each window.
  const items = [...new Set(past.map(({ born }) => born))]
    .map((born) => past.filter((each) => each.born === born))
    .map((all) =>
      array(text(key), integer(all.reduce((sum, each) => sum + each.delta, 0n)), integer(all.at(-1)?.endMs as number)),
    );
  return { past: unbooked === 0n ? items : [...items, array(text(key), integer(unbooked), nil)], rest, change };
}

/** Books an amount of a counter that the settled hold did not name. */
export function book(state: ModelState, { database, key: name, delta: amount }: Variant<"book">): Expected {
  const [key, delta] = [textOf(name), BigInt(amount)];
  const refused = refusalOfAdd(state, database, key, delta);
  if (refused !== undefined && !mayOverdraw(state, database, key, delta, refused)) return refused;
  const counter = state.get(database, key);
  const next = (state.valueOrFirst(database, key) as bigint) + delta;
  if (delta !== 0n) state.put(database, key, next, counter?.expiresAtMs);
  return integer(next);
}

/** True if a rule with OVERDRAFT allows the amount to be booked past the bounds, and the result fits into 64 bits. */
function mayOverdraw(state: ModelState, database: number, key: string, delta: bigint, refused: Expected): boolean {
  if (refused.type !== "error" || refused.code !== "OUT_OF_BOUNDS") return false;
  if (ruled(state.rules, database, key, "overdraft") !== true) return false;
  const counter = state.get(database, key);
  const { down, up } = heldOf(state, counter ?? { database, key });
  return fits((state.valueOrFirst(database, key) as bigint) + delta + (delta > 0n ? up : down));
}

/** A user who may not change all keys may only change holds whose counters it may change. */
function isForbidden(hold: ModelHold, { writable }: Pick<Variant<"settle">, "writable">): boolean {
  const elsewhere = hold.spread?.type === "primary" ? hold.spread.parts.flatMap(({ counters }) => counters) : [];
  const keys = [...hold.amounts.map(({ key }) => key), ...elsewhere.map(textOf)];
  return writable !== undefined && !keys.every((key) => writable.some((prefix) => key.startsWith(textOf(prefix))));
}

/** An open part expires when a command says that its primary entry has. */
function holdToEnd(
  state: ModelState,
  name: string,
  { hasExpired }: Variant<"settle" | "release">,
): ModelHold | undefined {
  const known = state.holds.get(name);
  if (hasExpired && known?.state === "open" && known.spread?.type === "part")
    state.holds.set(name, { ...closed(known, "expired", state), expiresAtMs: state.clockMs });
  return state.holds.get(name);
}

/** True if the command misses parts of the hold, or misleads them about its expiry. */
function isMisjudged(hold: ModelHold, { parts, hasExpired }: Variant<"settle" | "release">): boolean {
  return partCount(hold) !== parts || (parts > 0 && hold.state !== (hasExpired ? "expired" : "open"));
}

/** The open hold, or the error of a command that needs one. */
function openHold(state: ModelState, name: string): ModelHold | Expected {
  const known = state.holds.get(name);
  if (known === undefined) return error("NO_HOLD");
  return known.state === "open" ? known : ended(known);
}

export function release(state: ModelState, operation: Variant<"release">): Expected {
  const { database, key } = operation;
  const name = `${database}/${textOf(key)}`;
  const known = holdToEnd(state, name, operation);
  if (known === undefined) return error("NO_HOLD");
  if (known.state !== "open" && known.state !== "expired") return ended(known);
  if (isForbidden(known, operation)) return error("NOT_PERMITTED");
  if (operation.isInBatch === true && hasSeveralSlots(known)) return error("CROSS_SLOT");
  if (isMisjudged(known, operation)) return error("ABORTED");
  state.holds.set(name, closed(known, "released", state));
  if (known.state === "expired") return integer(0);
  const getsBack = (amount: ModelAmount): boolean =>
    amount.portions.some((each) => each.delta !== 0n && !isGone(state, database, amount.key, each));
  return integer(known.amounts.filter(getsBack).length);
}

export function extend(state: ModelState, operation: Variant<"extend">): Expected {
  const { database, key, lifetimeMs } = operation;
  if (lifetimeMs <= 0 || lifetimeMs > lifetimeMaxMs) return error("INVALID_ARGUMENT");
  const name = `${database}/${textOf(key)}`;
  const known = openHold(state, name);
  if ("type" in known) return known;
  if (isForbidden(known, operation)) return error("NOT_PERMITTED");
  if (operation.isInBatch === true && hasSeveralSlots(known)) return error("CROSS_SLOT");
  const longer = extended(known, state.clockMs + lifetimeMs, state.logTimeMs + lifetimeMs, lifetimeMs);
  state.holds.set(name, longer);
  return integer(longer.expiresAtMs);
}

export function followPrimary(
  state: ModelState,
  { database, key, isOpen, expiresAtMs }: Variant<"followPrimary">,
): Expected {
  const name = `${database}/${textOf(key)}`;
  const known = openHold(state, name);
  if ("type" in known) return ok;
  if (known.spread?.type !== "part") return error("INVALID_ARGUMENT");
  if (isOpen) state.holds.set(name, extended(known, expiresAtMs, expiresAtMs, 0));
  else state.holds.set(name, { ...closed(known, "expired", state), expiresAtMs: Math.min(expiresAtMs, state.clockMs) });
  return ok;
}

/** Returns the reply of a primary to `holdHead`. */
export function headOf(state: ModelState, { database, key }: Variant<"holdHead">): Expected {
  const known = state.holds.get(`${database}/${textOf(key)}`);
  if (known === undefined) return nil;
  const isKept = known.state === "open" || known.state === "expired";
  const { spread } = known;
  const { indexes, parts } = isKept && spread?.type === "primary" ? spread : { indexes: [], parts: [] };
  return array(
    integer(known.state === "open" ? 1 : 0),
    integer(dueAtMs(known)),
    array(...(isKept ? known.amounts : []).map((amount) => text(amount.key))),
    array(...indexes.map(integer)),
    array(
      ...parts.map((part) =>
        array(
          text(textOf(part.key)),
          array(...part.counters.map((counter) => text(textOf(counter)))),
          array(...part.indexes.map(integer)),
        ),
      ),
    ),
  );
}

export function listHolds(state: ModelState, operation: Variant<"holdsList">): Expected {
  const { database, counter, owner, olderThanMs, count } = operation;
  const wanted = [...state.holds.values()].filter(
    (each) =>
      each.database === database &&
      each.state === "open" &&
      // A part may still wait for its primary.
      each.expiresAtMs > state.logTimeMs &&
      (olderThanMs === 0 || state.logTimeMs - each.openedAtMs >= olderThanMs) &&
      (owner === null || each.owner === textOf(owner)) &&
      (counter === null || each.amounts.some((amount) => amount.key === textOf(counter))),
  );
  const idOf = (each: ModelHold): string =>
    each.id.startsWith("\0") ? each.id.slice(each.id.indexOf("}") + 1) : each.id;
  const byText = (left: string, right: string): number => Number(left > right) - Number(left < right);
  wanted.sort(
    (left, right) => left.openedAtMs - right.openedAtMs || byText(idOf(left), idOf(right)) || byText(left.id, right.id),
  );
  const listed = [...new Set(wanted.map(idOf))].slice(0, count);
  return array(
    ...wanted
      .filter((each) => listed.includes(idOf(each)))
      .map((each) =>
        array(
          text(each.spread?.type === "part" ? textOf(each.spread.primary) : each.id),
          each.owner === undefined ? nil : text(each.owner),
          integer(each.openedAtMs),
          integer(each.expiresAtMs),
          ...each.amounts
            .filter(({ key }) => counter === null || key === textOf(counter))
            .sort((left, right) => byText(left.key, right.key))
            .flatMap((amount) => [text(amount.key), integer(heldIn(amount))]),
        ),
      ),
  );
}

const within64Bits = (value: bigint): bigint => (fits(value) ? value : value < 0n ? int64Min : int64Max);

export function available(state: ModelState, { database, keys }: Variant<"available">): Expected {
  if (keys.some((key) => typeof state.get(database, textOf(key))?.value === "string")) return error("WRONG_TYPE");
  return array(
    ...keys.map((key) => {
      const name = { database, key: textOf(key) };
      return availableOf(
        state,
        state.get(database, name.key) ?? { ...name, value: state.firstValue(database, name.key) },
      );
    }),
  );
}

function availableOf(state: ModelState, counter: CounterName & Pick<Counter, "value">): Expected {
  if (typeof counter.value === "string") return nil;
  if (isQuota(state, counter) && state.boundsOf(counter.database, counter.key).maximum === undefined) return nil;
  const { minimum = 0n, maximum = 0n } = state.boundsOf(counter.database, counter.key);
  const { down, up } = heldOf(state, counter);
  return integer(within64Bits(isQuota(state, counter) ? maximum - counter.value - up : counter.value + down - minimum));
}

function isQuota(state: ModelState, { database, key }: CounterName): boolean {
  const signs = [
    state.keyRule(database, key)?.maximum !== undefined || ruled(state.rules, database, key, "maximum") !== undefined,
    state.boundsOf(database, key).minimum === undefined,
    state.windowEndMs(database, key) !== undefined,
  ];
  return signs.filter(Boolean).length >= 2 || rateFor(state, database, key) !== undefined;
}

export function holdInfo(state: ModelState, { database, key }: Variant<"holdInfo">): Expected {
  const known = state.holds.get(`${database}/${textOf(key)}`);
  if (known === undefined) return nil;
  if (known.state === "settled" || known.state === "released")
    return array(text(known.state), integer(known.expiresAtMs));
  return array(
    text(known.expiresAtMs <= state.logTimeMs ? "expired" : known.state),
    integer(known.expiresAtMs),
    integer(known.openedAtMs),
    known.owner === undefined ? nil : text(known.owner),
    array(...(known.spread?.type === "primary" ? known.spread.parts : []).map((part) => text(textOf(part.key)))),
    ...known.amounts.map((amount) => array(text(amount.key), integer(heldIn(amount)), integer(amount.booked))),
  );
}

export function info(state: ModelState, { database, key }: Variant<"info">): Expected {
  const name = { database, key: textOf(key) };
  const unused = {
    ...name,
    value: state.firstValue(database, name.key),
    expiresAtMs: state.windowEndMs(database, name.key),
    version: null,
    grants: [],
  };
  const counter = state.get(database, name.key) ?? (isQuota(state, name) ? unused : undefined);
  if (counter === undefined) return nil;
  const { value, expiresAtMs, version } = counter;
  const { minimum, maximum } = state.boundsOf(database, counter.key);
  const { down, up } = heldOf(state, counter);
  const room = maximum === undefined || typeof value === "string" ? undefined : within64Bits(maximum - value - up);
  const orNil = (amount: bigint | undefined): Expected => (amount === undefined ? nil : integer(amount));
  const isText = typeof value === "string";
  return array(
    valueReply(value),
    version === null ? nil : text(version),
    orNil(minimum),
    orNil(maximum),
    integer(expiresAtMs ?? -1),
    isText ? nil : integer(within64Bits(-down)),
    availableOf(state, counter),
    isText ? nil : integer(within64Bits(up)),
    orNil(room),
    integer(openHoldsOn(state, counter).length),
    array(...listedGrants(counter.grants ?? [], -down)),
  );
}
