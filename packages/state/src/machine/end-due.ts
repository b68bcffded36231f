/** Ends the entries that are due, at the start of each record, so that all replicas do it at the same position. */
import { isLeftoverDatabase } from "@quipu/tables/common/field-name";
import type { State } from "@quipu/tables/state";
import type { Ending } from "@quipu/tables/storage/state-table";
import { applyFinish } from "../transactions/finish.ts";

/**
 * Ends due entries of all tables, the earliest first, and at most `expiriesPerRecordMax`, so that no record takes long
 * (docs/design/state-machine.md#expiry). The others stay due, so the replica writes the next tick at once.
 *
 * Due entries that have to stay do not count against the limit: a replica that has just loaded its state meets them
 * again, and must end the same entries as the other replicas.
 */
export function endDue(state: State): void {
  if (state.failpoint === "participant-aborts-alone") abortOverdueBranches(state);
  for (let left = state.limits.expiriesPerRecordMax; left > 0;) {
    const { expiry, table } = earliest(state.endings);
    if (expiry.nextMs > state.logTimeMs) return;
    const { stayed } = state;
    table.end(expiry.nextId, state);
    state.holds.moveClosed();
    if (state.stayed === stayed) left--;
  }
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

function earliest(endings: readonly Ending[]): Ending {
  let first = endings[0] as Ending;
  for (const ending of endings) if (ending.expiry.nextMs < first.expiry.nextMs) first = ending;
  return first;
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

/** Failpoint: a participant aborts its overdue branches by itself. */
function abortOverdueBranches(state: State): void {
  for (const { head, state: decided } of [...state.branches.all()]) {
    const { transaction, deadlineMs } = head;
    if (decided !== "prepared" || deadlineMs >= state.logTimeMs) continue;
    applyFinish(state, { type: "finish", transaction, deadlineMs, commit: false, decidedAtMs: 0 });
  }
}

/** Failpoint: a read removes the keys that are due. */
export function removeDueKeys(state: State): void {
  const { counters } = state;
  while (counters.expiry.nextMs <= state.logTimeMs) counters.end(counters.expiry.nextId, state);
}
