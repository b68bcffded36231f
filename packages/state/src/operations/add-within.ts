/**
 * INCREX (Redis 8.8): array [new value, applied increment] | error. If the result is outside the given range or 64
 * bits, the outcome is [current, 0] and nothing changes; with SATURATE, the value moves to the end of the range.
 * Leaving the counter's own bounds is an error.
 */
import { codec, type Int64, int64FromBigInt, int64Max, int64Min } from "@quipu/core";
import { changeExpiry, refusalOfExpiry, resolveExpiry } from "../access/apply-expiry.ts";
import { decimalOf, failureOf, spendOnDecimals, stay, type Step, storedForm, takeStep } from "../access/steps.ts";
import { bytesOrNull, type ExpiryChange, expiryCodec, int64OrNull, keyFields } from "../common/codec-fields.ts";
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
import type { KeyName } from "../common/keys.ts";
import { array, bytes, failure, integer, isZero, zero } from "../common/outcomes.ts";
import type { State } from "../tables/state.ts";
import { oneKey, type WriteKind } from "./kind.ts";

interface ByInteger {
  readonly type: "integer";
  readonly delta: Int64;
  readonly lower: Int64 | null;
  readonly upper: Int64 | null;
}

interface ByDecimal {
  readonly type: "decimal";
  readonly increment: Uint8Array;
  readonly lower: Uint8Array | null;
  readonly upper: Uint8Array | null;
}

export interface AddWithin extends KeyName {
  readonly type: "addWithin";
  readonly by: ByInteger | ByDecimal;
  readonly saturate: boolean;
  readonly expiry: ExpiryChange;
  /** ENX: sets the expiry only if the key has none. */
  readonly expiryOnlyIfNone: boolean;
}

const byCodec = codec.union<AddWithin["by"]>("type", {
  integer: [0, { delta: codec.int64, lower: int64OrNull, upper: int64OrNull }],
  decimal: [1, { increment: codec.bytes, lower: bytesOrNull, upper: bytesOrNull }],
});

export const addWithin: WriteKind<AddWithin> = {
  opcode: 17,
  level: 1,
  mode: "write",
  stepsMax: 4 * decimalStepsMax,
  keys: oneKey,
  growsOnly: ({ expiry }) => expiry.type === "keep",
  encoding: { ...keyFields, by: byCodec, saturate: codec.flag, expiry: expiryCodec, expiryOnlyIfNone: codec.flag },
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
  // [value, 0]: out of range. Adding 0 gives the same outcome, but may have changed the expiry.
  isRefusal: ({ by, saturate }, outcome) =>
    by.type === "integer" && by.delta !== 0 && !saturate && outcome.type === "array" && isZero(outcome.items[1]),
};

function integerStep(current: Int64 | Uint8Array, by: ByInteger, saturate: boolean): Step {
  if (typeof current === "object") return stay(failure("NOT_AN_INTEGER"));
  const lower = by.lower === null ? int64Min : BigInt(by.lower);
  const upper = by.upper === null ? int64Max : BigInt(by.upper);
  if (lower > upper) return stay(failure("INVALID_ARGUMENT"));
  let target = BigInt(current) + BigInt(by.delta);
  if (target < lower || target > upper) {
    if (!saturate) return stay(array([integer(current), zero]));
    target = target < lower ? lower : upper;
  }
  const next = int64FromBigInt(target) as Int64; // It is between lower and upper, which fit.
  const applied = int64FromBigInt(target - BigInt(current));
  if (applied === undefined) return stay(failure("OVERFLOW"));
  return { next, outcome: array([integer(next), integer(applied)]) };
}

function decimalStep(state: State, current: Int64 | Uint8Array, by: ByDecimal, saturate: boolean): Step {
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
    if (!saturate) return stay(array([bytes(formatDecimal(before)), bytes(formatDecimal(zeroDecimal))]));
    target = roundDecimal((below ? lower : upper) as Decimal);
  }
  const applied = subtractDecimals(target, before);
  if (applied === "NOT_FINITE") return stay(failure(applied));
  const text = formatDecimal(target);
  return { next: storedForm(text), outcome: array([bytes(text), bytes(formatDecimal(applied))]) };
}
