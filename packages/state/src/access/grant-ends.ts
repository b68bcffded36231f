/**
 * Handles counters whose grants are due, but have not been ended by a record yet. As with overdue keys, a write first
 * applies the ends, and a read shows what they will leave. So nobody spends credit after its end.
 */
import type { Int64 } from "@quipu/core";
import type { StoredGrants } from "@quipu/tables/common/counter-entry";
import type { State } from "@quipu/tables/state";

/**
 * Returns the time up to which the grants of a live counter end now, or -1 if nothing is due. Transactions with an intent
 * may still spend the grants that they saw, so none ends before they have finished. Other commands wait for that.
 */
function dueUntilMs(state: State, id: number): number {
  const { counters, intents, logTimeMs } = state;
  if (!counters.grants.isDue(id, logTimeMs)) return -1;
  const intent = intents.size === 0 ? undefined : intents.find(counters.database(id), counters.key(id));
  if (intent?.isOwned !== true && state.context.pinnedMs === undefined) return logTimeMs;
  const isExclusive = intent?.isOwned === true && intent.mode === "write";
  return !isExclusive && counters.grants.isDue(id, 0) ? 0 : -1;
}

/** Applies the due ends of a live counter, with this index of the record as their position. */
export function endDueGrants(state: State, id: number, index: number): void {
  const untilMs = dueUntilMs(state, id);
  if (untilMs >= 0) state.counters.grants.applyEnds(id, untilMs, state.lsn, index);
}

/** Returns the value of a live key, without the grants that are due. */
export function valueForRead(state: State, id: number): Int64 | Uint8Array {
  const untilMs = state.hasOverdue ? dueUntilMs(state, id) : -1;
  return untilMs < 0 ? state.counters.value(id) : state.counters.grants.afterEnds(id, untilMs).value;
}

/** Returns the grants that belong to {@link valueForRead}. */
export function grantsForRead(state: State, id: number): StoredGrants | null {
  const untilMs = state.hasOverdue ? dueUntilMs(state, id) : -1;
  return untilMs < 0 ? state.counters.grants.get(id) : state.counters.grants.afterEnds(id, untilMs).grants;
}
