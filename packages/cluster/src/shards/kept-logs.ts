/** Limits the trimming of each log to what backups, the archive and standby clusters have read. */
import type { Clock } from "@quipu/core";
import { defaultSnapshotSettings } from "@quipu/shard";

interface KeptLog {
  readonly position: number;
  /** The total size of the records that the replica had applied when the log began to be kept. */
  readonly recordBytesBefore: number;
  /** The size of later records from which the log is no longer kept. Default: 128 MiB. */
  readonly bytesMax?: number | undefined;
  readonly isAbandoned?: (() => boolean) | undefined;
}

/** The time for which a standby cluster may be away, as for a restart, and still continue from its position. */
const absenceMsMax = 30_000;

export class KeptLogs {
  /** The shards for which the archiver has named a position. Another reader's position says nothing about its needs. */
  readonly knownToArchiver: Set<number> = new Set();
  /**
   * The number of positions that are kept for standby clusters. While there are any, the logs of new shards are kept
   * whole too.
   */
  #standbyPositionCount = 0;
  /** By shard, the lowest position from which a standby cluster has read recently. */
  readonly #standbyPositions = new Map<number, number>();
  readonly #isArchived: () => boolean;
  readonly #kept = new Map<number, Set<KeptLog>>();

  /** `isArchived` returns true if an archive needs the logs of new shards from their beginning. */
  constructor(isArchived: () => boolean) {
    this.#isArchived = isArchived;
  }

  /** Keeps the shard's log above a position until the returned function is called. */
  add(shard: number, kept: KeptLog): () => void {
    const ofShard = this.#kept.get(shard) ?? new Set<KeptLog>();
    this.#kept.set(shard, ofShard.add(kept));
    return () => void ofShard.delete(kept);
  }

  /** Keeps the log above `position` for a while, because a standby cluster is reading from there and will return. */
  expectAgain(shard: number, position: number, recordBytesBefore: number, clock: Pick<Clock, "setTimer">): void {
    if (position >= (this.#standbyPositions.get(shard) ?? Infinity)) return;
    this.#standbyPositions.set(shard, position);
    // A standby that makes no progress gets no new allowance, or the log would grow until it refuses writes.
    const earlier = [...(this.#kept.get(shard) ?? [])].find((kept) => kept.position === position);
    const release = this.add(shard, { position, recordBytesBefore: earlier?.recordBytesBefore ?? recordBytesBefore });
    this.#standbyPositionCount += 1;
    // After this time, the standby's next request sets a newer position.
    clock.setTimer(absenceMsMax, () => this.#standbyPositions.delete(shard));
    clock.setTimer(2 * absenceMsMax, () => {
      release();
      this.#standbyPositionCount -= 1;
    });
  }

  /**
   * Returns the position up to which the shard's log may be trimmed. A reader that is too far behind is ignored, and
   * will find a gap.
   */
  limitOf(shard: number, recordBytes: number): number {
    const awaitsArchiver = this.#isArchived() && !this.knownToArchiver.has(shard);
    const awaitsStandby = this.#standbyPositionCount > 0 && !this.#kept.has(shard);
    if ((awaitsArchiver || awaitsStandby) && recordBytes <= defaultSnapshotSettings.heldLogBytesMax) return 0;
    return this.readersLimitOf(shard, recordBytes);
  }

  /** Like {@link limitOf}, but only for readers that have named a position. Those that may come can use another node. */
  readersLimitOf(shard: number, recordBytes: number): number {
    let limit = Infinity;
    const ofShard = this.#kept.get(shard);
    for (const kept of ofShard ?? []) if (kept.isAbandoned?.() === true) ofShard?.delete(kept);
    for (const { position, recordBytesBefore, bytesMax = defaultSnapshotSettings.heldLogBytesMax } of ofShard ?? []) {
      const isShort = recordBytes - recordBytesBefore <= bytesMax;
      if (isShort) limit = Math.min(limit, position);
    }
    return limit;
  }
}
