/**
 * Counters under a rule with windows (`EVERY day`). The rule sets the expiry of such a counter to the end of the window
 * in which it was created, and no command changes it.
 *
 * Counters that are older than the rule expire at the end of the window in which the rule was adopted. The record that
 * brings the rule does not set this, because it would have to visit all keys. Instead, each counter gets its expiry
 * before a command uses it, and nodes list the remaining ones in `enterWindows`. When all are done, the rules are
 * settled, and commands skip this check.
 */
import type { State } from "@quipu/tables/state";

/**
 * Returns the expiry of a key that is created or moved: the end of its window, or `otherwise` if its rule has no
 * windows.
 */
export function expiryOfNew({ counters, logTimeMs }: State, id: number, otherwise: number): number {
  if (!counters.rules.hasWindows) return otherwise;
  const { times } = counters.ruleOf(id);
  if (times === null) return otherwise;
  return counters.keepsWindow(id) ? counters.expiresAt(id) : times.at(logTimeMs).endMs;
}

/** Creates a key with value 0, in its window. `found` is the result of the lookup that must come just before. */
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
  // Fields do not expire; their hash does. An existing hash is already in the current window.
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

/** True if the key's rule has windows, and therefore controls its expiry. */
export function isInWindow({ counters }: State, id: number): boolean {
  return counters.rules.hasWindows && counters.ruleOf(id).times !== null;
}
