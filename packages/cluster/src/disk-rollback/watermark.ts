/** Disk watermarks: counters that only grow on a disk, and so reveal when it was rolled back to an earlier state. */
export interface DiskWatermark {
  /** The number of times that a process has started on the disk. */
  readonly starts: number;
  /**
   * The random tag of the last start. It is needed because a rolled-back disk counts through the same start numbers
   * again.
   */
  readonly tag: number;
  /** The number of durable frames in the write-ahead log. */
  readonly frames: number;
}

/** One start of a process, as its own disk remembers it. */
export interface DiskStart {
  readonly tag: number;
  /** The number of durable frames at this start. No earlier start can have reported more. */
  readonly frames: number;
}

/** A disk's record of its own starts. */
export interface DiskHistory {
  readonly starts: number;
  /** The most recent starts, oldest first. */
  readonly recent: readonly DiskStart[];
}

/**
 * True if this disk was rolled back. `seen` is the watermark that a peer remembers of it. The counters alone cannot
 * show this, because the disk may have been started and written to many times since the rollback.
 */
export function isRolledBack({ starts, recent }: DiskHistory, framesNow: number, seen: DiskWatermark): boolean {
  if (seen.starts > starts) return true;
  const at = recent.length - 1 - (starts - seen.starts);
  const start = recent[at];
  // That start is too old to be in the history, so there is no way to tell.
  if (start === undefined) return false;
  return start.tag !== seen.tag || seen.frames > (recent[at + 1]?.frames ?? framesNow);
}
