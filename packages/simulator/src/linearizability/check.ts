/** Checks any history. Uses the fastest checker that can decide each key, and the search for the rest. */
import { checkAddAndGet } from "./add-and-get.ts";
import { checkBlindAdds } from "./blind-adds.ts";
import { type HistoryOperation, partitionByKey } from "./history.ts";
import { keyModel, type ModelOptions } from "./models.ts";
import { searchLinearization } from "./search.ts";
import type { Verdict } from "./verdict.ts";
import { checkWitness } from "./witness.ts";

export interface CheckOptions extends ModelOptions {
  /** Limit for the search, over all keys that it checks. */
  readonly stepsMax?: number;
}

/** Checks that a history is linearizable. The verdict is "gave-up" if the search reaches `stepsMax`. */
export function checkHistory(history: readonly HistoryOperation[], options: CheckOptions): Verdict {
  const undecided: HistoryOperation[] = [];
  for (const { operations } of partitionByKey(history)) {
    const verdict = checkFast(operations, options);
    if (verdict?.type === "not-linearizable") return verdict;
    if (verdict === undefined) for (const operation of operations) undecided.push(operation);
  }
  // All keys at once: the search divides its steps between them, so an easy contradiction does not wait for a hard key.
  const { stepsMax } = options;
  return searchLinearization(undecided, { model: keyModel(options), ...(stepsMax === undefined ? {} : { stepsMax }) });
}

/** Undefined if no fast checker can decide. */
function checkFast(operations: readonly HistoryOperation[], options: CheckOptions): Verdict | undefined {
  const { initial, minimum, maximum } = options;
  if (operations.some(({ position }) => position !== undefined)) {
    const verdict = checkWitness(operations, { model: keyModel(options) });
    if (verdict.type !== "gave-up") return verdict;
  }
  // These checks do not support bounds.
  if (typeof initial === "string" || minimum !== undefined || maximum !== undefined) return undefined;
  for (const check of [checkAddAndGet, checkBlindAdds]) {
    const verdict = check(operations, { initial: initial ?? 0 });
    if (verdict.type !== "gave-up") return verdict;
  }
  return undefined;
}
