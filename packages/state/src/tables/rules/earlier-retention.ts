/**
 * A longer retention must not bring back idempotency keys that were forgotten under a shorter one: their requests would
 * be applied again. So for keys from before a change, the shortest retention of earlier rules counts, too. Such a
 * request is refused, unless its reply is still stored.
 */
import type { RuleSet } from "./rule-set.ts";

export interface EarlierRetention {
  /**
   * `shortestMs` applies to idempotency keys whose time is before this one. 0 if retention has never depended on rules.
   */
  readonly untilMs: number;
  readonly shortestMs: number;
}

/** Returns the earlier retention after a change of rules. `present` are the rules that are being replaced. */
export function earlierRetention(before: EarlierRetention, present: RuleSet, untilMs: number): EarlierRetention {
  const retentions = present.effective.map(({ retentionMs }) => retentionMs).filter((ms) => ms !== null);
  if (before.untilMs > 0) retentions.push(before.shortestMs);
  return { untilMs, shortestMs: Math.min(Number.MAX_SAFE_INTEGER, ...retentions) };
}
