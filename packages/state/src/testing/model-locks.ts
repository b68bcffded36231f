/** A naive model of the commands on locks. A lock is a row of seats, in the order of their tokens. */
import { globMatches } from "../common/glob.ts";
import type { Operation } from "../operations/operations.ts";
import { type ModelState, type Seat, slotOf } from "./model-state.ts";
import { array, error, type Expected, integer, nil, text } from "./replies.ts";
import { bytesOf, textOf } from "./text.ts";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;

const dayMs = 86_400_000;
const holdersMax = 10_000;
const nameBytesMax = 255;
/** The time after which a waiter is removed, if its client's node does not ask again. */
const absenceMs = 3_000;

type Times = Pick<ModelState, "logTimeMs" | "clockMs">;

/** Rechecks a seat whose log time has come. The clock says how much time is left, and may have gone backwards. */
function lookedAt(seat: Seat, { logTimeMs, clockMs }: Times): Seat {
  const leftMs = seat.expiresAtMs - clockMs;
  if (seat.fromMs > logTimeMs || leftMs <= 0) return seat;
  const givenMs = { held: seat.leaseMs, lost: seat.delayMs, waiting: absenceMs }[seat.state];
  const backMs = Math.max(0, leftMs - givenMs);
  const expiresAtMs = seat.expiresAtMs - backMs;
  return { ...seat, expiresAtMs, fromMs: logTimeMs + leftMs - backMs, untilMs: seat.untilMs - backMs };
}

const isOver = (seat: Seat, { logTimeMs, clockMs }: Times): boolean =>
  seat.fromMs <= logTimeMs && seat.expiresAtMs <= clockMs;

function lost(seat: Seat): Seat {
  const { expiresAtMs, fromMs, delayMs } = seat;
  return { ...seat, state: "lost", expiresAtMs: expiresAtMs + delayMs, fromMs: fromMs + delayMs };
}

/** Returns the row after due leases and waits have ended, and waiters have moved up. */
function present(seats: readonly Seat[], times: Times): readonly Seat[] {
  const row = seats
    .map((seat) => lookedAt(seat, times))
    .map((seat) => (seat.state === "held" && isOver(seat, times) ? lookedAt(lost(seat), times) : seat))
    .filter((seat) => !isOver(seat, times));
  const taken = row.filter(({ state }) => state !== "waiting");
  const first = row.find(({ state }) => state === "waiting");
  if (first === undefined || [...taken, first].some(({ permits }) => taken.length + 1 > permits)) return row;
  const holder: Seat = { ...first, state: "held", sinceMs: times.clockMs, ...within(first.leaseMs, times) };
  return present(
    row.map((seat) => (seat === first ? holder : seat)),
    times,
  );
}

function within(ms: number, { logTimeMs, clockMs }: Times): Pick<Seat, "expiresAtMs" | "fromMs"> {
  return { expiresAtMs: clockMs + ms, fromMs: logTimeMs + ms };
}

function put(state: ModelState, name: string, seats: readonly Seat[]): readonly Seat[] {
  const row = present(seats, state);
  if (row.length === 0) state.locks.delete(name);
  else state.locks.set(name, row);
  return row;
}

/** Ends the leases and waits that are due. */
export function endLocks(state: ModelState): void {
  for (const [name, seats] of state.locks) put(state, name, seats);
}

export function isLockedBy(state: ModelState, name: string, token: bigint): boolean {
  return (state.locks.get(name) ?? []).some((seat) => BigInt(seat.token) === token && seat.state === "held");
}

export function lock(state: ModelState, operation: Variant<"lock">): Expected {
  const { database, leaseMs, waitMs, permits, delayMs, owner } = operation;
  const key = textOf(operation.key);
  const isValid =
    key.length > 0 &&
    Math.max(key.length, owner?.length ?? 0) <= nameBytesMax &&
    leaseMs > 0 &&
    Math.max(leaseMs, waitMs, delayMs) <= dayMs &&
    permits <= holdersMax;
  if (!isValid) return error("INVALID_ARGUMENT");
  const name = `${database}/${key}`;
  const seats = state.locks.get(name) ?? [];
  const token = (state.tokens.get(slotOf(key)) ?? 0) + 1;
  const seat: Seat = {
    token,
    state: "waiting",
    permits: permits === 0 ? holdersMax : permits,
    owner: owner === null ? null : textOf(owner),
    leaseMs,
    delayMs,
    sinceMs: 0,
    ...within(absenceMs, state),
    untilMs: state.clockMs + waitMs,
  };
  const row = present([...seats, seat], state);
  const isHeld = row.at(-1)?.state === "held";
  if (!isHeld && waitMs === 0) return nil;
  state.tokens.set(slotOf(key), token);
  state.locks.set(name, row);
  return isHeld ? integer(token) : array(integer(token));
}

export function unlock(state: ModelState, { database, key, token }: Variant<"unlock">): Expected {
  const name = `${database}/${textOf(key)}`;
  const seats = state.locks.get(name) ?? [];
  const left = seats.find((seat) => seat.token === token);
  put(
    state,
    name,
    seats.filter((seat) => seat !== left),
  );
  return integer(left === undefined || left.state === "lost" ? 0 : 1);
}

export function renewLock(state: ModelState, { database, key, token, leaseMs }: Variant<"renewLock">): Expected {
  if (leaseMs === 0 || leaseMs > dayMs) return error("INVALID_ARGUMENT");
  const name = `${database}/${textOf(key)}`;
  const seats = state.locks.get(name) ?? [];
  const held = seats.find((seat) => seat.token === token && seat.state === "held");
  if (held === undefined) return error("FENCED");
  const wanted = within(leaseMs, state);
  const renewed = {
    ...held,
    expiresAtMs: Math.max(held.expiresAtMs, wanted.expiresAtMs),
    fromMs: Math.max(held.fromMs, wanted.fromMs),
    leaseMs: Math.max(held.leaseMs, leaseMs),
  };
  put(
    state,
    name,
    seats.map((seat) => (seat === held ? renewed : seat)),
  );
  return integer(renewed.expiresAtMs);
}

/** Models `awaitLock` inside another command, where it does not wait. */
export function awaitLock(state: ModelState, { database, key, token }: Variant<"awaitLock">): Expected {
  const seat = state.locks.get(`${database}/${textOf(key)}`)?.find((each) => each.token === token);
  return seat === undefined || seat.state === "lost" ? nil : integer(seat.state === "held" ? 1 : 0);
}

export function listLocks(state: ModelState, { database, pattern, owner, count }: Variant<"locksList">): Expected {
  const order = { held: 0, lost: 0, waiting: 1 };
  const rows = [...state.locks]
    .map(([name, seats]) => ({ database: Number.parseInt(name, 10), key: name.slice(name.indexOf("/") + 1), seats }))
    .filter((row) => row.database === database && (pattern === null || globMatches(pattern, bytesOf(row.key))))
    .sort((left, right) => (left.key < right.key ? -1 : 1));
  const shown = rows.flatMap(({ key, seats }) =>
    seats
      .filter((seat) => owner === null || seat.owner === textOf(owner))
      .toSorted((left, right) => order[left.state] - order[right.state] || left.token - right.token)
      .map((seat) =>
        array(
          text(key),
          integer(seat.token),
          text(seat.state),
          integer(seat.permits === holdersMax ? 0 : seat.permits),
          seat.owner === null ? nil : text(seat.owner),
          seat.state === "waiting" ? nil : integer(seat.sinceMs),
          integer(seat.state === "waiting" ? seat.untilMs : seat.expiresAtMs),
        ),
      ),
  );
  return array(...shown.slice(0, count));
}
