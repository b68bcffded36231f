/** One step of INCREX and INCRBYFLOAT: the next value, and the outcome. */
import { type Int64, int64Parse } from "@quipu/core";
import { version2Level } from "@quipu/tables/common/feature-level";
import type { KeyName } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue, type Unmet } from "@quipu/tables/common/outcome";
import type { State } from "@quipu/tables/state";
import { type Decimal, type DecimalFailure, parseDecimal, stepsOfDecimal, stepsOfDigits } from "../common/decimal.ts";
import { refusalOfWrite } from "./bounds.ts";
import { firstValueOf } from "./first-value.ts";
import { refusalOfValue } from "./hold-refusal.ts";
import { ensureCounter } from "./windows.ts";

/** The next value and the outcome of a step. `next` is undefined if the value does not change. */
export interface Step {
  readonly next: Int64 | Uint8Array | undefined;
  readonly outcome: OutcomeValue | Unmet;
}

export const stay = (outcome: Step["outcome"]): Step => ({ next: undefined, outcome });

/**
 * Applies a step to the current value, or to the first value of a missing key, if bounds and limits allow it. `afterwards` runs
 * after the write; `objection` returns an error if `afterwards` is not possible for an existing key.
 */
export function takeStep(
  state: State,
  { database, key }: KeyName,
  stepFrom: (current: Int64 | Uint8Array) => Step,
  afterwards: (id: number) => void = () => {},
  objection: (id: number) => OutcomeValue | undefined = () => undefined,
): Step["outcome"] {
  const { counters } = state;
  const tooLarge = state.refusalOfLength(key);
  if (tooLarge !== null) return failure(tooLarge);
  const found = counters.find(database, key);
  const first = found < 0 ? firstValueOf(state, { database, key }) : 0;
  const step = stepFrom(found < 0 ? first : counters.value(found));
  if (step.next === undefined) return step.outcome;
  if (first > 0 && typeof step.next !== "object" && step.next < first) return failure("ONLY_UP");
  const refusal = refusalOfWrite(state, { database, key }, found, step.next);
  if (refusal !== null) return refusalOfValue(state, { database, key }, step.next, refusal);
  const objected = found < 0 ? undefined : objection(found);
  if (objected !== undefined) return objected;
  const id = found >= 0 ? found : ensureCounter(state, database, key);
  counters.write(id, step.next, state.lsn, state.index);
  afterwards(id);
  return step.outcome;
}

/**
 * Returns the failure among parsed decimals, or null. As in Redis, NOT_A_FLOAT takes precedence over NOT_FINITE,
 * whatever their order.
 */
export function failureOf(parsed: readonly (Decimal | DecimalFailure | null)[]): DecimalFailure | null {
  if (parsed.includes("NOT_A_FLOAT")) return "NOT_A_FLOAT";
  return parsed.includes("NOT_FINITE") ? "NOT_FINITE" : null;
}

/** Charges the steps for reading these values as decimals. Call it before they are parsed. Throws OutOfSteps. */
export function spendOnDecimals({ budget }: State, ...values: readonly (Int64 | Uint8Array | null)[]): void {
  for (const value of values) {
    if (typeof value !== "object" || value === null) continue;
    // Charge for the length first. Otherwise thousands of commands with no steps left would each still search a long
    // text for its exponent.
    const least = stepsOfDigits(value, value.length);
    budget.spend(least);
    budget.spend(stepsOfDecimal(value) - least);
  }
}

/**
 * Charges for work that grows with what other customers have. It takes at most an eighth of a request's steps, so they
 * cannot make a command fail, and a request can repeat it only a few times. Throws OutOfSteps.
 */
export function spendOnOthers({ budget, featureLevel }: State, steps: number): void {
  budget.spend(featureLevel < version2Level ? steps : Math.min(steps, budget.stepsMax >> 3));
}

/** Converts an integer or a string value to a decimal. */
export function decimalOf(value: Int64 | Uint8Array): Decimal | DecimalFailure {
  return typeof value === "object" ? parseDecimal(value) : { digits: BigInt(value), scale: 0 };
}

/** Text that is the decimal form of an int64 is stored as an integer; other text as a copy of its bytes. */
export function storedForm(value: Uint8Array): Int64 | Uint8Array {
  return int64Parse(value) ?? value.slice();
}
