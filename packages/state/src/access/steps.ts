/** One step of INCREX and INCRBYFLOAT: the next value, and the outcome. */
import { type Int64, int64Parse } from "@quipu/core";
import { type Decimal, type DecimalFailure, parseDecimal, stepsOfDecimal, stepsOfDigits } from "../common/decimal.ts";
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { failure } from "../common/outcomes.ts";
import type { State } from "../tables/state.ts";
import { refusalOfWrite } from "./bounds.ts";
import { refusalOfValue } from "./hold-refusal.ts";
import { ensureCounter } from "./windows.ts";

/** `next` undefined: the value does not change. */
export interface Step {
  readonly next: Int64 | Uint8Array | undefined;
  readonly outcome: OutcomeValue;
}

export const stay = (outcome: OutcomeValue): Step => ({ next: undefined, outcome });

/**
 * Applies a step to the present value, or to 0, if bounds and limits allow it. `objection`: why `afterwards` is not
 * possible for a present key.
 */
export function takeStep(
  state: State,
  { database, key }: KeyName,
  stepFrom: (current: Int64 | Uint8Array) => Step,
  afterwards: (id: number) => void = () => {},
  objection: (id: number) => OutcomeValue | undefined = () => undefined,
): OutcomeValue {
  const { counters } = state;
  const tooLarge = state.refusalOfLength(key);
  if (tooLarge !== null) return failure(tooLarge);
  const found = counters.find(database, key);
  const step = stepFrom(found < 0 ? 0 : counters.value(found));
  if (step.next === undefined) return step.outcome;
  const refusal = refusalOfWrite(state, { database, key }, found, step.next);
  if (refusal !== null) return refusalOfValue(counters, { database, key }, step.next, refusal);
  const objected = found < 0 ? undefined : objection(found);
  if (objected !== undefined) return objected;
  const id = found >= 0 ? found : ensureCounter(state, database, key);
  counters.write(id, step.next, state.lsn, state.index);
  afterwards(id);
  return step.outcome;
}

/**
 * The error, if there is one. As in Redis, a text that is not a number comes before an infinite number, whatever their
 * order.
 */
export function failureOf(parsed: readonly (Decimal | DecimalFailure | null)[]): DecimalFailure | null {
  if (parsed.includes("NOT_A_FLOAT")) return "NOT_A_FLOAT";
  return parsed.includes("NOT_FINITE") ? "NOT_FINITE" : null;
}

/** Call this before these values are read as decimals. Throws OutOfSteps. */
export function spendOnDecimals({ budget }: State, ...values: readonly (Int64 | Uint8Array | null)[]): void {
  for (const value of values) {
    if (typeof value !== "object" || value === null) continue;
    // The steps for the length first: without steps, thousands of commands would still search a long text for its exponent.
    const least = stepsOfDigits(value, value.length);
    budget.spend(least);
    budget.spend(stepsOfDecimal(value) - least);
  }
}

/** Any value as a decimal. */
export function decimalOf(value: Int64 | Uint8Array): Decimal | DecimalFailure {
  return typeof value === "object" ? parseDecimal(value) : { digits: BigInt(value), scale: 0 };
}

/** Text that is the decimal form of an int64 is stored as an integer; other text as a copy of its bytes. */
export function storedForm(value: Uint8Array): Int64 | Uint8Array {
  return int64Parse(value) ?? value.slice();
}
