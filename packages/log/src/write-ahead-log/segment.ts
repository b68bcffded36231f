/** A segment file of the log in memory, and helpers for the disk port. */
import { type Disk, DiskError, type DiskFile, QuipuError } from "@quipu/core";
import { segmentName } from "./format.ts";
import type { SegmentIndex } from "./segment-index.ts";

export interface Segment {
  readonly number: number;
  readonly path: string;
  readonly sizeBytes: number;
  readonly salt: number;
  readonly index: SegmentIndex;
  /** The durable frames end here; grows only while the segment is active. */
  endPosition: number;
}

export function segmentPath(directory: string, number: number): string {
  return `${directory}/${segmentName(number)}`;
}

export function corrupt(path: string, offset: number, what: string): QuipuError {
  return new QuipuError("LOG_CORRUPT", `${path} at offset ${offset}: ${what}`);
}

/** True for errors that go away once disk space is freed. */
export function isDiskFull(error: unknown): boolean {
  return error instanceof DiskError && (error.code === "ENOSPC" || error.code === "EDQUOT");
}

export function isUnreadable(error: unknown): boolean {
  return error instanceof DiskError && error.code === "EIO";
}

export function diskFull(directory: string): QuipuError {
  return new QuipuError(
    "DISK_FULL",
    `the disk is full: no room for another log segment in ${directory}/; reads still work. Free up disk space`,
  );
}

/**
 * Writes all of `bytes` and syncs. Continues after a short write; a write of zero bytes is an I/O error. Returns no
 * promise if the disk has blocked.
 */
export function writeAllAndSync(file: DiskFile, path: string, bytes: Uint8Array, position: number): Pending {
  return after(file.writeAndSync(bytes, position), (written) => {
    if (written === bytes.length) return undefined;
    if (written === 0) throw new DiskError("EIO", path, "write any further to");
    return writeAllAndSync(file, path, bytes.subarray(written), position + written);
  });
}

/** The rest of some work on the disk, or undefined if it is done. */
export type Pending = Promise<void> | undefined;

/** Calls `step` with the result: at once, unless that is a promise. */
export function after<Result extends number | void>(
  result: Result | Promise<Result>,
  step: (result: Result) => Pending | void,
): Pending {
  // `instanceof` fails in an application that has replaced the global Promise.
  return typeof result === "object" ? result.then(step) : (step(result) ?? undefined);
}

/**
 * Fills `into` from `position` on; resolves to the number of bytes read, which is smaller only at the end of the file.
 */
export async function readFully(file: DiskFile, into: Uint8Array, position: number): Promise<number> {
  let count = 0;
  while (count < into.length) {
    const more = await file.read(into.subarray(count), position + count);
    if (more === 0) break;
    count += more;
  }
  return count;
}

/**
 * Creates the directory if it is absent. Always syncs its parent, because a killed process may have created it without
 * doing so.
 */
export async function ensureDirectory(disk: Disk, directory: string): Promise<void> {
  if (!(await disk.exists(directory))) await disk.makeDirectory(directory);
  await disk.syncDirectory(parentOf(directory));
}

/** The directory that holds `path`. */
export function parentOf(path: string): string {
  const slash = path.lastIndexOf("/");
  return slash > 0 ? path.slice(0, slash) : slash === 0 ? "/" : ".";
}
