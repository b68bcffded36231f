/**
 * Warnings as the documentation describes them: one for each crossing, the next only after the value was back by a
 * tenth.
 */
import type { RuleList } from "@quipu/tables/rules/rule";
import type { Counter } from "./model-counter.ts";
import type { ModelState } from "./model-state.ts";

function hasWarnings({ rules }: RuleList): boolean {
  return rules.some(({ warnBelow = null, warnAbove = null }) => warnBelow !== null || warnAbove !== null);
}

/** Returns the threshold times 100, so that a percentage of a maximum is exact. */
function hundredfoldLimit(state: ModelState, counter: Counter, property: "warnBelow" | "warnAbove"): bigint | null {
  const level = state.warningLevel(counter.database, counter.key, property);
  if (level === null) return null;
  if (!level.isPercent) return BigInt(level.amount) * 100n;
  const { maximum } = state.boundsOf(counter.database, counter.key);
  return maximum === undefined ? null : maximum * BigInt(level.amount);
}

/**
 * Returns the warnings for the counters that the record `lsn` has changed, as `key property value`. `before` has the
 * counters before the record.
 */
export function warningsOf(state: ModelState, lsn: number, before: ReadonlyMap<string, Counter>): string[] {
  const found: string[] = [];
  for (const [name, counter] of state.counters) {
    const { value, version, database, key } = counter;
    if (typeof value === "string" || !version.startsWith(`${lsn}-`)) continue;
    if (!hasWarnings(state.rules) && !state.warns(database, key)) continue;
    const earlier = before.get(name)?.value;
    const warned: string[] = [];
    for (const property of ["warnBelow", "warnAbove"] as const) {
      const limit = hundredfoldLimit(state, counter, property);
      if (limit === null) continue;
      const sign = property === "warnBelow" ? 1n : -1n;
      const isOut = (value * 100n - limit) * sign < 0n;
      const tenthOf = (whole: bigint): bigint => (whole < 0n ? -whole : whole) / 10n + (whole % 10n === 0n ? 0n : 1n);
      // Values are integers, so use the last integer that raises no warning.
      const last = lastWithout(limit, sign);
      const { minimum, maximum } = state.boundsOf(database, key);
      const bound = property === "warnBelow" ? maximum : minimum;
      const isAtBound = (each: bigint): boolean => bound !== undefined && (each - bound) * sign >= 0n;
      const isBack = (each: bigint): boolean =>
        (each - last) * sign >= tenthOf(last) || ((each - last) * sign >= 0n && isAtBound(each));
      const wasWarned =
        counter.warned?.includes(property) === true && !(typeof earlier === "bigint" && isBack(earlier));
      if (isOut && !wasWarned) found.push(`${database}/${key} ${property} ${value}`);
      if (isOut || (wasWarned && !isBack(value))) warned.push(property);
    }
    state.counters.set(name, { ...counter, warned });
  }
  return found.toSorted();
}

function lastWithout(hundredfold: bigint, sign: bigint): bigint {
  let last = hundredfold / 100n;
  while ((last * 100n - hundredfold) * sign < 0n) last += sign;
  while (((last - sign) * 100n - hundredfold) * sign >= 0n) last -= sign;
  return last;
}
