/** How far a disk has come: numbers that only grow on it, so that a disk that was set back to an earlier state shows. */
export interface DiskWatermark {
  /** Processes that were started on it. */
  readonly starts: number;
  /** Random, of the last start: a disk that was set back counts on to numbers that were there before. */
  readonly tag: number;
  /** Frames of the write-ahead log that are durable. */
  readonly frames: number;
}

/** One start of a process, as its own disk remembers it. */
export interface DiskStart {
  readonly tag: number;
  /** Durable at that moment: whatever was told in the starts before is no more. */
  readonly frames: number;
}

/** What a disk knows of itself. */
export interface DiskHistory {
  readonly starts: number;
  /** The last ones, the newest last. */
  readonly recent: readonly DiskStart[];
}

/**
 * Whether this disk has less than it once had. `seen` is what another node remembers of it. The numbers alone do not tell: a disk that was
 * set back may have been started, and written to, often since.
 */
export function isSetBack({ starts, recent }: DiskHistory, framesNow: number, seen: DiskWatermark): boolean {
  if (seen.starts > starts) return true;
  const at = recent.length - 1 - (starts - seen.starts);
  const start = recent[at];
  // So long ago that this disk remembers it no more.
  if (start === undefined) return false;
  return start.tag !== seen.tag || seen.frames > (recent[at + 1]?.frames ?? framesNow);
}
