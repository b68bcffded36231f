/**
 * Sets the pace at which a node reads its files again to find damage, and counts the results
 * (docs/design/storage.md#the-scrub). It has no timer: the owners of the files ask when they wake up anyway.
 */
import { type Clock, Serial, sleep } from "@quipu/core";

/** The rounds are the shortest interval apart for each so many bytes, which gives 270 KiB a second on average. */
const bytesPerInterval = 16 * 1024 * 1024;
const intervalMsMax = 24 * 3_600_000;
/** A round pauses after so many bytes, whose checksums take about half a millisecond. It reads 16 MiB a second. */
const sliceBytes = 256 * 1024;
const pauseMs = 16;

/** Called after each read of a scrub with its size. The scrub goes on when it resolves. */
export type ScrubPace = (bytes: number) => Promise<void>;

export class Scrubber {
  bytesRead = 0;
  filesRepaired = 0;
  /** The number of segments of the write-ahead log, or of checkpoints in a datastore, that are damaged at present. */
  otherDamaged = 0;
  readonly #intervalMsMin: number;
  readonly #turns = new Serial();
  #unpausedBytes = 0;

  constructor(intervalMsMin: number) {
    this.#intervalMsMin = intervalMsMin;
  }

  /** Returns the time between two rounds over files of this size. */
  intervalMsFor(bytes: number): number {
    return Math.min(intervalMsMax, this.#intervalMsMin * Math.max(1, bytes / bytesPerInterval));
  }

  /**
   * Runs a part of a round after those that have asked before. Owners wait in line, because one that only looked for a free
   * moment could meet another's timer every time. `signal` ends the wait, but not the action.
   */
  run<Result>(
    clock: Pick<Clock, "setTimer">,
    action: (pace: ScrubPace) => Promise<Result>,
    signal?: AbortSignal,
  ): Promise<Result> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      const leave = (): void => reject(signal?.reason as Error);
      signal?.addEventListener("abort", leave);
      const takeTurn = (): Promise<Result> => {
        signal?.removeEventListener("abort", leave);
        signal?.throwIfAborted();
        return action((bytes) => this.#pace(clock, bytes));
      };
      this.#turns.run(takeTurn).then(resolve, reject);
    });
  }

  async #pace(clock: Pick<Clock, "setTimer">, bytes: number): Promise<void> {
    this.bytesRead += bytes;
    this.#unpausedBytes += bytes;
    if (this.#unpausedBytes < sliceBytes) return;
    const slices = Math.floor(this.#unpausedBytes / sliceBytes);
    this.#unpausedBytes = 0;
    await sleep(clock, slices * pauseMs);
  }

  countRepair(): void {
    this.filesRepaired++;
  }
}
