/** INCRBYFLOAT: exact decimal addition, 17 digits after the point kept. bytes | error. Keeps the expiry. */
import { codec, type Int64 } from "@quipu/core";
import { decimalOf, failureOf, spendOnDecimals, stay, type Step, storedForm, takeStep } from "../access/steps.ts";
import { keyFields } from "../common/codec-fields.ts";
import { addDecimals, type Decimal, decimalStepsMax, formatDecimal, parseDecimal } from "../common/decimal.ts";
import type { KeyName } from "../common/keys.ts";
import { bytes, failure } from "../common/outcomes.ts";
import type { State } from "../tables/state.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface AddDecimal extends KeyName {
  readonly type: "addDecimal";
  readonly increment: Uint8Array;
}

export const addDecimal: WriteKind<AddDecimal> = {
  opcode: 16,
  level: 1,
  mode: "write",
  stepsMax: 2 * decimalStepsMax,
  keys: oneKey,
  growsOnly: () => true,
  encoding: { ...keyFields, increment: codec.bytes },
  apply: (state, operation) => takeStep(state, operation, (current) => sum(state, current, operation.increment)),
};

function sum(state: State, current: Int64 | Uint8Array, increment: Uint8Array): Step {
  spendOnDecimals(state, current, increment);
  const before = decimalOf(current);
  const by = parseDecimal(increment);
  const refusal = failureOf([before, by]);
  if (refusal !== null) return stay(failure(refusal));
  const target = addDecimals(before as Decimal, by as Decimal);
  if (target === "NOT_FINITE") return stay(failure(target));
  const text = formatDecimal(target);
  return { next: storedForm(text), outcome: bytes(text) };
}
