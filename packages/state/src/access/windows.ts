/**
 * Counters under a rule with windows (`EVERY day`). The expiry of such a counter belongs to the rule: it is the end of the window in which
 * it was created, and no command changes it.
 *
 * Counters that are older than the rule get the end of the window in which the rule came. Not in the record that brings the rule,
 * because that would go over all keys: each gets it before a command uses it, and nodes name the others in `enterWindows`.
 * When all are through, the rules are settled, and commands have no more work with this.
 */
import type { State } from "../tables/state.ts";

/** What a key that is created or moved expires at. `otherwise`: without a window. */
export function expiryOfNew({ counters, logTimeMs }: State, id: number, otherwise: number): number {
  if (!counters.rules.hasWindows) return otherwise;
  const { times } = counters.ruleOf(id);
  return times === null ? otherwise : times.at(logTimeMs).endMs;
}

/** Creates a key with value 0, in its window. `found`: the result of the lookup just before. */
export function createCounter(
  state: State,
  database: number,
  bytes: Uint8Array,
  start: number,
  end: number,
  found: number,
): number {
  const { counters } = state;
  const id = counters.create(database, bytes, start, end, found);
  if (!counters.rules.hasWindows) return id;
  // Fields do not expire. A hash that exists has its window already, and that is the present one.
  const hash = counters.fields.ownerOf(id);
  const expiring = hash < 0 ? id : hash;
  const expiresAtMs = expiryOfNew(state, expiring, -1);
  if (expiresAtMs >= 0) counters.setExpiry(expiring, expiresAtMs);
  return id;
}

/** The id of the key, which is created if it is not live. */
export function ensureCounter(state: State, database: number, key: Uint8Array): number {
  const found = state.counters.lookup(database, key, 0, key.length);
  const isPresent = found >= 0 && state.counters.isPresent(found);
  return isPresent ? found : createCounter(state, database, key, 0, key.length, found);
}

/** True if the expiry belongs to a rule. */
export function isInWindow({ counters }: State, id: number): boolean {
  return counters.rules.hasWindows && counters.ruleOf(id).times !== null;
}
