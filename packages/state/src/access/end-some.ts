/** Ends a bounded number of due entries, the same ones on every replica. */
import type { State } from "@quipu/tables/state";
import type { Ending } from "@quipu/tables/storage/state-table";

/** The steps (budget.ts) that take as long as the end of one key. */
const stepsPerKey = 50;
/** The share of {@link endDueKeys}. */
const keysPerCommandMax = 500;

/**
 * Ends due entries of one table for the cost of `share` keys. Those that have to stay cost nothing: a replica that has
 * just loaded its state meets them again, and must end the same entries as the other replicas. Returns true if the share
 * was more than enough.
 */
export function endSome(
  state: State,
  { expiry, table }: Ending,
  share: number,
  untilMs: number = state.logTimeMs,
): boolean {
  let spent = 0;
  while (spent < share && expiry.nextMs <= untilMs) {
    const { stayed, costAhead } = state;
    const cost = table.costOf?.(expiry.nextId) ?? 1;
    table.end(expiry.nextId, state);
    state.holds.moveClosed();
    if (state.stayed === stayed) spent += cost + (state.costAhead - costAhead);
  }
  state.budget.worked(spent * stepsPerKey);
  state.hasMoreToEnd ||= expiry.nextMs <= state.logTimeMs;
  return spent < share;
}

/** Ends the keys that are due, within a command. Returns false if they are too many for that. */
export function endDueKeys(state: State): boolean {
  const hasAll = endSome(state, { expiry: state.counters.expiry, table: state.counters }, keysPerCommandMax);
  state.noteOverdue();
  return hasAll;
}
