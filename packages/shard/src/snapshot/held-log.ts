/**
 * Keeps the log after a snapshot for a while when a member fetches that snapshot, so that the member can continue from
 * there.
 */
import type { OfferedSnapshot } from "./source.ts";

export interface HeldLog {
  readonly served: readonly OfferedSnapshot[];
  /** The snapshot under construction. */
  readonly making: { readonly position: number; readonly recordBytesBefore: number } | undefined;
  readonly recordBytesApplied: number;
  /** See {@link SnapshotSettings.heldLogBytesMax}. */
  readonly heldLogBytesMax: number;
  /** The trim limit that applies regardless of snapshots. */
  readonly limit: number;
}

/** Returns the highest position to which the log may be trimmed. */
export function trimLimitOf({ served, making, recordBytesApplied, heldLogBytesMax, limit }: HeldLog): number {
  const since = recordBytesApplied - heldLogBytesMax;
  const held = served.map(({ bytes: { position }, recordBytesBefore }) => ({ position, recordBytesBefore }));
  return [...held, ...(making === undefined ? [] : [making])]
    .filter(({ recordBytesBefore }) => recordBytesBefore >= since)
    .reduce((lowest, { position }) => Math.min(lowest, position), limit);
}
