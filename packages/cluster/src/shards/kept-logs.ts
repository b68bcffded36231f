/** Tracks the part of each log that a backup or the archive still has to read. */
import type { Clock } from "@quipu/core";
import { defaultSnapshotSettings } from "@quipu/shard";

/** What an archiver is asked before records are deleted in another way than by a trim. */
export interface ArchiveNeeds {
  mayDrop(shard: number, upTo: number): boolean;
  mayLeave(shard: number): boolean;
}

interface KeptLog {
  readonly position: number;
  /** Size of the records that the replica had applied when this began. */
  readonly recordBytesBefore: number;
}

/** A standby cluster that was restarted goes on where it was if it is back within this time. */
const absenceMsMax = 30_000;

export class KeptLogs {
  /** Standby clusters that read lately need them too. */
  #newLately = 0;
  /** By shard, the position from which a standby cluster has read lately. */
  readonly #lately = new Map<number, number>();
  readonly #isArchived: () => boolean;
  readonly #kept = new Map<number, Set<KeptLog>>();

  /** `isArchived`: an archive needs the logs of new shards from their beginning. */
  constructor(isArchived: () => boolean) {
    this.#isArchived = isArchived;
  }

  /** Ends when the returned function is called. */
  add(shard: number, position: number, recordBytesBefore: number): () => void {
    const kept = { position, recordBytesBefore };
    const ofShard = this.#kept.get(shard) ?? new Set<KeptLog>();
    this.#kept.set(shard, ofShard.add(kept));
    return () => void ofShard.delete(kept);
  }

  /** A standby cluster reads from this position on, and will come again. */
  expectAgain(shard: number, position: number, recordBytesBefore: number, clock: Pick<Clock, "setTimer">): void {
    if (position >= (this.#lately.get(shard) ?? Infinity)) return;
    this.#lately.set(shard, position);
    const release = this.add(shard, position, recordBytesBefore);
    this.#newLately += 1;
    // The next request after that says how far the reader is now.
    clock.setTimer(absenceMsMax, () => this.#lately.delete(shard));
    clock.setTimer(2 * absenceMsMax, () => {
      release();
      this.#newLately -= 1;
    });
  }

  /** Up to where the log of the shard may be trimmed. Who is too slow finds a gap. */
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
