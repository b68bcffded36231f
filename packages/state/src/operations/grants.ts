/** The operation that adds credit with an end. `tables/counters/grants.ts` spends and ends it. */
import { codec, type Int64, resultItems } from "@quipu/core";
import { keyFields, systemDatabase, userBeforeFlag } from "@quipu/tables/common/codec-fields";
import { minimumEnd, type StoredGrants } from "@quipu/tables/common/counter-entry";
import type { KeyName } from "@quipu/tables/common/keys";
import { grantLimits } from "@quipu/tables/common/limits";
import { array, failure, type GrantProblem, integer, one, type OutcomeValue, zero } from "@quipu/tables/common/outcome";
import { ownerPrefix } from "@quipu/tables/common/owners";
import { type Grant, listGrants, listStepsMax, storeGrants, sumLeft } from "@quipu/tables/counters/grants";
import { receiptEndMs, receiptName } from "@quipu/tables/holds/receipt";
import type { State } from "@quipu/tables/state";
import { refusalOfAdd } from "../access/apply-run.ts";
import { refusalOfAmount } from "../access/hold-refusal.ts";
import { isEndInDoubt } from "../access/time-in-doubt.ts";
import { ensureCounter } from "../access/windows.ts";
import { afterSteps } from "../common/fold.ts";
import { type Kinds, oneKey, type WriteKind } from "./kind.ts";

export interface AddGrant extends KeyName {
  readonly type: "grant";
  readonly id: Uint8Array;
  readonly amount: number;
  /** Unix time in ms, or null for credit that never ends. */
  readonly endsAtMs: number | null;
  /** The user toward whose limit of idempotency keys the id counts. */
  readonly user?: string | undefined;
}

/**
 * Q.GRANT: adds to a counter, once for each id. The result `grant` of `resultFields` | error. A repetition may have
 * another end, because clients compute it from the present time; the first one stays.
 */
export const grant: WriteKind<AddGrant> = {
  opcode: 46,
  level: 1,
  mode: "write",
  stepsMax: listStepsMax,
  dependsOnTime: (state, { endsAtMs }) => isEndInDoubt(state, endsAtMs ?? 0),
  keys: oneKey,
  growsOnly: () => true,
  encoding: {
    ...keyFields,
    id: codec.bytes,
    amount: codec.varint,
    user: userBeforeFlag,
    endsAtMs: codec.nullable(codec.varint),
  },
  apply(state, operation) {
    const { database, key, id, amount } = operation;
    const { counters, holds, failpoint } = state;
    const isValid = database < systemDatabase && amount > 0 && id.length > 0 && id.length <= grantLimits.idBytesMax;
    if (!isValid) return failure("INVALID_ARGUMENT");
    if (key.length > grantLimits.keyBytesMax) return failure("KEY_TOO_LARGE");
    const name = receiptName(key, id);
    const granted = holds.lookUp(database, name)?.granted;
    const counter = counters.find(database, key);
    const value = counter < 0 ? 0 : counters.value(counter);
    if (typeof value === "object") return failure("NOT_AN_INTEGER");
    if (granted === amount) return outcomeOf(zero, value);
    if (granted !== undefined) return failure("IDEMPOTENCY_MISMATCH", { type: "usedGrant", id: id.slice(), granted });
    const outcome = addGrant(state, operation, counter, value);
    if (outcome.type === "error" || failpoint === "grant-id-forgotten") return outcome;
    const untilMs = receiptEndMs(state.clockMs, operation.endsAtMs);
    holds.addReceipt({ database, key: name }, amount, ownerPrefix(operation.user), untilMs);
    return outcome;
  },
};

function outcomeOf(isNew: OutcomeValue, value: Int64): OutcomeValue {
  return array(resultItems("grant", { isNew, value: integer(value) }));
}

/** Adds a new grant to the counter, which is -1 if it does not exist. */
function addGrant(state: State, operation: AddGrant, counter: number, value: Int64): OutcomeValue {
  const { database, key, amount: delta } = operation;
  const { counters } = state;
  if (counter >= 0) state.budget.spend(counters.grants.stepsOf(counter));
  const present = counter < 0 ? [] : listGrants(counters.grants.get(counter));
  const problem = problemOf(state, operation, counter, present);
  if (problem !== undefined) return failure("INVALID_ARGUMENT", { type: "grant", key: key.slice(), problem });
  const entry = counters.lookup(database, key, 0, key.length);
  const refusal = refusalOfAdd(state, entry, { database, key, delta });
  if (refusal !== null) return refusalOfAmount(state, entry, { database, key, delta }, refusal);
  const grants = withGrant(present, operation, value);
  const newBytes = (grants?.list.length ?? 0) + (counter < 0 ? key.length : -counters.grants.bytesOf(counter));
  if (state.context.isExhausted("idempotencyKeys") || !state.hasRoomFor(newBytes)) return failure("OVERLOADED");
  const id = ensureCounter(state, database, key);
  const next = afterSteps(value, delta, 1);
  counters.write(id, next, state.lsn, state.index);
  counters.setGrants(id, grants);
  return outcomeOf(one, next);
}

function problemOf(
  { counters, logTimeMs, clockMs }: State,
  { database, key, amount, endsAtMs }: AddGrant,
  counter: number,
  present: readonly Grant[],
): GrantProblem | undefined {
  if (endsAtMs !== null && endsAtMs <= logTimeMs) return "ended";
  if (endsAtMs !== null && endsAtMs > clockMs + grantLimits.lifetimeMaxMs) return "tooLong";
  const rule = counters.rules.find(database, key);
  const minimum = counter < 0 ? rule.minimum : counters.bound(counter, minimumEnd);
  if (rule.times !== null || rule.onlyUp || (minimum ?? 0) > 0) return "rule";
  if (counter >= 0 && counters.expiresAt(counter) >= 0) return "expires";
  if (endsAtMs === null) return undefined;
  if (present.length >= grantLimits.perCounterMax) return "tooMany";
  return Number.isSafeInteger(sumLeft(present) + amount) ? undefined : "tooMuch";
}

function withGrant(present: readonly Grant[], { id, amount, endsAtMs }: AddGrant, value: Int64): StoredGrants | null {
  if (endsAtMs === null) return storeGrants(present);
  // The grant first pays what was spent beyond all credit.
  const debt = Math.max(0, sumLeft(present) - Number(value));
  const grants = [...present, { id, amount, left: amount - debt, endsAtMs, hasEnded: false }];
  return storeGrants(grants.sort((left, right) => left.endsAtMs - right.endsAtMs));
}

export type GrantKind = typeof grant;

export const grantKinds: Kinds<GrantKind> = { grant };
