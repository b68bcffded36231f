/**
 * Makes the end of the log, as found at start, durable before anything relies on it.
 *
 * A start reads through the page cache, which may return bytes that are not on the disk: those of a process that was
 * killed before its sync returned, and those whose sync failed. After a failed sync the kernel marks the pages as clean
 * (Rebello et al., "Can Applications Recover from fsync Failures?", ATC 2020), so another sync writes nothing and
 * succeeds, and the next power failure loses the bytes. Only writing the bytes again ensures that they reach the disk.
 *
 * This concerns every byte written since the last successful sync. At most one frame is unsynced at any time, so these
 * are the last frame, or the sectors of a torn frame that an earlier start wiped. Nothing before the last frame needs
 * to be written again.
 */
import { crc32 } from "node:zlib";
import type { Disk, DiskFile } from "@quipu/core";
import { frameHeaderBytes, frameKind, sectorBytes, writeFrameHeader } from "./format.ts";
import type { LogFailpoint } from "./failpoint.ts";
import type { Recovered } from "./recovery.ts";
import { type Segment, writeAllAndSync } from "./segment.ts";

/** Opens the segment that new frames are appended to. Its whole content is on disk when this resolves. */
export async function openActive(
  disk: Disk,
  segment: Segment,
  recovered: Recovered,
  failpoint: LogFailpoint | undefined,
): Promise<DiskFile> {
  const file = await disk.open(segment.path, { create: "no" });
  if (failpoint === "found-end-only-synced") await file.sync();
  else if (recovered.tornBytes > 0) await wipeTorn(file, segment, recovered);
  else await writeAgain(file, segment, recovered.unprovenFrame);
  return file;
}

/**
 * Rewrites the last frame, unless it is known to have been synced, and the sector after it, which {@link wipeTorn}
 * wipes last.
 */
async function writeAgain(file: DiskFile, segment: Segment, frame: Uint8Array = new Uint8Array()): Promise<void> {
  const { path, endPosition, sizeBytes } = segment;
  const bytes = new Uint8Array(frame.length + (endPosition < sizeBytes ? sectorBytes : 0));
  bytes.set(frame);
  if (bytes.length > 0) await writeAllAndSync(file, path, bytes, endPosition - frame.length);
}

/**
 * Zeroes the sectors of a torn frame: otherwise they could mix with those of the next frame, if that is torn too. The
 * first sector is wiped last: until all others are zero on disk, it holds the header of a frame as long as the torn
 * one. So if a sync fails here, the next start finds a torn frame again, or only has to wipe one sector again.
 */
async function wipeTorn(file: DiskFile, segment: Segment, recovered: Recovered): Promise<void> {
  const { path, endPosition, sizeBytes, salt } = segment;
  const { tornBytes } = recovered;
  if (tornBytes > sectorBytes) {
    const bytes = new Uint8Array(tornBytes);
    writeFrameHeader(bytes, new DataView(bytes.buffer), 0, {
      kind: frameKind.entries,
      lengthBytes: tornBytes,
      number: recovered.lastFrameNumber + 1,
      previousChecksum: recovered.lastFrameChecksum,
      salt,
      mask: 0,
      // The checksum of another body, so that this frame is never valid.
      bodyChecksum: ~crc32(bytes.subarray(frameHeaderBytes)) >>> 0,
      segmentBytes: sizeBytes,
    });
    await writeAllAndSync(file, path, bytes, endPosition);
  }
  await writeAllAndSync(file, path, new Uint8Array(sectorBytes), endPosition);
}
