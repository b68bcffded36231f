/** The log above a snapshot that a member fetches is kept for a while, so that the member can go on from there. */
import type { OfferedSnapshot } from "./source.ts";

export interface HeldLog {
  readonly served: readonly OfferedSnapshot[];
  /** The snapshot under construction. */
  readonly making: { readonly position: number; readonly recordBytesBefore: number } | undefined;
  readonly recordBytesApplied: number;
  /** See {@link SnapshotSettings.heldLogBytesMax}. */
  readonly heldLogBytesMax: number;
  /** The log is not trimmed above this anyway. */
  readonly limit: number;
}

/** Up to where the log may be trimmed. */
export function trimLimitOf({ served, making, recordBytesApplied, heldLogBytesMax, limit }: HeldLog): number {
  const since = recordBytesApplied - heldLogBytesMax;
  const held = served.map(({ bytes: { position }, recordBytesBefore }) => ({ position, recordBytesBefore }));
  return [...held, ...(making === undefined ? [] : [making])]
    .filter(({ recordBytesBefore }) => recordBytesBefore >= since)
    .reduce((lowest, { position }) => Math.min(lowest, position), limit);
}
