/** A naive model of grants: each has its own rest, and the holds are summed each time. */
import type { Operation } from "../operations/operations.ts";
import { amountsHeldOf, heldOf } from "./model-held.ts";
import { ruled } from "./model-rules.ts";
import { refusedValue } from "./model-refusals.ts";
import { type Counter, type ModelGrant, type ModelState } from "./model-state.ts";
import { array, error, type Expected, integer } from "./replies.ts";
import { keysOf, textOf } from "./text.ts";

const dayMs = 86_400_000;

const sumOf = (grants: readonly ModelGrant[]): bigint => grants.reduce((sum, { left }) => sum + left, 0n);

export function grant(state: ModelState, operation: Extract<Operation, { readonly type: "grant" }>): Expected {
  const { database, endsAtMs } = operation;
  const [key, id, amount] = [textOf(operation.key), textOf(operation.id), BigInt(operation.amount)];
  if (database >= 16 || amount === 0n || id.length === 0 || id.length > 128) return error("INVALID_ARGUMENT");
  const { value = 0n, grants = [], expiresAtMs } = state.get(database, key) ?? {};
  if (typeof value === "string") return error("NOT_AN_INTEGER");
  const name = JSON.stringify([database, key, id]);
  const receipt = state.receipts.get(name);
  if (receipt !== undefined && receipt.untilMs > state.logTimeMs)
    return receipt.amount === amount ? array(integer(0), integer(value)) : error("IDEMPOTENCY_MISMATCH");
  const isForbidden =
    expiresAtMs !== undefined ||
    state.windowEndMs(database, key) !== undefined ||
    ruled(state.rules, database, key, "onlyUp") === true ||
    (state.boundsOf(database, key).minimum ?? 0n) > 0n;
  const isInTime = endsAtMs === null || (endsAtMs > state.logTimeMs && endsAtMs <= state.clockMs + 3_660 * dayMs);
  const hasRoom = endsAtMs === null || (grants.length < 200 && sumOf(grants) + amount < 2n ** 53n);
  if (isForbidden || !isInTime || !hasRoom) return error("INVALID_ARGUMENT");
  const refused = state.refusalOfAdd(database, key, value + amount);
  if (refused !== undefined) return refusedValue(state, refused, database, key, value + amount);
  state.put(database, key, value + amount, expiresAtMs);
  const lasting = value - sumOf(grants);
  if (endsAtMs !== null) {
    const added = { id, amount, left: lasting < 0n ? amount + lasting : amount, endsAtMs, endedAt: undefined };
    state.setGrants(
      database,
      key,
      [...grants, added].sort((left, right) => left.endsAtMs - right.endsAtMs),
    );
  }
  const untilMs =
    Math.ceil(Math.max(state.clockMs + 30 * dayMs, endsAtMs ?? state.clockMs + 3_660 * dayMs) / dayMs) * dayMs;
  state.receipts.set(name, { key, amount, untilMs });
  return array(integer(1), integer(value + amount));
}

/** Returns the counter without what has ended and is not held by a hold from before that end. */
function afterEnds(state: ModelState, counter: Counter): Counter & { readonly grants: readonly ModelGrant[] } {
  const { database, key, grants: before = [] } = counter;
  const grants: ModelGrant[] = [];
  for (const each of before) {
    if (each.endsAtMs > state.logTimeMs) {
      grants.push(each);
      continue;
    }
    const endedAt = each.endedAt ?? state.nextSerial();
    const earlier = amountsHeldOf(state, counter).filter(({ delta, serial }) => delta < 0n && serial < endedAt);
    const needed = earlier.reduce((sum, { delta }) => sum - delta, 0n) - sumOf(grants);
    if (needed > 0n) grants.push({ ...each, endedAt, left: needed < each.left ? needed : each.left });
  }
  const value = counter.value as bigint;
  const { minimum } = state.boundsOf(database, key);
  let lost = sumOf(before) - sumOf(grants);
  if (minimum !== undefined && ruled(state.rules, database, key, "overdraft") !== true) {
    const free = value + heldOf(state, counter).down - minimum;
    if (lost > free) lost = free;
  }
  if (lost < 0n || ruled(state.rules, database, key, "onlyUp") === true) lost = 0n;
  return { ...counter, value: value - lost, grants };
}

function isDue(state: ModelState, counter: Counter | undefined): counter is Counter {
  return counter?.grants?.some(({ endsAtMs }) => endsAtMs <= state.logTimeMs) === true;
}

/** Returns the value that a read gets; 0 if it is no integer. */
export function integerAfterEnds(state: ModelState, counter: Counter | undefined): bigint {
  return typeof counter?.value === "bigint" ? (afterEnds(state, counter).value as bigint) : 0n;
}

/** Ends grants. That happens at the start of a record, and before a write to the counter. */
export function endGrants(state: ModelState, counter: Counter | undefined): void {
  if (!isDue(state, counter)) return;
  const { database, key, value, grants, expiresAtMs } = afterEnds(state, counter);
  if (value !== counter.value) state.put(database, key, value, expiresAtMs);
  state.setGrants(database, key, grants);
}

/** Ends the grants of all counters that the operation uses. */
export function endGrantsOf(state: ModelState, operation: Operation): void {
  const database = operation.database ?? 0;
  const keys = keysOf(operation).map(textOf);
  const isWholeHold = operation.type === "settle" && operation.amounts === null;
  const hold = isWholeHold ? state.holds.get(`${database}/${keys[0]}`) : undefined;
  if (hold?.state === "open" || hold?.state === "expired") keys.push(...hold.amounts.map(({ key }) => key));
  for (const key of keys) endGrants(state, state.get(database, key));
}

/** Runs a read on the values that the ends of grants will leave. It changes nothing. */
export function withoutEndedGrants(state: ModelState, operation: Operation, read: () => Expected): Expected {
  const named = keysOf(operation).map((key) => state.get(operation.database ?? 0, textOf(key)));
  const due = named.filter((counter) => isDue(state, counter));
  const show = (counter: Counter): void => void state.counters.set(`${counter.database}/${counter.key}`, counter);
  for (const counter of due) show(afterEnds(state, counter));
  const reply = read();
  due.forEach(show);
  return reply;
}
