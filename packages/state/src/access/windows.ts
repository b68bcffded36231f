/**
 * Counters under a rule with windows (`EVERY day`). The rule sets the expiry of such a counter to the end of the window
 * in which it was created, and no command changes it.
 *
 * Counters that are older than the rule expire at the end of the window in which the rule was adopted. The record that
 * brings the rule does not set this, because it would have to visit all keys. Instead, each counter gets its expiry
 * before a command uses it, and nodes list the remaining ones in `enterWindows`. When all are done, the rules are
 * settled, and commands skip this check.
 */
import type { KeyName, Position } from "@quipu/tables/common/keys";
import { keepsWindows } from "@quipu/tables/rules/rule-set";
import type { State } from "@quipu/tables/state";

/**
 * Returns the expiry of a key that is created or moved: the end of its window, or `otherwise` if its rule has no
 * windows.
 */
export function expiryOfNew({ counters, logTimeMs }: State, id: number, otherwise: number): number {
  if (!counters.rules.hasWindows) return otherwise;
  return counters.periods.timesOf(id)?.at(logTimeMs).endMs ?? otherwise;
}

/** Creates a key with value 0, in its window or draining at its rate. `found` is the result of the lookup that must come just before. */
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
  // Fields do not expire; their hash does. An existing hash is already in the current window, and one that has begun
  // at first use must not begin again.
  const hash = counters.fields.ownerOf(id);
  const expiring = hash < 0 ? id : hash;
  if (hash >= 0 && counters.expiresAt(hash) >= 0 && counters.ruleOf(hash).window?.fromFirstUse === true) return id;
  const expiresAtMs = expiryOfNew(state, expiring, -1);
  if (expiresAtMs >= 0) counters.setExpiry(expiring, expiresAtMs);
  else counters.rates.start(id);
  return id;
}

/** The id of the key, which is created if it is not live. */
export function ensureCounter(state: State, database: number, key: Uint8Array): number {
  const found = state.counters.lookup(database, key, 0, key.length);
  const isPresent = found >= 0 && state.counters.isPresent(found);
  return isPresent ? found : createCounter(state, database, key, 0, key.length, found);
}

/** True if the key's rule has windows. */
export function isInWindow({ counters }: State, id: number): boolean {
  return counters.rules.hasWindows && counters.ruleOf(id).times !== null;
}

/** True if the key's rule has windows or a rate, and therefore controls its expiry. */
export function endsByRule(state: State, id: number): boolean {
  return isInWindow(state, id) || state.counters.rates.drains(id);
}

/** Returns the mark by which holds and grants identify a live counter. It gets the current position if it has none. */
export function markOf({ counters, lsn, index }: State, id: number): Position {
  let mark = counters.heldMark(id);
  if (mark === null) counters.setHeldMark(id, (mark = { lsn, index }));
  return mark;
}

/** Returns the error code if the rule of one of these keys allows only additions. ONLYUP comes first, whichever key has it. */
export function refusalOfRules(
  { counters: { rules } }: State,
  names: readonly KeyName[],
): "ONLY_UP" | "KEPT" | undefined {
  if (!rules.hasOnlyUp && !rules.hasKeep) return undefined;
  const all = names.map(({ database, key }) => rules.inherited(database, key));
  return all.some(({ onlyUp }) => onlyUp) ? "ONLY_UP" : all.some(keepsWindows) ? "KEPT" : undefined;
}
