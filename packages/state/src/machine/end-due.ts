/** Ends the entries that are due, at the start of each record, so that all replicas do it at the same position. */
import { version2Level } from "@quipu/tables/common/feature-level";
import { isLeftoverDatabase } from "@quipu/tables/common/field-name";
import type { State } from "@quipu/tables/state";
import type { Ending } from "@quipu/tables/storage/state-table";
import { endSome } from "../access/end-some.ts";

/** A command that creates a session, a lock or a transaction takes at least this many bytes of its record. */
const bytesPerEntryMin = 16;
/** The growth of a table that the share of each record covers many times over. */
const growthIgnored = 32;
/**
 * A table with very many holds gets a multiple of its share. Unlike an expired key, an expired hold keeps its amounts
 * from others until a record ends it, and each record takes a sync.
 */
const manyHoldsPerShare = 100;
const manyHoldsFactor = 4;

/**
 * Ends due entries, the earliest first, and so few that no record takes long (docs/design/state-machine.md#expiry). The
 * others stay due, so the replica writes the next tick at once. Each table has a share of its own, so that a million keys
 * do not delay the end of a lease.
 */
export function endDue(state: State, commandBytes: number): void {
  state.hasMoreToEnd = false;
  dropLongWarnings(state);
  for (const ending of state.endings) {
    if (ending.expiry.nextMs > state.logTimeMs) continue;
    endSome(state, ending, shareOf(state, ending, commandBytes));
  }
}

/** Keys and holds need no share for the record's own commands: see {@link keepUp}. */
function shareOf({ limits, counters, holds }: State, { table }: Ending, commandBytes: number): number {
  const share = limits.expiriesPerRecordMax;
  if (table === holds) return holds.size > manyHoldsPerShare * share ? manyHoldsFactor * share : share;
  return table === counters ? share : Math.max(share, commandBytes / bytesPerEntryMin);
}

/**
 * Ends twice as much as a record has added to the keys and to the holds, after its commands. So ending keeps up even
 * with scripts, and a record takes longer only in proportion to its own work.
 */
export function keepUp(state: State, keysBefore: number, holdCostBefore: number): void {
  const { counters, holds } = state;
  const [ofKeys, ofHolds] = [counters.size - keysBefore - growthIgnored, holds.cost - holdCostBefore - growthIgnored];
  if (ofKeys <= 0 && ofHolds <= 0) return;
  state.index++;
  endSome(state, { expiry: counters.expiry, table: counters }, 2 * ofKeys);
  endSome(state, { expiry: holds.expiry, table: holds }, 2 * ofHolds);
  state.noteOverdue();
}

/**
 * Removes, at the end of a record, the fields of the hashes that it has deleted, so that only large hashes need further
 * records. Leftovers are due before all other entries.
 */
export function endLeftovers(state: State): void {
  const { counters } = state;
  for (let left = state.limits.expiriesPerRecordMax; left > 0 && counters.expiry.nextMs <= 0;) {
    const id = counters.expiry.nextId;
    // Departed entries do not count, as in endDue.
    if (counters.isPresent(id)) {
      if (!isLeftoverDatabase(counters.database(id))) break;
      left--;
    }
    counters.end(id, state);
  }
  state.noteOverdue();
}

/** Ends, at the end of a record, what its commands have freed of ended grants. So events show the value that reads get. */
export function endFreedGrants(state: State): void {
  const { grants } = state.counters;
  if (grants.expiry.nextMs > 0) return;
  endSome(state, { expiry: grants.expiry, table: grants }, state.limits.expiriesPerRecordMax, 0);
  state.noteOverdue();
}

/** Limits the bytes of the warnings at the start of a record, when readers have seen those of the last one. */
function dropLongWarnings({ featureLevel, warnings }: State): void {
  if (featureLevel >= version2Level) warnings.dropLong();
}

/**
 * Returns the log time at which the replica must write a record, so that the next entry ends. Infinity if nothing will
 * end.
 */
export function nextTickMs(state: State): number {
  let next = state.retained.nextDueMs;
  for (const { expiry, table } of state.endings) next = Math.min(next, expiry.nextMs + (table.tickDelayMs ?? 0));
  return next;
}
