/** The ports and limits of a write-ahead log, with the reasons for the limits. */
import { type Clock, type Disk, invariant, type Random } from "@quipu/core";
import { entryHeaderBytes, sectorBytes } from "./format.ts";
import type { LogFailpoint } from "./failpoint.ts";

export interface WriteAheadLogLimits {
  /** Size of a segment file, filled with zeros before use: two of them always exist. */
  readonly segmentBytes: number;
  /** Largest frame. It also bounds the queue, because all waiting writes form the next frame. */
  readonly frameBytesMax: number;
  /** The maximum size of a group's hard state. Every segment's head repeats all hard states. */
  readonly hardStateBytesMax: number;
  readonly groupsMax: number;
}

export const writeAheadLogLimits: WriteAheadLogLimits = {
  // At 100 MB/s a new one begins every 0.3 s; small enough that an empty node starts quickly.
  segmentBytes: 32 * 1024 * 1024,
  // If a disk with 100 MB/s stalls for 50 ms, 5 MB are waiting.
  frameBytesMax: 8 * 1024 * 1024,
  // Raft's hard state holds term, vote, and the log's start with its configuration: at most a joint one of nine and
  // nine members.
  hardStateBytesMax: 1024,
  groupsMax: 4096,
};

/**
 * Space reserved at the end of a segment for writes without records: on a full disk, trims must still work to free
 * space, and members must still vote. A sixty-fourth holds about 300 writes with hard states of maximum size.
 */
export function reserveBytes(segmentBytes: number): number {
  return Math.max(16 * 1024, Math.floor(segmentBytes / 64 / sectorBytes) * sectorBytes);
}

/** An incomplete frame that is dropped: its sync had not returned, so nothing in it was acknowledged. */
export interface TornTail {
  readonly path: string;
  readonly offset: number;
  readonly bytes: number;
}

export interface WriteAheadLogOptions {
  readonly disk: Disk;
  readonly directory: string;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer" | "endOfTurn">;
  /** Used for segment salts. Seed it from the operating system; otherwise a client could imitate frames. */
  readonly random: Random;
  readonly limits?: Partial<WriteAheadLogLimits>;
  /**
   * Called once when a write or sync failed, or a reader threw: the content of the disk is unknown, or the state above
   * is broken. Production ends the process; the next start reads what is on disk.
   */
  readonly onFatal: (error: unknown) => void;
  /**
   * Called at start if the log ends with an incomplete frame, which was being written when the process or the machine
   * stopped.
   */
  readonly onTornTail?: ((torn: TornTail) => void) | undefined;
  /** Called at start if the log was damaged, and the copy from its last stop has replaced it. Nothing is lost. */
  readonly onRestored?: ((damage: string) => void) | undefined;
  /** Tests only. */
  readonly failpoint?: LogFailpoint | undefined;
}

/** Asserts that a segment can hold its head, the largest frame and the reserve; otherwise an append might never fit. */
export function checkLimits(limits: WriteAheadLogLimits): void {
  const headBytesMax = limits.groupsMax * (3 * entryHeaderBytes + limits.hardStateBytesMax) + 1024;
  const needed = headBytesMax + limits.frameBytesMax + reserveBytes(limits.segmentBytes);
  invariant(limits.segmentBytes % sectorBytes === 0, `segmentBytes ${limits.segmentBytes} is not whole sectors`);
  invariant(limits.segmentBytes >= needed, `segmentBytes ${limits.segmentBytes} < ${needed}`);
  invariant(headBytesMax <= limits.frameBytesMax, `a head may have ${headBytesMax} bytes, more than one frame`);
}
