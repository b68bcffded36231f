/**
 * FLUSHDB, FLUSHALL (database null): ok. Data of the cluster itself stays.
 *
 * The keys are hidden at once, however many there are, and each replica removes them later
 * (docs/design/state-machine.md#flush).
 */
import { tableWalkSteps } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { databaseOrAll, systemDatabase } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { ok } from "../common/outcomes.ts";
import type { CounterStore } from "../tables/counters/counter-store.ts";
import type { State } from "../tables/state.ts";
import type { WriteKind } from "./kind.ts";

export interface Flush {
  readonly type: "flush";
  readonly database: Database | null;
}

/**
 * The most keys, and bytes, that a flush records as removed one by one, which takes a few milliseconds. After a larger
 * flush, every missing key looks as if it was just removed.
 */
export const notedKeysMax = 10_000;
const notedBytesMax = 16 * 1024 * 1024;

export const flush: WriteKind<Flush> = {
  opcode: 27,
  level: 1,
  mode: "write",
  stepsMax: Infinity,
  keys: null,
  encoding: { database: databaseOrAll },
  apply(state, operation) {
    const { counters, holds } = state;
    const all = Array.from({ length: systemDatabase }, (_, database) => database);
    const databases = all.filter((database) => database === (operation.database ?? database));
    const keys = databases.reduce((sum, database) => sum + counters.databaseSize(database), 0);
    const bytes = databases.reduce((sum, database) => sum + counters.databaseBytes(database), 0);
    const areFew = keys <= notedKeysMax && bytes <= notedBytesMax;
    state.budget.spend(tableWalkSteps + (areFew ? 20 * keys + (bytes >> 6) : 0));
    const noted = areFew ? databases.flatMap((database) => noteRemovals(state, database)) : [];
    if (!areFew) counters.removals.addAll(state.lsn, state.index);
    for (const database of databases) {
      counters.flush(database);
      holds.lostNames.flush(database);
    }
    removeSome(counters, noted, state.limits.flushedAtOnceMax);
    return ok;
  },
};

/** Records the removal of every key of the database, for watchers. Returns the ids of the keys. */
function noteRemovals({ counters, lsn, index }: State, database: number): readonly number[] {
  const lists = counters.slotLists(database);
  const ids: number[] = [];
  for (let slot = 0; lists !== undefined && slot < slotCount; slot++) {
    if (lists.sizeOf(slot) > 0) for (const id of lists.idsOf(slot)) ids.push(id);
  }
  for (const id of ids) {
    counters.tracker.beforeChange(id);
    counters.removals.add({ database, key: counters.key(id) }, lsn, index);
  }
  return ids;
}

/**
 * Removes hidden keys with their fields, up to `count` entries, so that a small flush leaves nothing to sweep. A sweep
 * visits the whole table, and checkpoints wait for it.
 */
function removeSome(counters: CounterStore, ids: readonly number[], count: number): void {
  const { fields } = counters;
  let left = count;
  for (const id of ids) {
    const isHash = fields.isHash(id);
    left -= 1 + (isHash ? fields.count(id) : 0);
    if (left < 0) return;
    if (isHash) for (const field of fields.lists.idsOf(fields.listOf(id))) counters.departed?.remove(field);
    counters.departed?.remove(id);
  }
}
