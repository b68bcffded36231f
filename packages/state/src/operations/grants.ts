/** The operations that add credit under an id, and take it back. `tables/counters/grants.ts` starts, spends and ends it. */
import { codec, type Int64, int64Min, int64Saturate, resultItems } from "@quipu/core";
import { keyFields, systemDatabase, userBeforeFlag } from "@quipu/tables/common/codec-fields";
import { minimumEnd } from "@quipu/tables/common/counter-entry";
import type { GrantProblem } from "@quipu/tables/common/error-detail";
import { type KeyName, samePosition } from "@quipu/tables/common/keys";
import { grantLimits } from "@quipu/tables/common/limits";
import { array, failure, integer, one, type OutcomeValue, zero } from "@quipu/tables/common/outcome";
import { ownerPrefix } from "@quipu/tables/common/owners";
import { compareBytes } from "@quipu/tables/common/store-key";
import {
  afterDebt,
  cutTo,
  type Grant,
  type GrantTotals,
  inOrder,
  isClosed,
  isSpendable,
  isWaiting,
  listGrants,
  revocations,
  spentOf,
  storeGrants,
  sumLeft,
  takeFrom,
} from "@quipu/tables/counters/grant-list";
import { type Credit, listStepsMax } from "@quipu/tables/counters/grants";
import { emptyReceipt, receiptEndMs, receiptName } from "@quipu/tables/holds/receipt";
import type { State } from "@quipu/tables/state";
import { refusalOfAdd } from "../access/apply-run.ts";
import { refusalOfAmount } from "../access/hold-refusal.ts";
import { isEndInDoubt } from "../access/time-in-doubt.ts";
import { ensureCounter, markOf } from "../access/windows.ts";
import { afterSteps } from "../common/fold.ts";
import { define, oneKey, type OperationOf } from "./kind.ts";

interface GrantName extends KeyName {
  readonly id: Uint8Array;
  /** The user toward whose limit of idempotency keys the id counts. */
  readonly user?: string | undefined;
}

/**
 * Q.GRANT: adds to a counter, once for each id. The result `grant` of `resultFields` | error. A repetition may have
 * other times, because clients compute them from the current time; the first ones stay.
 */
const grant = define("grant", {
  ...keyFields,
  id: codec.bytes,
  amount: codec.varint,
  user: userBeforeFlag,
  /** Unix time in ms, or null for credit that never ends. */
  expiresAtMs: codec.nullable(codec.varint),
  /** Unix time in ms. Without it, or if it has passed, the grant starts at once. */
  startsAtMs: codec.optional(codec.varint),
}).writes({
  opcode: 46,
  stepsMax: listStepsMax,
  dependsOnTime: (state, { startsAtMs = 0, expiresAtMs }) =>
    isEndInDoubt(state, expiresAtMs ?? 0) || isEndInDoubt(state, startsAtMs),
  keys: oneKey,
  growsOnly: () => true,
  apply(state, operation) {
    const { id, amount } = operation;
    const found = amount > 0 ? findGrant(state, operation) : failure("INVALID_ARGUMENT");
    if ("type" in found) return found;
    const { receipt, credit } = found;
    const granted = state.failpoint === "grant-id-forgotten" ? undefined : (found.listed ?? receipt)?.amount;
    // An amount of 0 says that the revocation came first.
    if (granted === amount || granted === 0) return outcomeOf(zero, credit.value);
    if (granted !== undefined) return failure("IDEMPOTENCY_MISMATCH", { type: "usedGrant", id: id.slice(), granted });
    return addGrant(state, operation, found);
  },
});

type AddGrant = OperationOf<typeof grant>;

interface FoundGrant {
  /** The live counter, or -1. */
  readonly counter: number;
  readonly credit: Credit;
  readonly listed: Grant | undefined;
  readonly receiptName: KeyName;
  readonly receipt: ReturnType<State["holds"]["receipt"]>;
}

/** Returns all that is known of an id, or an error. Throws OutOfSteps. */
function findGrant({ counters, holds, budget }: State, { database, key, id }: GrantName): FoundGrant | OutcomeValue {
  if (database >= systemDatabase || id.length === 0 || id.length > grantLimits.idBytesMax)
    return failure("INVALID_ARGUMENT");
  if (key.length > grantLimits.keyBytesMax) return failure("KEY_TOO_LARGE");
  const counter = counters.find(database, key);
  const value = counter < 0 ? 0 : counters.value(counter);
  if (typeof value === "object") return failure("NOT_AN_INTEGER");
  if (counter >= 0) budget.spend(counters.grants.stepsOf(counter));
  const grants = counter < 0 ? [] : listGrants(counters.grants.get(counter));
  const name = { database, key: receiptName("grant", key, id) };
  const listed = grants.find((each) => compareBytes(each.id, id) === 0);
  return { counter, credit: { value, grants }, listed, receiptName: name, receipt: holds.receipt(name) };
}

function outcomeOf(isNew: OutcomeValue, value: Int64): OutcomeValue {
  return array(resultItems("grant", { isNew, value: integer(value) }));
}

function addGrant(state: State, operation: AddGrant, found: FoundGrant): OutcomeValue {
  const [{ counters, holds, logTimeMs }, { database, key, id, amount }, { counter, credit }] = [
    state,
    operation,
    found,
  ];
  const problem = problemOf(state, operation, found);
  if (problem !== undefined) return failure("INVALID_ARGUMENT", { type: "grant", key: key.slice(), problem });
  const startsAtMs = (operation.startsAtMs ?? 0) > logTimeMs ? (operation.startsAtMs as number) : 0;
  const addition = { database, key, delta: startsAtMs === 0 ? amount : 0 };
  const entry = counters.lookup(database, key, 0, key.length);
  const refusal = addition.delta === 0 && counter >= 0 ? null : refusalOfAdd(state, entry, addition);
  if (refusal !== null) return refusalOfAmount(state, entry, addition, refusal);
  const [user, expiresAtMs] = [ownerPrefix(operation.user), operation.expiresAtMs ?? Infinity];
  const left = startsAtMs === 0 ? afterDebt(amount, credit.grants, Number(credit.value)) : amount;
  const added = { ...emptyReceipt, amount, id, user, left, startsAtMs, expiresAtMs, closedAt: 0, ahead: 0 };
  const grants = storeGrants(inOrder([...credit.grants, added]));
  const newBytes = (grants?.list.length ?? 0) + (counter < 0 ? key.length : -counters.grants.bytesOf(counter));
  if (state.context.isExhausted("idempotencyKeys") || !state.hasRoomFor(newBytes)) return failure("OVERLOADED");
  const [own, next] = [ensureCounter(state, database, key), afterSteps(credit.value, addition.delta, 1)];
  counters.write(own, next, state.lsn, state.index);
  counters.setGrants(own, grants);
  const receipt = { ...emptyReceipt, amount, mark: markOf(state, own) };
  holds.putReceipt(found.receiptName, receipt, user, receiptEndMs(logTimeMs, expiresAtMs));
  return outcomeOf(one, next);
}

function problemOf(
  { counters, logTimeMs, clockMs }: State,
  { database, key, amount, startsAtMs = 0, expiresAtMs }: AddGrant,
  { counter, credit: { grants } }: FoundGrant,
): GrantProblem | undefined {
  if (expiresAtMs !== null && expiresAtMs <= logTimeMs) return "ended";
  if (expiresAtMs !== null && expiresAtMs <= startsAtMs) return "startsLate";
  if ((expiresAtMs ?? startsAtMs) > clockMs + grantLimits.lifetimeMaxMs) return "tooLong";
  const rule = counters.rules.find(database, key);
  const minimum = counter < 0 ? rule.minimum : counters.bound(counter, minimumEnd);
  if (rule.times !== null || rule.rate !== null || rule.onlyUp || (minimum ?? 0) > 0) return "rule";
  if (counter >= 0 && counters.expiresAt(counter) >= 0) return "expires";
  if (grants.filter(({ left }) => left > 0).length >= grantLimits.perCounterMax) return "tooMany";
  return Number.isSafeInteger(sumLeft(grants) + amount) ? undefined : "tooMuch";
}

/**
 * Q.REVOKE: takes what is left of one grant, once. The result `revoke` of `resultFields` | error. If the grant has not
 * come yet, it never will.
 */
const revoke = define("revoke", {
  ...keyFields,
  id: codec.bytes,
  user: userBeforeFlag,
  /** If true, it also takes what was spent of the grant, even below the minimum. */
  isChargeback: codec.flag,
}).writes({
  opcode: 47,
  stepsMax: listStepsMax,
  keys: oneKey,
  keepsUsage: () => true,
  apply(state, operation) {
    const found = findGrant(state, operation);
    if ("type" in found) return found;
    const [{ counters, holds }, { counter, credit, listed, receipt }] = [state, found];
    const revocation = operation.isChargeback ? "chargedBack" : "revoked";
    const isNew = revocations.indexOf(revocation) > revocations.indexOf((listed ?? receipt)?.revocation ?? "none");
    const [own, mark] = [receipt?.mark ?? null, counter < 0 ? null : counters.heldMark(counter)];
    if (listed === undefined && (own === null || mark === null || !samePosition(own, mark))) {
      if (receipt === undefined && state.context.isExhausted("idempotencyKeys")) return failure("OVERLOADED");
      const { user = ownerPrefix(operation.user), untilMs = receiptEndMs(state.logTimeMs, Infinity) } = receipt ?? {};
      if (isNew) holds.putReceipt(found.receiptName, { ...(receipt ?? emptyReceipt), revocation }, user, untilMs);
      // The grant has not come yet, or has gone with its counter.
      const amount = receipt?.amount ?? 0;
      return revokedOutcome(isNew, credit.value, { ...emptyReceipt, amount, expired: amount, left: 0 });
    }
    const finished = {
      id: operation.id,
      left: 0,
      startsAtMs: 0,
      expiresAtMs: receipt?.untilMs ?? 0,
      closedAt: 0,
      ahead: 0,
    };
    const before = listed ?? { ...(receipt as NonNullable<typeof receipt>), ...finished };
    if (!isNew) return revokedOutcome(false, credit.value, before);
    const grants = listed === undefined ? [...credit.grants, before] : credit.grants;
    const take = operation.isChargeback ? chargedBack : revoked;
    const after = take(state, counter, { value: credit.value, grants }, before);
    if (after === undefined) return failure("OVERFLOW");
    counters.grants.put(counter, after, state.lsn, state.index);
    counters.setVersion(counter, state.lsn, state.index);
    return revokedOutcome(true, after.value, after.grants.find(({ id }) => id === before.id) as Grant);
  },
});

/** Closes the grant. It keeps what the open holds would have taken of it. */
function revoked({ counters, logTimeMs }: State, counter: number, { value, grants }: Credit, own: Grant): Credit {
  const flagged = { ...own, revocation: "revoked" } as const;
  const closedAt = counters.grants.nextClosedAt(counter, grants, logTimeMs);
  const ahead = sumLeft(grants.slice(0, grants.indexOf(own)), isSpendable);
  const closed = isClosed(own)
    ? flagged
    : { ...(isWaiting(own) ? cutTo(flagged, 0) : flagged), startsAtMs: 0, closedAt, ahead };
  const all = inOrder(grants.map((each) => (each === own ? closed : each)));
  return counters.grants.closeUntil(counter, { value, grants: all }, 0);
}

/**
 * Takes the whole grant, except for what it has lost already. What open holds book later comes from other credit, so it is
 * charged too. Returns undefined if the value would not fit into 64 bits.
 */
function chargedBack({ counters }: State, counter: number, { value, grants }: Credit, own: Grant): Credit | undefined {
  const spent = spentOf(own);
  const next = BigInt(value) - BigInt(spent) - BigInt(isWaiting(own) ? 0 : own.left);
  if (next < (counters.room(counter, minimumEnd) ?? int64Min)) return undefined;
  const closed = { ...cutTo({ ...own, revocation: "chargedBack" }, 0), startsAtMs: 0 };
  const all = grants.map((each) => (each === own ? closed : each));
  return { value: int64Saturate(next), grants: takeFrom(all, spent, isSpendable) };
}

function revokedOutcome(isNew: boolean, value: Int64, totals: GrantTotals & Pick<Grant, "left">): OutcomeValue {
  const { amount, left, expired, revocation } = totals;
  const spent = spentOf(totals);
  const charged = revocation === "chargedBack" ? spent : 0;
  const fields = { isNew: Number(isNew), value, amount, revoked: totals.revoked, held: left, spent, expired, charged };
  return array(resultItems("revoke", fields).map(integer));
}

export const grantKinds = [grant, revoke];
