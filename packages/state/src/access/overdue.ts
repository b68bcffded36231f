/**
 * Handles overdue keys: expired keys that are still in the tables, because more expired at once than one record removes
 * (end-due.ts).
 *
 * Commands treat an overdue key as missing. A write first removes the overdue keys that it names, and reads ignore
 * them. So the first INCR after midnight starts at 1, however many keys expire at midnight.
 *
 * A key with an intent of a cross-shard transaction stays until the transaction is complete, and commands that need it
 * wait (stall.ts).
 */
import type { ByteReader } from "@quipu/core";
import { clientDatabaseOf, clientKeyOf, firstFieldDatabase } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { readRun } from "@quipu/tables/common/run-layout";
import type { ClosedWindow } from "@quipu/tables/counters/closed-windows";
import { enterWindow, hasEnded } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import { endDueGrants } from "./grant-ends.ts";

/**
 * True if the live key `id` has expired and has no intent. A field is overdue if its hash is overdue or was deleted.
 * Only useful while {@link State.hasOverdue}.
 */
export function isOverdue(state: State, id: number): boolean {
  const { fields } = state.counters;
  const hash = fields.ownerOf(id);
  if (hash >= 0) return fields.isLeft(id) || isOverdue(state, hash);
  return hasEnded(state, id) && !state.hasIntent(id) && state.context.pinnedMs === undefined;
}

/** Returns the id of a live key, or -1 if the key is missing or overdue. */
export function findForRead(
  state: State,
  database: number,
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
): number {
  const id = state.counters.find(database, bytes, start, end);
  return state.hasOverdue && id >= 0 && isOverdue(state, id) ? -1 : id;
}

/** Returns the closed windows of a key as if nothing were overdue, the oldest first. */
export function closedWindowsForRead(state: State, name: KeyName): readonly ClosedWindow[] {
  const id = state.hasOverdue ? state.counters.find(name.database, name.key) : -1;
  return state.counters.windows.upToDate(name, id >= 0 && isOverdue(state, id) ? id : -1, state.logTimeMs);
}

/**
 * Removes the key if it has expired; otherwise gives it its window if a newer rule requires one. Call this before an
 * operation uses the key. Returns the id of the key if it is still live, or -1.
 */
export function removeExpiredKey(
  state: State,
  database: number,
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
): number {
  if (database >= firstFieldDatabase) {
    removeExpiredKey(state, clientDatabaseOf(database), clientKeyOf(database, bytes, start, end));
  }
  const id = state.counters.find(database, bytes, start, end);
  if (id < 0) return -1;
  if (!isOverdue(state, id)) {
    // A key that stays only for a transaction must not take its value into the next window.
    if (!hasEnded(state, id)) enterWindow(state, id);
    return id;
  }
  state.counters.remove(id, state.lsn, state.index + 1);
  if (database < firstFieldDatabase) state.expiredKeys++;
  return -1;
}

/** Like {@link removeExpiredKey}, but also ends the grants that are due. Call this before a write. */
export function removeOverdueKey(
  state: State,
  database: number,
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
): void {
  const id = removeExpiredKey(state, database, bytes, start, end);
  if (id >= 0) endDueGrants(state, id, state.index + 1);
}

/**
 * Calls {@link removeOverdueKey} for a run whose opcode was just read. It is separate from applying the run to keep
 * this rare case out of the hot path.
 */
export function removeOverdueOfRun(state: State, reader: ByteReader): void {
  const start = reader.position;
  const run = readRun(reader);
  removeOverdueKey(state, run.database, reader.source, run.start, run.end);
  reader.reset(reader.source, start, reader.end);
}
