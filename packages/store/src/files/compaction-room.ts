/** Decides if the disk has room for a compaction (docs/design/storage.md#a-full-disk). The shards of a node share it. */

export interface DiskRoom {
  readonly diskBytes: number;
  readonly freeDiskBytes: number;
  /** What the store can still write when nothing is free. */
  readonly spareBytes: number;
}

/** Returns the free space below which a node refuses new entries, so that the log and checkpoints go on. */
export function diskReserveBytes(diskBytes: number): number {
  return Math.min(1024 ** 3, 0.05 * diskBytes);
}

/** A compaction frees space if its output has at most this fraction of its input. */
const freeingShareMax = 0.9;

export class CompactionRoom {
  /** The estimated output of all compactions in progress. */
  #claimedBytes = 0;
  readonly #read: () => Promise<DiskRoom>;
  #room: DiskRoom | undefined;

  constructor(read: () => Promise<DiskRoom>) {
    this.#read = read;
  }

  async measure(): Promise<void> {
    this.#room = await this.#read().catch(() => undefined);
  }

  claimDuring<Result>(compaction: Promise<Result>, bytes: number): Promise<Result> {
    this.#claimedBytes += bytes;
    return compaction.finally(() => (this.#claimedBytes -= bytes));
  }

  /** True if the compaction may start, by the last measurement. Without one, or if the disk reports no size, every compaction may. */
  allows(inputBytes: number, outputBytes: number): boolean {
    if (this.#room === undefined || this.#room.diskBytes === 0) return true;
    const { diskBytes, freeDiskBytes, spareBytes } = this.#room;
    const neededBytes = this.#claimedBytes + outputBytes;
    if (outputBytes <= freeingShareMax * inputBytes) return neededBytes <= freeDiskBytes + spareBytes;
    const aboveReserveBytes = freeDiskBytes - diskReserveBytes(diskBytes);
    // Inside the reserve, new entries are refused anyway, and the files of further checkpoints must not pile up.
    return neededBytes < (aboveReserveBytes > 0 ? aboveReserveBytes : (freeDiskBytes + spareBytes) / 2);
  }
}
