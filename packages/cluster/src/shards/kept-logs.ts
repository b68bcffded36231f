/** Limits the trimming of each log to what backups, the archive and standby clusters have read. */
import type { Clock } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import { defaultSnapshotSettings } from "@quipu/shard";

export interface KeptLogsOptions {
  readonly clock: Pick<Clock, "setTimer" | "monotonicMs">;
  /** Returns true if an archive needs the logs of new shards from their beginning. */
  readonly isArchived: () => boolean;
  /** Returns true if the logs are in a datastore that is running out of space. */
  readonly isNearlyFull: () => boolean;
}

/** How far a replica has applied its log. */
export interface AppliedLog {
  readonly position: number;
  /** The total size of the applied records. */
  readonly recordBytes: number;
}

interface KeptLog {
  readonly position: number;
  /** The total size of the records that the replica had applied when the log began to be kept. */
  readonly recordBytesBefore: number;
  /** The size of later records from which the log is no longer kept. Default: 128 MiB. */
  readonly bytesMax?: number | undefined;
  /** True for a backup, which keeps one position throughout and ends by itself. Other readers move theirs forward. */
  readonly isFixed?: boolean | undefined;
  readonly isAbandoned?: (() => boolean) | undefined;
  /** Returns when the reader last stored something. The archiver moves its positions only after a whole round. */
  readonly progressMs?: (() => number | undefined) | undefined;
  /** The time since which this position has kept records in a nearly full datastore. */
  blocksSinceMs?: number | undefined;
}

/** The time for which a standby cluster may be away, as for a restart, and still continue from its position. */
const absenceMsMax = 30_000;
/**
 * The time for which a reader that makes no progress may keep records in a nearly full datastore. The size limit is no
 * help there, because a full datastore takes no more records.
 */
const blockingMsMax = 60_000;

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
  readonly #options: KeptLogsOptions;
  readonly #kept = new Map<number, Set<KeptLog>>();
  /** By shard, the whole log, as it is kept for readers that have yet to name a position. */
  readonly #keptWhole = new Map<number, KeptLog>();

  constructor(options: KeptLogsOptions) {
    this.#options = options;
  }

  /** Keeps the shard's log above a position until the returned function is called. */
  add(shard: number, kept: KeptLog): () => void {
    const ofShard = this.#kept.get(shard) ?? new Set<KeptLog>();
    this.#kept.set(shard, ofShard.add(kept));
    return () => void ofShard.delete(kept);
  }

  /** Drops the notes about shards that the map has forgotten. */
  forget(map: ShardMap): void {
    map.prune(this.knownToArchiver, this.#kept, this.#keptWhole);
  }

  /** Keeps the log above `position` for a while, because a standby cluster is reading from there and will return. */
  expectAgain(shard: number, position: number, recordBytesBefore: number): void {
    if (position >= (this.#standbyPositions.get(shard) ?? Infinity)) return;
    this.#standbyPositions.set(shard, position);
    // A standby that makes no progress gets no new allowance, or the log would grow until it refuses writes.
    const earlier = [...(this.#kept.get(shard) ?? [])].find((kept) => kept.position === position);
    const release = this.add(shard, {
      position,
      recordBytesBefore: earlier?.recordBytesBefore ?? recordBytesBefore,
      blocksSinceMs: earlier?.blocksSinceMs,
    });
    this.#standbyPositionCount += 1;
    const { clock } = this.#options;
    // After this time, the standby's next request sets a newer position.
    clock.setTimer(absenceMsMax, () => this.#standbyPositions.delete(shard));
    clock.setTimer(2 * absenceMsMax, () => {
      release();
      this.#standbyPositionCount -= 1;
    });
  }

  /**
   * Returns the position up to which the shard's log may be trimmed. A reader that is too far behind, or is stuck while
   * the datastore is nearly full, is ignored and will find a gap.
   */
  limitOf(shard: number, applied: AppliedLog): number {
    const awaitsArchiver = this.#options.isArchived() && !this.knownToArchiver.has(shard);
    const awaitsStandby = this.#standbyPositionCount > 0 && !this.#kept.has(shard);
    if (awaitsArchiver || awaitsStandby) {
      const whole = this.#keptWhole.get(shard) ?? { position: 0, recordBytesBefore: 0 };
      this.#keptWhole.set(shard, whole);
      if (this.#holds(whole, applied)) return 0;
    }
    return this.readersLimitOf(shard, applied);
  }

  /** Like {@link limitOf}, but only for readers that have named a position. Those that may come can use another node. */
  readersLimitOf(shard: number, applied: AppliedLog): number {
    let limit = Infinity;
    const ofShard = this.#kept.get(shard);
    for (const kept of ofShard ?? []) {
      if (kept.isAbandoned?.() === true) ofShard?.delete(kept);
      else if (this.#holds(kept, applied)) limit = Math.min(limit, kept.position);
    }
    return limit;
  }

  #holds(kept: KeptLog, applied: AppliedLog): boolean {
    const { recordBytesBefore, bytesMax = defaultSnapshotSettings.heldLogBytesMax } = kept;
    return applied.recordBytes - recordBytesBefore <= bytesMax && !this.#blocksForTooLong(kept, applied);
  }

  /** It stays true until the reader makes progress. Otherwise the same position would fill the datastore again after each trim. */
  #blocksForTooLong(kept: KeptLog, applied: AppliedLog): boolean {
    const { clock, isNearlyFull } = this.#options;
    const nowMs = clock.monotonicMs();
    const stuckSinceMs = Math.max(kept.blocksSinceMs ?? nowMs, kept.progressMs?.() ?? -Infinity);
    if (nowMs - stuckSinceMs >= blockingMsMax) return true;
    const isBlocking = kept.isFixed !== true && kept.position < applied.position && isNearlyFull();
    kept.blocksSinceMs = isBlocking ? (kept.blocksSinceMs ?? nowMs) : undefined;
    return false;
  }
}
