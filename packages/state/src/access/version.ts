/** Versions of keys, whether they exist or not. */
import type { Lsn } from "@quipu/core";
import type { KeyName, Position } from "@quipu/tables/common/keys";
import { removalBucket } from "@quipu/tables/counters/removals";
import type { State } from "@quipu/tables/state";
import { findForRead } from "./overdue.ts";

/**
 * Returns the position of the last change of a live key. For a missing key, returns the position of the last removal at
 * its bucket in {@link Removals}.
 */
export function versionAt(state: State, name: KeyName): Position {
  const id = findForRead(state, name.database, name.key);
  if (id < 0) return state.counters.removals.get(removalBucket(name));
  return { lsn: state.counters.versionLsn(id) as Lsn, index: state.counters.versionIndex(id) };
}
