/** Tracks the part of each log that a backup or the archive still has to read. */
import type { Clock } from "@quipu/core";
import { defaultSnapshotSettings } from "@quipu/shard";

/**
 * The checks that an archiver must pass before a segment is dropped or a replica is removed. Both delete records
 * without a trim.
 */
export interface ArchiveNeeds {
  mayDrop(shard: number, upTo: number): boolean;
  mayLeave(shard: number): boolean;
}

interface KeptLog {
  readonly position: number;
  /** The total size of the records that the replica had applied when the log began to be kept. */
  readonly recordBytesBefore: number;
}

/** The time for which a standby cluster may be away, as for a restart, and still continue from its position. */
const absenceMsMax = 30_000;

/** Limits the trimming of logs for backups, the archive and standby clusters. */
export class KeptLogs {
  /**
   * The number of positions that are kept for standby clusters. While there are any, the logs of new shards are kept
   * whole too.
   */
  #newLately = 0;
  /** By shard, the lowest position from which a standby cluster has read recently. */
  readonly #lately = new Map<number, number>();
  readonly #isArchived: () => boolean;
  readonly #kept = new Map<number, Set<KeptLog>>();

  /** `isArchived` returns true if an archive needs the logs of new shards from their beginning. */
  constructor(isArchived: () => boolean) {
    this.#isArchived = isArchived;
  }

  /** Keeps the shard's log above `position` until the returned function is called. */
  add(shard: number, position: number, recordBytesBefore: number): () => void {
    const kept = { position, recordBytesBefore };
    const ofShard = this.#kept.get(shard) ?? new Set<KeptLog>();
    this.#kept.set(shard, ofShard.add(kept));
    return () => void ofShard.delete(kept);
  }

  /** Keeps the log above `position` for a while, because a standby cluster is reading from there and will return. */
  expectAgain(shard: number, position: number, recordBytesBefore: number, clock: Pick<Clock, "setTimer">): void {
    if (position >= (this.#lately.get(shard) ?? Infinity)) return;
    this.#lately.set(shard, position);
    const release = this.add(shard, position, recordBytesBefore);
    this.#newLately += 1;
    // After this time, the standby's next request sets a newer position.
    clock.setTimer(absenceMsMax, () => this.#lately.delete(shard));
    clock.setTimer(2 * absenceMsMax, () => {
      release();
      this.#newLately -= 1;
    });
  }

  /**
   * Returns the position up to which the shard's log may be trimmed. A reader that is too far behind is ignored, and
   * will find a gap.
   */
  limitOf(shard: number, recordBytes: number): number {
    if ((this.#isArchived() || this.#newLately > 0) && !this.#kept.has(shard))
      return recordBytes > defaultSnapshotSettings.heldLogBytesMax ? Infinity : 0;
    let limit = Infinity;
    for (const { position, recordBytesBefore } of this.#kept.get(shard) ?? []) {
      const isShort = recordBytes - recordBytesBefore <= defaultSnapshotSettings.heldLogBytesMax;
      if (isShort) limit = Math.min(limit, position);
    }
    return limit;
  }
}
