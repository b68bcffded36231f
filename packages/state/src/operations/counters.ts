/** The operations on counters: additions, and what a counter has available. */
import { isFieldDatabase } from "@quipu/tables/common/field-name";
import {
  codec,
  type Codec,
  DecodeError,
  type Int64,
  int64FromBigInt,
  int64Max,
  int64Min,
  type ResultFields,
  resultItems,
  unreachable,
} from "@quipu/core";
import { bytesOrNull, expiryCodec, int64OrNull, keyFields, positionCodec } from "@quipu/tables/common/codec-fields";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { type KeyName, positionText, samePosition } from "@quipu/tables/common/keys";
import {
  array,
  bytes,
  failure,
  integer,
  itemBytes,
  nil,
  one,
  type OutcomeValue,
  RunOutcome,
  textOutcome,
  unmet,
  valueOutcome,
  zero,
} from "@quipu/tables/common/outcome";
import { opcodeRun, readRun, writeRun } from "@quipu/tables/common/run-layout";
import { expiresAt } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import {
  amountAvailable,
  amountLeft,
  amountReserved,
  balanceOf,
  balanceOfMissing,
  usedEnd,
} from "../access/amount-left.ts";
import { changeExpiry, refusalOfExpiry, resolveExpiry } from "../access/apply-expiry.ts";
import { applyRun } from "../access/apply-run.ts";
import { refusalOfWrite } from "../access/bounds.ts";
import { describeGrants, valueForRead } from "../access/grant-ends.ts";
import { refusalOfValue } from "../access/hold-refusal.ts";
import { findForRead } from "../access/overdue.ts";
import { decimalOf, failureOf, spendOnDecimals, stay, type Step, storedForm, takeStep } from "../access/steps.ts";
import { isExpiryInDoubt } from "../access/time-in-doubt.ts";
import { versionAt } from "../access/version.ts";
import { ensureCounter } from "../access/windows.ts";
import {
  addDecimals,
  compareDecimals,
  type Decimal,
  decimalStepsMax,
  formatDecimal,
  parseDecimal,
  roundDecimal,
  subtractDecimals,
  zeroDecimal,
} from "../common/decimal.ts";
import { allKeys, define, keysFields, oneKey, type OperationOf } from "./kind.ts";

export interface Add extends KeyName {
  readonly type: "add";
  readonly delta: Int64;
}

const outcome = new RunOutcome();

/** Written by hand, because the SDK's batches have thousands of additions. */
const addCodec: Codec<Add> = {
  bytesMin: 8,
  write: (writer, { database, key, delta }) => writeRun(writer, database, 1, delta, key, 0, key.length),
  read(reader) {
    const { database, count, delta, start, end } = readRun(reader);
    if (count !== 1) throw new DecodeError(`a run of ${count} where one operation belongs`);
    return { type: "add", database, key: reader.source.subarray(start, end), delta };
  },
};

/**
 * INCR, DECR, INCRBY, DECRBY: exact, within bounds. integer | error.
 *
 * A single addition in a record is a run, which apply-run.ts applies directly from the record's bytes, without this
 * object.
 */
const add = define("add", addCodec).writes({
  opcode: opcodeRun,
  mode: "add",
  keys: oneKey,
  growsOnly: () => true,
  apply(state, { database, key, delta }) {
    state.index--; // A run counts its own index.
    applyRun(state, database, key, 0, key.length, delta, 1, outcome);
    return outcome.admitted === 1 ? integer(outcome.first) : failure(outcome.rejection, outcome.detail);
  },
});

/** INCRBYFLOAT: exact decimal addition, 17 digits after the point kept. bytes | error. Keeps the expiry. */
const addDecimal = define("addDecimal", { ...keyFields, increment: codec.bytes }).writes({
  opcode: 16,
  stepsMax: 2 * decimalStepsMax,
  keys: oneKey,
  growsOnly: () => true,
  keepsUsage: () => false,
  apply: (state, operation) => takeStep(state, operation, (current) => sum(state, current, operation)),
});

type AddDecimal = OperationOf<typeof addDecimal>;

function sum(state: State, current: Int64 | Uint8Array, { database, increment }: AddDecimal): Step {
  spendOnDecimals(state, current, increment);
  const before = decimalOf(current);
  const by = parseDecimal(increment);
  if (before === "NOT_A_FLOAT" && by !== "NOT_A_FLOAT" && isFieldDatabase(database))
    return stay(failure(before, { type: "collection", problem: "float" }));
  const refusal = failureOf([before, by]);
  if (refusal !== null) return stay(failure(refusal));
  const target = addDecimals(before as Decimal, by as Decimal);
  if (target === "NOT_FINITE") return stay(failure(target));
  const text = formatDecimal(target);
  return { next: storedForm(text), outcome: bytes(text) };
}

const byCodec = codec.union("type", {
  integer: [0, { delta: codec.int64, lower: int64OrNull, upper: int64OrNull }],
  decimal: [1, { increment: codec.bytes, lower: bytesOrNull, upper: bytesOrNull }],
});

/**
 * INCREX (Redis 8.8): array [new value, applied increment] | error. If the result is outside the given range or 64
 * bits, the outcome is [current, 0] and nothing changes; with SATURATE, the value moves to the end of the range.
 * Leaving the counter's bounds is an error.
 */
const addWithin = define("addWithin", {
  ...keyFields,
  by: byCodec,
  saturate: codec.flag,
  expiry: expiryCodec,
  /** ENX: sets the expiry only if the key has none. */
  expiryOnlyIfNone: codec.flag,
}).writes({
  opcode: 17,
  stepsMax: 4 * decimalStepsMax,
  dependsOnTime: isExpiryInDoubt,
  keys: oneKey,
  growsOnly: ({ expiry }) => expiry.type === "keep",
  keepsUsage: ({ by }) => by.type === "integer",
  apply(state, operation) {
    const { by, saturate } = operation;
    const resolved = resolveExpiry(state, operation.expiry);
    if (resolved === undefined) return failure("INVALID_ARGUMENT");
    const setsExpiry = (id: number): boolean => !operation.expiryOnlyIfNone || state.counters.expiresAt(id) < 0;
    return takeStep(
      state,
      operation,
      (current) =>
        by.type === "integer" ? integerStep(current, by, saturate) : decimalStep(state, current, by, saturate),
      (id) => {
        if (setsExpiry(id)) changeExpiry(state, id, resolved);
      },
      (id) => (setsExpiry(id) ? refusalOfExpiry(state, id, resolved) : undefined),
    );
  },
});

export type AddWithin = OperationOf<typeof addWithin>;

type By<Type> = Extract<AddWithin["by"], { readonly type: Type }>;

function integerStep(current: Int64 | Uint8Array, by: By<"integer">, saturate: boolean): Step {
  if (typeof current === "object") return stay(failure("NOT_AN_INTEGER"));
  const lower = by.lower === null ? int64Min : BigInt(by.lower);
  const upper = by.upper === null ? int64Max : BigInt(by.upper);
  if (lower > upper) return stay(failure("INVALID_ARGUMENT"));
  let target = BigInt(current) + BigInt(by.delta);
  if (target < lower || target > upper) {
    if (!saturate) return stay(unmet(array([integer(current), zero])));
    target = target < lower ? lower : upper;
  }
  const next = int64FromBigInt(target) as Int64; // It is between lower and upper, which fit.
  const applied = int64FromBigInt(target - BigInt(current));
  if (applied === undefined) return stay(failure("OVERFLOW"));
  return { next, outcome: array([integer(next), integer(applied)]) };
}

function decimalStep(state: State, current: Int64 | Uint8Array, by: By<"decimal">, saturate: boolean): Step {
  spendOnDecimals(state, current, by.increment, by.lower, by.upper);
  const parsed = [
    decimalOf(current),
    parseDecimal(by.increment),
    by.lower === null ? null : parseDecimal(by.lower),
    by.upper === null ? null : parseDecimal(by.upper),
  ];
  const refusal = failureOf(parsed);
  if (refusal !== null) return stay(failure(refusal));
  const [before, increment, lower, upper] = parsed as [Decimal, Decimal, Decimal | null, Decimal | null];
  if (lower !== null && upper !== null && compareDecimals(lower, upper) > 0) return stay(failure("INVALID_ARGUMENT"));
  let target = addDecimals(before, increment);
  if (target === "NOT_FINITE") return stay(failure(target));
  const below = lower !== null && compareDecimals(target, lower) < 0;
  const above = upper !== null && compareDecimals(target, upper) > 0;
  if (below || above) {
    if (!saturate) return stay(unmet(array([bytes(formatDecimal(before)), bytes(formatDecimal(zeroDecimal))])));
    target = roundDecimal((below ? lower : upper) as Decimal);
  }
  const applied = subtractDecimals(target, before);
  if (applied === "NOT_FINITE") return stay(failure(applied));
  const text = formatDecimal(target);
  return { next: storedForm(text), outcome: array([bytes(text), bytes(formatDecimal(applied))]) };
}

const expectationCodec = codec.union("type", {
  absent: [0, {}],
  value: [1, { value: codec.int64 }],
  version: [2, { version: positionCodec }],
});

/**
 * Q.CAS, the SDK's compareAndSet, and HTTP's If-Match: array [1, new value] or [0, present value | nil] | error
 * (bounds). Keeps the expiry.
 */
const compareAndSet = define("compareAndSet", { ...keyFields, expected: expectationCodec, value: codec.int64 }).writes({
  opcode: 26,
  returnsValues: () => true,
  keys: oneKey,
  apply(state, operation) {
    const { counters } = state;
    const { database, key, value } = operation;
    const tooLarge = state.refusalOfLength(key);
    if (tooLarge !== null) return failure(tooLarge);
    const found = counters.find(database, key);
    if (!isExpected(state, operation, found)) {
      return unmet(array([zero, found < 0 ? nil : valueOutcome(counters.value(found))]));
    }
    const refusal = refusalOfWrite(state, operation, found, value);
    if (refusal !== null) return refusalOfValue(state, operation, value, refusal);
    counters.write(found >= 0 ? found : ensureCounter(state, database, key), value, state.lsn, state.index);
    return array([one, integer(value)]);
  },
});

export type CompareAndSet = OperationOf<typeof compareAndSet>;

function isExpected(state: State, { expected, ...name }: CompareAndSet, id: number): boolean {
  switch (expected.type) {
    case "absent":
      return id < 0;
    case "value":
      return id >= 0 && state.counters.value(id) === expected.value;
    case "version":
      return samePosition(versionAt(state, name), expected.version);
    default:
      return unreachable(expected);
  }
}

/**
 * Reads value, version, bounds and expiry at once: nil, or the result `describe` of `resultFields`.
 */
const describe = define("describe", keyFields).reads({
  opcode: 73,
  returnsValues: () => true,
  keys: oneKey,
  evaluate(state, { database, key }) {
    const id = findForRead(state, database, key);
    return id < 0 ? nil : array(resultItems("describe", descriptionOf(state, id)));
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
});

function descriptionOf(state: State, id: number): ResultFields<"describe", OutcomeValue> {
  const { counters } = state;
  return {
    value: valueOutcome(valueForRead(state, id)),
    version: textOutcome(positionText(counters.versionLsn(id), counters.versionIndex(id))),
    min: integerOrNil(counters.bound(id, minimumEnd)),
    max: integerOrNil(counters.bound(id, maximumEnd)),
    expiresAtMs: integer(expiresAt(state, id)),
  };
}

function integerOrNil(value: Int64 | null): OutcomeValue {
  return value === null ? nil : integer(value);
}

/** Q.AVAILABLE: what is left of each counter (amount-left.ts). array, with nil for no limit | error. */
const available = define("available", keysFields).reads({
  opcode: 90,
  keys: allKeys,
  evaluate(state, { database, keys }, bytesMax) {
    if (keys.length * itemBytes > bytesMax) return failure("VALUE_TOO_LARGE");
    const amounts: OutcomeValue[] = [];
    for (const key of keys) {
      const id = findForRead(state, database, key);
      // The same error as for a hash, so that it does not matter which shard answers first.
      if (id >= 0 && !state.counters.isInteger(id)) return failure("WRONG_TYPE");
      const balance = id < 0 ? balanceOfMissing(state, { database, key }) : balanceOf(state, id);
      amounts.push(integerOrNil(amountAvailable(balance)));
    }
    return array(amounts);
  },
});

/**
 * Q.INFO: the result `info` of `resultFields`. The amounts are nil for a byte string. A quota that does not exist has the
 * value 0, or its floor, and no version; any other missing key is nil.
 */
export const info = define("info", keyFields).reads({
  opcode: 91,
  keys: oneKey,
  evaluate(state, { database, key }, _, nowMs) {
    const { counters } = state;
    const id = findForRead(state, database, key);
    const balance = id < 0 ? balanceOfMissing(state, { database, key }, nowMs()) : balanceOf(state, id);
    if (id < 0 && usedEnd(balance) === minimumEnd) return nil;
    const isInteger = id < 0 || counters.isInteger(id);
    if (id >= 0) state.budget.spend(state.counters.grants.stepsOf(id));
    const amounts = {
      held: isInteger ? integer(amountReserved(balance, minimumEnd)) : nil,
      available: isInteger ? integerOrNil(amountAvailable(balance)) : nil,
      adding: isInteger ? integer(amountReserved(balance, maximumEnd)) : nil,
      room: isInteger && balance.maximum !== null ? integer(amountLeft(balance, maximumEnd)) : nil,
      holds: integer(balance.holds),
      grants: array(id < 0 ? [] : describeGrants(state, id)),
    };
    if (id >= 0) return array(resultItems("info", { ...descriptionOf(state, id), ...amounts }));
    const bounds = { min: integerOrNil(balance.minimum), max: integerOrNil(balance.maximum) };
    const expiresAtMs = integer(balance.windowEndMs > 0 ? balance.windowEndMs : -1);
    return array(
      resultItems("info", { value: integer(balance.value), version: nil, expiresAtMs, ...bounds, ...amounts }),
    );
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
});

export const counterKinds = [add, addDecimal, addWithin, compareAndSet, describe, available, info];
