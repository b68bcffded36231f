/** A naive model of grants: each has its own sums, and the holds are summed each time. */
import { int64Max, int64Min } from "@quipu/core";
import type { Operation } from "../operations/operations.ts";
import { amountsHeldOf, heldOf } from "./model-held.ts";
import { ruled } from "./model-rules.ts";
import { refusedValue } from "./model-refusals.ts";
import type { Counter, ModelGrant } from "./model-counter.ts";
import { type ModelState, spent } from "./model-state.ts";
import { array, error, type Expected, integer, nil, text } from "./replies.ts";
import { keysOf, textOf } from "./text.ts";

type Variant<Type extends Operation["type"]> = Extract<Operation, { readonly type: Type }>;

const dayMs = 86_400_000;

const sumOf = (grants: readonly ModelGrant[]): bigint => grants.reduce((sum, { left }) => sum + left, 0n);
const clamp = (amount: bigint, most: bigint): bigint => (amount < 0n ? 0n : amount > most ? most : amount);

/** Puts grants in the order in which they are spent. */
function inOrder(grants: readonly ModelGrant[]): readonly ModelGrant[] {
  const rank = ({ endedAt, expiresAtMs }: ModelGrant): number => endedAt ?? 2 ** 40 + Math.min(expiresAtMs, 2 ** 52);
  return grants.toSorted((left, right) => rank(left) - rank(right));
}

/** Returns the receipt of an id, if it is still remembered, and a function that stores it. */
export function receiptOf(
  state: ModelState,
  { type, database, key, id }: Variant<"grant" | "revoke" | "newPeriod">,
): {
  amount: bigint | undefined;
  revocation: number;
  put: (amount: bigint, revocation: number, endMs: number | null) => void;
} {
  const name = JSON.stringify([database, textOf(key), textOf(id), type === "newPeriod"]);
  const found = [state.receipts.get(name)].find((each) => each !== undefined && each.untilMs > state.logTimeMs);
  const put = (amount: bigint, revocation: number, endMs: number | null): void => {
    const untilMs = found?.untilMs ?? Math.ceil((endMs ?? state.logTimeMs + 3_660 * dayMs) / dayMs + 180) * dayMs;
    state.receipts.set(name, { key: textOf(key), amount, revocation, untilMs });
  };
  return { amount: found?.amount, revocation: found?.revocation ?? 0, put };
}

export function grant(state: ModelState, operation: Variant<"grant">): Expected {
  const { database, startsAtMs = 0, expiresAtMs } = operation;
  const [key, id, amount] = [textOf(operation.key), textOf(operation.id), BigInt(operation.amount)];
  if (database >= 16 || amount === 0n || id.length === 0 || id.length > 128) return error("INVALID_ARGUMENT");
  const counter = state.get(database, key);
  const { value = 0n, grants = [], expiresAtMs: keyExpiresAtMs } = counter ?? {};
  if (typeof value === "string") return error("NOT_AN_INTEGER");
  const receipt = receiptOf(state, operation);
  if (receipt.amount !== undefined)
    return [amount, 0n].includes(receipt.amount) ? array(integer(0), integer(value)) : error("IDEMPOTENCY_MISMATCH");
  const isForbidden =
    keyExpiresAtMs !== undefined ||
    state.windowEndMs(database, key) !== undefined ||
    Boolean(ruled(state.rules, database, key, "rate")) ||
    ruled(state.rules, database, key, "onlyUp") === true ||
    (state.boundsOf(database, key).minimum ?? 0n) > 0n;
  const isInTime =
    (expiresAtMs ?? Infinity) > Math.max(state.logTimeMs, startsAtMs) &&
    (expiresAtMs ?? startsAtMs) <= state.clockMs + 3_660 * dayMs;
  const live = grants.map(({ left, pending }) => left + pending).filter((each) => each > 0n);
  const hasRoom = live.length < 200 && live.reduce((sum, each) => sum + each, amount) < 2n ** 53n;
  if (isForbidden || !isInTime || !hasRoom) return error("INVALID_ARGUMENT");
  const now = startsAtMs > state.logTimeMs ? 0n : amount;
  const refused = now === 0n && counter !== undefined ? undefined : state.refusalOfAdd(database, key, value + now);
  if (refused !== undefined) return refusedValue(state, refused, database, key, value + now);
  state.put(database, key, value + now, keyExpiresAtMs);
  const sums = { amount, pending: amount, left: 0n, spent: 0n, expired: 0n, revoked: 0n, ahead: 0n };
  const added = {
    id,
    ...sums,
    startsAtMs,
    expiresAtMs: expiresAtMs ?? Infinity,
    endedAt: undefined,
    revocation: 0,
  } as const;
  state.setGrants(
    database,
    key,
    inOrder([...grants, now === 0n ? added : started(added, amount, sumOf(grants) - value)]),
  );
  receipt.put(amount, 0, expiresAtMs);
  return array(integer(1), integer(value + now));
}

/** Starts a grant, of which `added` fits into its counter. It first pays what was spent beyond all credit. */
function started(grant: ModelGrant, added: bigint, debt: bigint): ModelGrant {
  const paid = clamp(debt, added);
  return { ...grant, pending: 0n, left: added - paid, spent: paid, expired: grant.amount - added };
}

export function revoke(state: ModelState, operation: Variant<"revoke">): Expected {
  const [{ database }, key, id] = [operation, textOf(operation.key), textOf(operation.id)];
  if (database >= 16 || id.length === 0 || id.length > 128) return error("INVALID_ARGUMENT");
  const counter = state.get(database, key);
  const { value = 0n, grants = [] } = counter ?? {};
  if (typeof value === "string") return error("NOT_AN_INTEGER");
  const [receipt, revocation] = [receiptOf(state, operation), operation.isChargeback ? 2 : 1] as const;
  const [isNew, own] = [revocation > receipt.revocation, grants.find((each) => each.id === id)];
  let after: Credit = { value, grants };
  if (isNew && counter !== undefined && own !== undefined) {
    const replaced = (next: ModelGrant): readonly ModelGrant[] =>
      inOrder(grants.map((each) => (each === own ? next : each)));
    const flagged = { ...own, pending: 0n, revoked: own.revoked + own.pending, revocation };
    if (operation.isChargeback) {
      const all = replaced({ ...flagged, left: 0n, revoked: flagged.revoked + own.left });
      after = { value: value - own.left - own.spent, grants: spent(all, own.spent) };
      if (after.value + heldOf(state, counter).down < int64Min) return error("OVERFLOW");
    } else {
      const ahead = sumOf(grants.slice(0, grants.indexOf(own)).filter(({ endedAt }) => endedAt === undefined));
      const closed = own.endedAt === undefined ? { ...flagged, endedAt: state.nextSerial(), ahead } : flagged;
      after = closedUntil(state, counter, { value, grants: replaced(closed) }, 0);
    }
    state.put(database, key, after.value, counter.expiresAtMs);
    state.setGrants(database, key, after.grants);
  }
  if (isNew) receipt.put(receipt.amount ?? 0n, revocation, null);
  const amount = receipt.amount ?? 0n;
  const sums = after.grants.find((each) => each.id === id) ?? { revoked: 0n, left: 0n, spent: 0n, expired: amount };
  const charged = Math.max(revocation, receipt.revocation) === 2 ? sums.spent : 0n;
  return array(
    ...[Number(isNew), after.value, amount, sums.revoked, sums.left, sums.spent, sums.expired, charged].map(integer),
  );
}

interface Credit {
  readonly value: bigint;
  readonly grants: readonly ModelGrant[];
}

/** Returns the credit without what has ended or was revoked, and is not held by a hold from before that. */
function closedUntil(state: ModelState, counter: Counter, { value, grants: before }: Credit, untilMs: number): Credit {
  const { database, key } = counter;
  const grants: ModelGrant[] = [];
  const ends = (each: ModelGrant): boolean => each.endedAt === undefined && each.expiresAtMs <= untilMs;
  for (const each of inOrder(before.map((one) => (ends(one) ? { ...one, endedAt: state.nextSerial() } : one)))) {
    const { endedAt = 0 } = each;
    const earlier = amountsHeldOf(state, counter).filter(({ delta, serial }) => delta < 0n && serial < endedAt);
    const needed = earlier.reduce((sum, { delta }) => sum - delta, 0n) - sumOf(grants) - each.ahead;
    const left = each.endedAt === undefined ? each.left : clamp(needed, each.left);
    const sum = each.revocation === 0 ? "expired" : "revoked";
    grants.push({ ...each, left, [sum]: each[sum] + each.left - left });
  }
  const { minimum = 0n } = state.boundsOf(database, key);
  const isBounded = minimum > 0n && ruled(state.rules, database, key, "overdraft") !== true && value >= sumOf(before);
  const free = value + heldOf(state, counter).down - (isBounded ? minimum : int64Min);
  const lost = ruled(state.rules, database, key, "onlyUp") === true ? 0n : clamp(free, sumOf(before) - sumOf(grants));
  return { value: value - lost, grants };
}

/** Returns the counter after the starts and ends of its grants that are due. */
function afterEnds(state: ModelState, counter: Counter): Counter & Credit {
  let credit: Credit = { value: counter.value as bigint, grants: counter.grants ?? [] };
  const starting = credit.grants.filter(({ pending, startsAtMs }) => pending > 0n && startsAtMs <= state.logTimeMs);
  for (const own of starting.sort((left, right) => left.startsAtMs - right.startsAtMs)) {
    const { value, grants } = closedUntil(state, counter, credit, own.startsAtMs);
    const { maximum = int64Max } = state.boundsOf(counter.database, counter.key);
    const added = clamp(maximum - heldOf(state, counter).up - value, own.amount);
    const start = (each: ModelGrant): ModelGrant =>
      each.id === own.id ? started(each, added, sumOf(grants) - value) : each;
    credit = { value: value + added, grants: grants.map(start) };
  }
  return { ...counter, ...closedUntil(state, counter, credit, state.logTimeMs) };
}

function isDue(counter: Counter | undefined): counter is Counter {
  return typeof counter?.value === "bigint" && (counter.grants ?? []).length > 0;
}

/** Returns the `listedGrant` of each grant with a rest, for a counter of which so much is held. */
export function listedGrants(grants: readonly ModelGrant[], heldInAll: bigint): readonly Expected[] {
  const listed = grants.filter(({ left, pending }) => left + pending > 0n);
  return listed.map((each, at) => {
    const { pending, expiresAtMs } = each;
    const held = clamp(heldInAll - sumOf(listed.slice(0, at)), each.left);
    const closed = each.revocation === 0 ? "expired" : "revoked";
    return array(
      text(each.id),
      ...[each.amount, pending + each.left - held].map(integer),
      expiresAtMs === Infinity ? nil : integer(expiresAtMs),
      text(each.endedAt !== undefined ? closed : pending > 0n ? "pending" : "active"),
      pending > 0n ? integer(each.startsAtMs) : nil,
      ...[held, each.spent, each.expired, each.revoked].map(integer),
    );
  });
}

/** Returns the value that a read gets; 0 if it is no integer. */
export function integerAfterEnds(state: ModelState, counter: Counter | undefined): bigint {
  return typeof counter?.value === "bigint" ? afterEnds(state, counter).value : 0n;
}

/** Ends grants. That happens at the start of a record, and before a write to the counter. */
export function endGrants(state: ModelState, counter: Counter | undefined): void {
  if (!isDue(counter)) return;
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
  const database = operation.database ?? 0;
  const named =
    operation.type === "customer"
      ? state.in(database)
      : keysOf(operation).map((key) => state.get(database, textOf(key)));
  const due = named.filter((counter) => isDue(counter));
  const show = (counter: Counter): void => void state.counters.set(`${counter.database}/${counter.key}`, counter);
  for (const counter of due) show(afterEnds(state, counter));
  const reply = read();
  due.forEach(show);
  return reply;
}
