/**
 * Sets the pace at which a node reads its files again to find damage, and counts the results
 * (docs/design/storage.md#the-scrub). It has no timer: the owners of the files ask when they wake up anyway.
 */
import { type Clock, sleep } from "@quipu/core";

/** The rounds are the shortest interval apart for each so many bytes, which gives 270 KiB a second on average. */
const bytesPerInterval = 16 * 1024 * 1024;
const intervalMsMax = 24 * 3_600_000;
/** A round pauses after so many bytes, whose checksums take about half a millisecond. It reads 16 MiB a second. */
const sliceBytes = 256 * 1024;
const pauseMs = 16;

/** Called after each read of a scrub with its size. The scrub goes on when it resolves. */
export type ScrubPace = (bytes: number) => Promise<void>;

export class Scrubber {
  /** True while one of the node's files is being read. The others wait for their turn. */
  isBusy = false;
  /** True while the write-ahead log waits for its turn. Its timer could otherwise meet the other files' every time. */
  isAwaited = false;
  bytesRead = 0;
  filesRepaired = 0;
  /** The number of segments of the write-ahead log, or of checkpoints in a datastore, that are damaged at present. */
  otherDamaged = 0;
  readonly #intervalMsMin: number;
  #unpausedBytes = 0;

  constructor(intervalMsMin: number) {
    this.#intervalMsMin = intervalMsMin;
  }

  /** True if a file other than the write-ahead log may be read now. */
  get isFree(): boolean {
    return !this.isBusy && !this.isAwaited;
  }

  /** Returns the time between two rounds over files of this size. */
  intervalMsFor(bytes: number): number {
    return Math.min(intervalMsMax, this.#intervalMsMin * Math.max(1, bytes / bytesPerInterval));
  }

  /** Runs a part of a round. The scrubber must not be busy. */
  async run<Result>(clock: Pick<Clock, "setTimer">, action: (pace: ScrubPace) => Promise<Result>): Promise<Result> {
    this.isBusy = true;
    try {
      return await action(async (bytes) => {
        this.bytesRead += bytes;
        this.#unpausedBytes += bytes;
        if (this.#unpausedBytes < sliceBytes) return;
        const slices = Math.floor(this.#unpausedBytes / sliceBytes);
        this.#unpausedBytes = 0;
        await sleep(clock, slices * pauseMs);
      });
    } finally {
      this.isBusy = false;
    }
  }

  countRepair(): void {
    this.filesRepaired++;
  }
}
