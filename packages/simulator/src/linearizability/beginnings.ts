/** Finds the time up to which a history is linearizable, and the operations that returned at that time. */
import { beginningOf, deadlineOf, type HistoryOperation } from "./history.ts";
import type { Verdict } from "./verdict.ts";

export interface Break {
  /** The history is linearizable up to just before this time, but not with it. */
  readonly brokenAt: number;
  /** The operations that returned at that time: their results are the first that no order explains. */
  readonly returning: readonly HistoryOperation[];
}

/**
 * Finds the first time at which a history is not linearizable, with about log2(n) checks. Returns undefined if the
 * history is linearizable, or if a check gives up. Bisection works because every prefix of a linearizable history is
 * linearizable.
 */
export function findBreak(
  history: readonly HistoryOperation[],
  check: (history: readonly HistoryOperation[]) => Verdict,
): Break | undefined {
  const times = [...new Set(history.flatMap(({ returnedAt }) => (returnedAt === undefined ? [] : [returnedAt])))];
  times.sort((a, b) => a - b);
  let [good, bad] = [-1, times.length];
  while (bad - good > 1) {
    const middle = (good + bad) >> 1;
    const verdict = check(beginningOf(history, times[middle] as number));
    if (verdict.type === "gave-up") return undefined;
    if (verdict.type === "linearizable") good = middle;
    else bad = middle;
  }
  const brokenAt = times[bad];
  if (brokenAt === undefined) return undefined;
  return { brokenAt, returning: history.filter((operation) => deadlineOf(operation) === brokenAt) };
}
