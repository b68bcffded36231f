/**
 * Passes the entries of a merge's source to the tables of its target, and has them removed if the attempt fails
 * (docs/design/sharding.md#merges).
 */
import { DecodeError } from "@quipu/core";
import type { ShardMerge } from "@quipu/routing";
import type { ImportStep } from "@quipu/tables/common/merge-command";
import { EntryCursor } from "@quipu/tables/common/store-entry";
import { importMeta, metaPrefix } from "@quipu/tables/meta-entry";
import { closedHoldPrefix, isRetainedPrefix } from "@quipu/tables/retained/retained-entry";
import type { State } from "@quipu/tables/state";
import { importedSlot, type MergeTarget, staysInSource, valueOf } from "@quipu/tables/storage/table-merge";

/** The steps (budget.ts) that take as long as the import of a byte. */
const stepsPerByte = 0.25;

/**
 * Imports the entries that the step completes, after the `rest` of the previous one. Returns the beginning of the next
 * entry. Throws DecodeError.
 */
export function importEntries(state: State, merge: ShardMerge, rest: Uint8Array, step: ImportStep): Uint8Array {
  const bytes = new Uint8Array(rest.length + step.entries.length);
  bytes.set(rest);
  bytes.set(step.entries, rest.length);
  state.budget.worked(Math.ceil(step.entries.length * stepsPerByte));
  const target: MergeTarget = { merge, lsn: state.lsn, budget: state.budget };
  const tables = new Map(state.tables.map((table) => [table.prefix, table.merge()]));
  const entry = new EntryCursor();
  let at = 0;
  for (; isWhole(entry, bytes, at); at = entry.end) {
    if (!state.needsEntry(entry)) continue;
    if (isRetainedPrefix(entry.prefix)) importRetained(state, entry, target, step);
    else if (entry.prefix === metaPrefix) importMeta(state, valueOf(entry));
    else (tables.get(entry.prefix) ?? staysInSource).import(entry, target);
  }
  if (step.isLast && at < bytes.length) throw new DecodeError("the last entry is incomplete");
  return bytes.slice(at);
}

function isWhole(entry: EntryCursor, bytes: Uint8Array, at: number): boolean {
  try {
    if (at < bytes.length) entry.moveTo(bytes, at, bytes.length);
    return at < bytes.length;
  } catch (error) {
    if (error instanceof DecodeError) return false;
    throw error;
  }
}

function importRetained({ retained, holds }: State, entry: EntryCursor, target: MergeTarget, step: ImportStep): void {
  importedSlot(entry, target);
  retained.import(entry, step.postponedMs, (firstOfName, payload, out) => {
    if (entry.prefix === closedHoldPrefix) holds.closed.importHead(firstOfName, payload, step.flushes, out);
  });
}

/**
 * Removes a slice of the imported entries that may be out of date. Returns true if none are left. The others, such as
 * idempotency keys, state facts that stay true.
 */
export function discardImported({ tables, merge: { imported: merge }, lsn, budget }: State): boolean {
  if (merge === undefined) return true;
  // In reverse order, because entries may refer to those of earlier tables.
  return tables.toReversed().every((table) => table.merge().discard?.({ merge, lsn, budget }) ?? true);
}
