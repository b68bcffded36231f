/**
 * Keeps the log after a snapshot for a while when a member fetches that snapshot, so that the member can continue from
 * there.
 */

/** A snapshot that is being created or fetched, and so needs the log that follows it. */
export interface LogHold {
  /** The records after this position are kept. */
  readonly position: number;
  /** Total size of the records applied before the snapshot; shows how much log was added since. */
  readonly recordBytesBefore: number;
}

export interface HeldLog {
  readonly holds: readonly LogHold[];
  readonly recordBytesApplied: number;
  /** See {@link SnapshotSettings.heldLogBytesMax}. */
  readonly heldLogBytesMax: number;
  /** The trim limit that applies regardless of snapshots. */
  readonly limit: number;
}

/** Returns the highest position to which the log may be trimmed. */
export function trimLimitOf({ holds, recordBytesApplied, heldLogBytesMax, limit }: HeldLog): number {
  const since = recordBytesApplied - heldLogBytesMax;
  return holds
    .filter(({ recordBytesBefore }) => recordBytesBefore >= since)
    .reduce((lowest, { position }) => Math.min(lowest, position), limit);
}
