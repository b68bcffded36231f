/** A naive model of the commands on holds. */
import { int64Max, int64Min } from "@quipu/core";
import type { Operation } from "../operations/operations.ts";
import { hasDoubt } from "./model-doubt.ts";
import { integerAfterEnds } from "./model-grants.ts";
import { heldOf, type ModelHold, openHoldsOn, type CounterName, slotOf, partCount } from "./model-held.ts";
import { isOutside, ruled } from "./model-rules.ts";
import { refusedValue } from "./model-refusals.ts";
import { type Counter, fits, type ModelState, spent } from "./model-state.ts";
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
    let hold = lookedAt(before, state);
    if (hold.state === "open" && hold.spread?.type !== "part" && hold.endsAtMs <= logTimeMs)
      hold = { ...hold, state: "expired", endsAtMs: hold.endsAtMs + clockMs - logTimeMs };
    if (hold.state !== "open" && hold.endsAtMs + hourMs <= logTimeMs) state.holds.delete(name);
    else state.holds.set(name, hold);
  }
}

/** Rechecks a hold whose log time has come. The clock says how much time is left, and may have gone backwards. */
function lookedAt(hold: ModelHold, { logTimeMs, clockMs }: ModelState): ModelHold {
  if (hold.early === undefined || hold.early.fromMs > logTimeMs) return hold;
  const { lifetimeMs } = hold.early;
  const leftMs = Math.min(hold.endsAtMs - clockMs, lifetimeMs);
  if (leftMs <= 0) return { ...hold, endsAtMs: Math.min(hold.endsAtMs, logTimeMs), early: undefined };
  return { ...hold, ...endOf(clockMs + leftMs, logTimeMs + leftMs, lifetimeMs) };
}

function endOf(endsAtMs: number, fromMs: number, lifetimeMs: number): Pick<ModelHold, "endsAtMs" | "early"> {
  return { endsAtMs, early: fromMs < endsAtMs ? { fromMs, lifetimeMs } : undefined };
}

const dueAtMs = ({ early, endsAtMs }: ModelHold): number => early?.fromMs ?? endsAtMs;

function extended(hold: ModelHold, endsAtMs: number, fromMs: number, lifetimeMs: number): ModelHold {
  const givenMs = Math.max(hold.early?.lifetimeMs ?? 0, lifetimeMs);
  return { ...hold, ...endOf(Math.max(hold.endsAtMs, endsAtMs), Math.max(dueAtMs(hold), fromMs), givenMs) };
}

function closed(hold: ModelHold, how: ModelHold["state"], { clockMs }: ModelState): ModelHold {
  // A clock that has gone back does not shorten the hour of an expired hold.
  const endsAtMs = hold.state === "open" ? clockMs : Math.max(clockMs, hold.endsAtMs);
  return { ...hold, state: how, endsAtMs, early: undefined };
}

function ended({ id, state, endsAtMs: atMs }: ModelHold): Expected {
  const given = bytesOf(id.startsWith("\0") ? id.slice(id.indexOf("}") + 1) : id);
  return error("HOLD_ENDED", { type: "endedHold", id: given, how: state === "open" ? "expired" : state, atMs });
}

function gone(code: "GONE" | "HOLD_ENDED", id: string, key: string): Expected {
  return error(code, { type: "goneCounter", id: bytesOf(id), key: bytesOf(key) });
}

/** Returns the refusal that INCRBY would get, if any. */
function refusalOfAdd(state: ModelState, database: number, key: string, delta: bigint): Expected | undefined {
  const value = state.get(database, key)?.value ?? 0n;
  if (state.get(database, key)?.type !== undefined) return error("WRONG_TYPE");
  if (typeof value === "string") return error("NOT_AN_INTEGER");
  const refused = state.refusalOfAdd(database, key, value + delta);
  return refused === undefined ? undefined : refusedValue(state, refused, database, key, value + delta);
}

/** True if the counter from which the amount was taken does not exist any more. */
function isGone(state: ModelState, database: number, { key, born }: ModelHold["amounts"][number]): boolean {
  return born !== null && state.get(database, key)?.born !== born;
}

/** Returns the end of the amount's window if that has passed, also under a newer rule. */
function endedWindow(state: ModelState, hold: ModelHold, amount: ModelHold["amounts"][number]): number | undefined {
  const ends = [amount.windowEndMs, state.windowEndMs(hold.database, amount.key, hold.openedAtMs)];
  return ends.find((endMs) => endMs !== undefined && endMs <= state.logTimeMs);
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
    known?.amounts.filter((each) => isGone(state, database, each) && endedWindow(state, known, each) === undefined) ??
    [];
  const keys = amounts.map(({ key }) => textOf(key));
  const firstLost = firstRefusal(id, keys, new Map(lost.map(({ key }) => [key, gone("HOLD_ENDED", id, key)])));
  if (firstLost !== undefined) return firstLost;
  if (known !== undefined) return array(...known.amounts.map(({ delta }) => integer(delta)));

  const taken: { readonly key: string; readonly delta: bigint }[] = [];
  const refusals = new Map<string, Expected>();
  for (const { key, delta: wanted } of amounts) {
    const name = textOf(key);
    const delta = operation.upTo ? atMost(state, database, name, BigInt(wanted)) : BigInt(wanted);
    const refused = delta === 0n ? error("OUT_OF_BOUNDS") : refusalOfAdd(state, database, name, delta);
    const value = state.get(database, name)?.value ?? 0n;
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
  const held = taken.map(({ key, delta }) => {
    const hasWindows = state.windowEndMs(database, key) !== undefined;
    const isMissing = state.get(database, key) === undefined;
    if (hasWindows && isMissing && !isOutside(0n, state.boundsOf(database, key)))
      state.put(database, key, 0n, undefined);
    const { born = null, expiresAtMs } = state.get(database, key) ?? {};
    return { key, delta, born, serial: state.nextSerial(), windowEndMs: hasWindows ? expiresAtMs : undefined };
  });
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
  return array(...held.map(({ delta }) => integer(delta)));
}

function atMost(state: ModelState, database: number, key: string, wanted: bigint): bigint {
  const counter = state.get(database, key);
  const { minimum, maximum } = state.boundsOf(database, key);
  const value = counter?.value ?? 0n;
  if (typeof value === "string") return wanted;
  const { down, up } = heldOf(state, counter ?? { database, key });
  const lowest = (minimum ?? int64Min) - down - value;
  const highest = (maximum ?? int64Max) - up - value;
  if (wanted > 0n) return highest < 0n ? 0n : wanted < highest ? wanted : highest;
  return lowest > 0n ? 0n : wanted > lowest ? wanted : lowest;
}

export function settle(state: ModelState, operation: Variant<"settle">): Expected {
  const { database, key, amounts, indexes } = operation;
  if (amounts !== null && !isDistinct(amounts)) return error("INVALID_ARGUMENT");
  const name = `${database}/${textOf(key)}`;
  const known = holdToEnd(state, name, operation);
  if (known === undefined) return error("NO_HOLD");
  if (known.state === "settled" || known.state === "released") return ended(known);
  if (isForbidden(known, operation)) return error("NOT_PERMITTED");
  if (operation.isInBatch === true && hasSeveralSlots(known)) return error("CROSS_SLOT");
  if (isMisjudged(known, operation)) return error("CONFLICT");
  state.holds.set(name, { ...known, state: "settled" }); // From here on, its amounts are available again.
  const booked = amounts?.map((amount) => ({ key: textOf(amount.key), delta: BigInt(amount.delta) })) ?? known.amounts;
  const changes: (() => void)[] = [];
  const refusals = new Map<string, Expected>();
  const past = new Map<string, Expected>();
  for (const amount of booked) {
    const booking = planBooking(state, known, amount.key, amount.delta);
    if ("type" in booking) {
      refusals.set(amount.key, booking);
      continue;
    }
    changes.push(booking.change);
    if (booking.past !== undefined) past.set(amount.key, booking.past);
  }
  const refusal = firstRefusal(
    known.id,
    known.amounts.map((amount) => amount.key),
    refusals,
  );
  if (refusal !== undefined) {
    state.holds.set(name, known);
    return refusal;
  }
  for (const change of changes) change();
  state.holds.set(name, closed(known, "settled", state));
  const values = booked.map((amount) => integer(integerAfterEnds(state, state.get(database, amount.key))));
  const placed = values.flatMap((value, at) =>
    at < indexes.length ? [integer(indexes[at] as number), value] : [value],
  );
  const inOrder = [...past].sort(([left], [right]) => (left < right ? -1 : 1)).map(([, item]) => item);
  return array(text(known.state === "open" ? "SETTLED" : "LATE"), ...placed, ...inOrder);
}

interface Booking {
  readonly past: Expected | undefined;
  readonly change: () => void;
}

function planBooking(state: ModelState, known: ModelHold, key: string, wanted: bigint): Booking | Expected {
  const { database } = known;
  const counter = state.get(database, key);
  const own = known.amounts.find((amount) => amount.key === key);
  if (own !== undefined && own.delta * wanted < 0n) return error("INVALID_ARGUMENT");
  const promised = known.state === "open" ? (own?.delta ?? 0n) : 0n;
  const held = wanted ** 2n < promised ** 2n ? wanted : promised;
  const isLost = own !== undefined && isGone(state, database, own);
  const endMs = isLost ? endedWindow(state, known, own) : undefined;
  if (isLost && wanted !== 0n && endMs === undefined) return gone("GONE", known.id, key);
  const past = endMs === undefined || held === 0n ? undefined : array(text(key), integer(held), integer(endMs));
  const delta = isLost ? wanted - held : wanted;
  const isFree = isLost ? delta === 0n : promised !== 0n && held === delta && (counter !== undefined || delta === 0n);
  const refused = isFree ? undefined : refusalOfAdd(state, database, key, delta);
  if (refused !== undefined && !mayOverdraw(state, database, key, delta, refused)) return refused;
  const next = (typeof counter?.value === "bigint" ? counter.value : 0n) + delta;
  const change = (): void => {
    if (delta !== 0n) state.put(database, key, next, counter?.expiresAtMs);
    if (delta >= 0n || own === undefined || isLost) return;
    state.setGrants(database, key, spent(counter?.grants ?? [], -delta, { serial: own.serial, held: -held }));
  };
  return { past, change };
}

/** Books an amount of a counter that the settled hold did not name. */
export function book(state: ModelState, { database, key: name, delta: amount }: Variant<"book">): Expected {
  const [key, delta] = [textOf(name), BigInt(amount)];
  const refused = refusalOfAdd(state, database, key, delta);
  if (refused !== undefined && !mayOverdraw(state, database, key, delta, refused)) return refused;
  const counter = state.get(database, key);
  const next = ((counter?.value ?? 0n) as bigint) + delta;
  if (delta !== 0n) state.put(database, key, next, counter?.expiresAtMs);
  return integer(next);
}

/** True if a rule with OVERDRAFT allows the amount to be booked past the bounds, and the result fits into 64 bits. */
function mayOverdraw(state: ModelState, database: number, key: string, delta: bigint, refused: Expected): boolean {
  if (refused.type !== "error" || refused.code !== "OUT_OF_BOUNDS") return false;
  if (ruled(state.rules, database, key, "overdraft") !== true) return false;
  const counter = state.get(database, key);
  const { down, up } = heldOf(state, counter ?? { database, key });
  return fits(((counter?.value ?? 0n) as bigint) + delta + (delta > 0n ? up : down));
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
    state.holds.set(name, { ...closed(known, "expired", state), endsAtMs: state.clockMs });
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
  if (isMisjudged(known, operation)) return error("CONFLICT");
  state.holds.set(name, closed(known, "released", state));
  if (known.state === "expired") return integer(0);
  return integer(known.amounts.filter((amount) => !isGone(state, database, amount)).length);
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
  return integer(longer.endsAtMs);
}

export function followPrimary(
  state: ModelState,
  { database, key, isOpen, endsAtMs }: Variant<"followPrimary">,
): Expected {
  const name = `${database}/${textOf(key)}`;
  const known = openHold(state, name);
  if ("type" in known) return ok;
  if (known.spread?.type !== "part") return error("INVALID_ARGUMENT");
  if (isOpen) state.holds.set(name, extended(known, endsAtMs, endsAtMs, 0));
  else state.holds.set(name, { ...closed(known, "expired", state), endsAtMs: Math.min(endsAtMs, state.clockMs) });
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
  const { database, counter, owner, olderMs, count } = operation;
  const wanted = [...state.holds.values()].filter(
    (each) =>
      each.database === database &&
      each.state === "open" &&
      // A part may still wait for its primary.
      each.endsAtMs > state.logTimeMs &&
      (olderMs === 0 || state.logTimeMs - each.openedAtMs >= olderMs) &&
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
          integer(each.endsAtMs),
          ...each.amounts
            .filter(({ key }) => counter === null || key === textOf(counter))
            .sort((left, right) => byText(left.key, right.key))
            .flatMap(({ key, delta }) => [text(key), integer(delta)]),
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
      return availableOf(state, state.get(database, name.key) ?? { ...name, value: 0n });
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
  return signs.filter(Boolean).length >= 2;
}

export function holdInfo(state: ModelState, { database, key }: Variant<"holdInfo">): Expected {
  const known = state.holds.get(`${database}/${textOf(key)}`);
  if (known === undefined) return nil;
  if (known.state === "settled" || known.state === "released") return array(text(known.state), integer(known.endsAtMs));
  return array(
    text(known.endsAtMs <= state.logTimeMs ? "expired" : known.state),
    integer(known.endsAtMs),
    integer(known.openedAtMs),
    known.owner === undefined ? nil : text(known.owner),
    array(...(known.spread?.type === "primary" ? known.spread.parts : []).map((part) => text(textOf(part.key)))),
    ...known.amounts.map((amount) => array(text(amount.key), integer(amount.delta))),
  );
}

export function info(state: ModelState, { database, key }: Variant<"info">): Expected {
  const name = { database, key: textOf(key) };
  const unused = {
    ...name,
    value: 0n,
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
    array(
      ...(counter.grants ?? []).map((each) =>
        array(text(each.id), ...[each.amount, each.left, each.endsAtMs].map(integer)),
      ),
    ),
  );
}
