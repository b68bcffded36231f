/**
 * Prepares the next segment in the background: creates it under a temporary name, fills it with zeros, syncs it,
 * renames it, and syncs the directory. So a commit never allocates disk space, a full disk is detected before anything
 * is written, and a file with a segment's name always has its full size.
 */
import { bulkWriteBytesMin, type Clock, type Disk, type DiskFile, invariant } from "@quipu/core";
import type { LogFailpoint } from "./failpoint.ts";
import type { WriteAheadLogLimits, WriteAheadLogOptions } from "./options.ts";
import type { UnusedSegment } from "./recovery.ts";
import { isDiskFull, segmentPath, writeAllAndSync } from "./segment.ts";

/**
 * The file is filled and synced in pieces of this size, so that the sync of a commit never waits for a whole segment of
 * zeros.
 */
const fillChunkBytes = 1024 * 1024;
/** The size while no commit waits for the segment. Commits go on then, and each may have to wait for one piece. */
const calmChunkBytes = bulkWriteBytesMin;

/** The pause before a retry after the disk was full. An attempt may use up the little space that is left. */
const retryAfterMs = 1000;

/** Name of the file being filled; a file with this name at start is a leftover. */
export const unfinishedName = "wal-unfinished";

export interface PreparedSegment {
  readonly number: number;
  readonly path: string;
  readonly sizeBytes: number;
  readonly file: DiskFile;
}

export class SegmentPreparer {
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #segmentBytes: number;
  readonly #clock: Pick<Clock, "monotonicMs">;
  readonly #failpoint: LogFailpoint | undefined;
  #next: Promise<PreparedSegment | undefined> | undefined;
  #nextNumber: number;
  #fullSinceMs: number | undefined;
  #closing = false;
  #isAwaited = false;

  constructor(
    disk: Disk,
    directory: string,
    segmentBytes: number,
    clock: Pick<Clock, "monotonicMs">,
    nextNumber: number,
    ready: PreparedSegment | undefined,
    failpoint?: LogFailpoint,
  ) {
    this.#disk = disk;
    this.#directory = directory;
    this.#segmentBytes = segmentBytes;
    this.#clock = clock;
    this.#failpoint = failpoint;
    this.#nextNumber = nextNumber;
    if (ready !== undefined) {
      invariant(ready.number === nextNumber, `W1: prepared segment ${ready.number} where ${nextNumber} is next`);
      this.#next = Promise.resolve(ready);
    }
  }

  /** Starts preparing the next segment, unless it is ready or in progress. */
  begin(): void {
    if (this.#next !== undefined) return;
    const preparation = this.#prepare(this.#nextNumber);
    // The caller of `take` handles the failure; until then it must not count as unhandled.
    preparation.catch(() => undefined);
    this.#next = preparation;
  }

  /** Returns the next segment, or undefined if the disk is full. Rejects on other disk errors. */
  async take(): Promise<PreparedSegment | undefined> {
    if (this.#fullSinceMs !== undefined && this.#clock.monotonicMs() - this.#fullSinceMs < retryAfterMs) {
      return undefined;
    }
    this.begin();
    const next = this.#next;
    this.#isAwaited = true;
    const taken = await next;
    this.#isAwaited = false;
    // In the meantime space may have been freed, and another preparation started.
    if (this.#next === next) this.#next = undefined;
    if (taken !== undefined) this.#nextNumber++;
    return taken;
  }

  /** Called when space was freed. Retries a preparation that failed on a full disk at once. */
  roomWasMade(): void {
    if (this.#fullSinceMs === undefined) return;
    this.#fullSinceMs = undefined;
    this.#next = undefined;
    this.begin();
  }

  /** Stops a preparation in progress; the next start removes its file. */
  async close(): Promise<void> {
    this.#closing = true;
    const ready = await this.#next?.catch(() => undefined);
    await ready?.file.close();
  }

  async #prepare(number: number): Promise<PreparedSegment | undefined> {
    const unfinished = `${this.#directory}/${unfinishedName}`;
    this.#fullSinceMs = undefined;
    if (await this.#disk.exists(unfinished)) await this.#disk.remove(unfinished);
    let file: DiskFile | undefined;
    let isFilled = false;
    try {
      file = await this.#disk.open(unfinished, { create: "new" });
      const zeros = new Uint8Array(Math.min(fillChunkBytes, this.#segmentBytes));
      for (let position = 0; position < this.#segmentBytes;) {
        if (this.#closing) {
          await file.close();
          return undefined;
        }
        const chunk = zeros.subarray(
          0,
          Math.min(this.#isAwaited ? fillChunkBytes : calmChunkBytes, this.#segmentBytes - position),
        );
        await writeAllAndSync(file, unfinished, chunk, position);
        position += chunk.length;
      }
      isFilled = true;
      const path = segmentPath(this.#directory, number);
      await this.#disk.rename(unfinished, path);
      if (this.#failpoint !== "directory-not-synced") await this.#disk.syncDirectory(this.#directory);
      // Reopen it under its final name, which error messages will show.
      await file.close();
      file = await this.#disk.open(path, { create: "no" });
      return { number, path, sizeBytes: this.#segmentBytes, file };
    } catch (error) {
      await file?.close();
      if (!isDiskFull(error)) {
        // Nothing relies on this file yet. So `take` tries a new one, instead of stopping the log over an old error.
        if (!isFilled && !this.#isAwaited) this.#next = undefined;
        throw error;
      }
      if (file !== undefined && (await this.#disk.exists(unfinished))) await this.#disk.remove(unfinished);
      // Only after the file is removed, because this allows another preparation to start.
      this.#fullSinceMs = this.#clock.monotonicMs();
      this.#next = undefined;
      return undefined;
    }
  }
}

/** Creates the preparer. It reuses the segment that was prepared before the restart, if that is intact. */
export async function makePreparer(
  options: WriteAheadLogOptions,
  limits: WriteAheadLogLimits,
  number: number,
  unused: UnusedSegment | undefined,
): Promise<SegmentPreparer> {
  const { disk, directory, clock, failpoint } = options;
  let ready: PreparedSegment | undefined;
  if (unused !== undefined) {
    const path = segmentPath(directory, number);
    const { sizeBytes, zero } = unused;
    if (zero && sizeBytes === limits.segmentBytes) {
      // The process that renamed the file may have been killed before it synced the directory.
      if (failpoint !== "directory-not-synced") await disk.syncDirectory(directory);
      ready = { number, path, sizeBytes, file: await disk.open(path, { create: "no" }) };
    } else {
      await disk.remove(path);
      await disk.syncDirectory(directory);
    }
  }
  return new SegmentPreparer(disk, directory, limits.segmentBytes, clock, number, ready, failpoint);
}
