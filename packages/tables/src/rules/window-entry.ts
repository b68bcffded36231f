/** Gives counters that are older than a rule its windows or its rate: see windows.ts. */
import type { Position } from "../common/keys.ts";
import type { Periods } from "./periods.ts";
import type { Rate } from "./rate.ts";
import type { EffectiveRule } from "./rule-set.ts";
import type { RuleTable } from "./rule-table.ts";

/** The members of the table of draining counters that this module uses. */
interface Rates {
  has(id: number): boolean;
  rateOf(id: number): Rate | null;
  drains(id: number): boolean;
  start(id: number, fromMs: number): void;
  endMs(id: number): number;
  outlasts(id: number, timeMs: number): boolean;
}

/** The members of the counter table that this module uses. */
export interface WindowCounters {
  readonly rules: RuleTable;
  readonly periods: Periods;
  readonly rates: Rates;
  ruleOf(id: number): EffectiveRule;
  versionLsn(id: number): number;
  versionIndex(id: number): number;
  heldMark(id: number): Position | null;
  expiresAt(id: number): number;
  setExpiry(id: number, timeMs: number): void;
}

interface Now {
  readonly counters: WindowCounters;
  readonly logTimeMs: number;
}

/** Returns the expiry time of a live key, or -1. Also correct for a key that does not have its window yet. */
export function expiresAt(now: Now, id: number): number {
  if (now.counters.rates.drains(id)) return now.counters.rates.endMs(id);
  const own = now.counters.expiresAt(id);
  return now.counters.rules.areWindowsSettled ? own : (expiryByRule(now, id) ?? own);
}

/**
 * Returns the expiry that the rule gives a live key, or undefined if it gives none. A counter that may only grow stops
 * expiring when its rule loses its windows. Otherwise invoice numbers would start again.
 */
function expiryByRule({ counters, logTimeMs }: Now, id: number): number | undefined {
  if (counters.rates.rateOf(id) !== null) return counters.rates.endMs(id);
  const times = counters.periods.timesOf(id);
  if (times?.window.fromFirstUse === true) return windowEndMsOf(counters, id);
  if (times !== null) return times.at(logTimeMs).endMs;
  return counters.ruleOf(id).onlyUp ? -1 : undefined;
}

/** Returns the end of the window that a live key with windows is in, even if that has passed, or the key lacks it yet. */
export function windowEndMsOf(counters: WindowCounters, id: number): number {
  const [ownMs, { areWindowsSettled, windowsSinceMs }] = [counters.expiresAt(id), counters.rules];
  if (ownMs >= 0 && (areWindowsSettled || ownMs <= windowsSinceMs || wasUsedSinceRule(counters, id))) return ownMs;
  const times = counters.periods.timesOf(id);
  const endMs = times?.at(windowsSinceMs).endMs ?? ownMs;
  // A window that has begun at first use goes on when other rules change.
  return times?.window.fromFirstUse === true && ownMs >= 0 ? Math.min(ownMs, endMs) : endMs;
}

/**
 * True if the live key has expired, or has not got its window yet and that has ended. The expiry that an older key had
 * before the rule counts only if it had passed by then.
 */
export function hasEnded(now: Now, id: number): boolean {
  const { counters, logTimeMs } = now;
  const expiresAtMs = counters.expiresAt(id);
  const isPast = expiresAtMs >= 0 && expiresAtMs <= logTimeMs;
  const { areWindowsSettled, windowsSinceMs } = counters.rules;
  const { rates } = counters;
  if (rates.drains(id)) return isPast && !rates.outlasts(id, logTimeMs);
  if (areWindowsSettled) return isPast;
  if (rates.rateOf(id) !== null) return (isPast && expiresAtMs <= windowsSinceMs) || !rates.outlasts(id, logTimeMs);
  const times = counters.periods.timesOf(id);
  if (times?.window.fromFirstUse === true) return windowEndMsOf(counters, id) <= logTimeMs;
  if (times === null && !counters.ruleOf(id).onlyUp) return isPast;
  const { startMs, endMs } = times?.at(logTimeMs) ?? { startMs: 0, endMs: -1 };
  if (windowsSinceMs >= startMs) return isPast && expiresAtMs <= windowsSinceMs;
  // An old window may end at the same time as the current one, so an equal end does not prove that the key is in the
  // current one.
  return expiresAtMs !== endMs || !wasUsedSinceRule(counters, id);
}

/**
 * True if a command has changed or held the key since the current windows were adopted, which means that it is in the
 * right window.
 */
function wasUsedSinceRule(counters: WindowCounters, id: number): boolean {
  const since = counters.rules.windowsSince;
  const isLater = (lsn: number, index: number): boolean =>
    lsn > since.lsn || (lsn === since.lsn && index > since.index);
  const mark = counters.heldMark(id);
  return (
    isLater(counters.versionLsn(id), counters.versionIndex(id)) || (mark !== null && isLater(mark.lsn, mark.index))
  );
}

/** True if the key is older than the rule, and does not have the expiry yet that the rule gives it. */
export function lacksWindow(now: Now, id: number): boolean {
  const { counters } = now;
  if (counters.rules.areWindowsSettled) return false;
  if (counters.ruleOf(id).rate !== null)
    return !counters.rates.has(id) || (counters.rates.drains(id) && counters.expiresAt(id) < 0);
  const expiresAtMs = expiryByRule(now, id);
  // A key that has ended can have the right expiry by chance, if its old window ends together with the current one.
  return expiresAtMs !== undefined && (counters.expiresAt(id) !== expiresAtMs || hasEnded(now, id));
}

/** Gives the key the end of the present window, or lets it drain, if it lacks that. */
export function enterWindow(now: Now, id: number): void {
  if (!lacksWindow(now, id)) return;
  now.counters.rates.start(id, now.counters.rules.windowsSinceMs);
  now.counters.setExpiry(id, expiresAt(now, id));
}
