/** The result of a run of equal additions, from which the reply to each folded addition is computed. */
import { type Int64, int64FromBigInt, invariant } from "@quipu/core";
import type { OutcomeValue, RunOutcome } from "@quipu/state";

export interface RunResult {
  readonly first: Int64;
  readonly delta: Int64;
  readonly admitted: number;
  /** The ordinal of the next caller to be answered. */
  next: number;
  /** The outcome for the callers from ordinal `admitted` on. */
  readonly rejection: OutcomeValue;
}

export function runResult(run: RunOutcome, next: number): RunResult {
  const { first, delta, admitted } = run;
  return { first, delta, admitted, next, rejection: refusal(run) };
}

/** Returns `first + ordinal * delta`, exactly. It fits in 64 bits, because the machine has admitted it. */
export function valueAt(first: Int64, delta: Int64, ordinal: number): Int64 {
  if (typeof first === "number" && typeof delta === "number") {
    const value = first + delta * ordinal;
    if (Number.isSafeInteger(value)) return value === 0 ? 0 : value;
  }
  const exact = int64FromBigInt(BigInt(first) + BigInt(delta) * BigInt(ordinal));
  invariant(exact !== undefined, `the run left int64: ${first} + ${ordinal} * ${delta}`);
  return exact;
}

export function refusal({ rejection: code, detail }: Pick<RunOutcome, "rejection" | "detail">): OutcomeValue {
  return detail === undefined ? { type: "error", code } : { type: "error", code, detail };
}
