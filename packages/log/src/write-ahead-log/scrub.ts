/** Reads the files of an open log again, to find the damage that would make the next start refuse them. */
import { type Disk, type DiskFile, QuipuError } from "@quipu/core";
import { corrupt, isUnreadable, readFully, type Segment, writeAllAndSync } from "./segment.ts";
import { openIfThere, readChunk } from "./segment-reader.ts";

/** Called after each read with its size. The scrub goes on when it resolves. */
export type Pace = (bytes: number) => Promise<void>;

/** Comparing so many zeros takes a fraction of a millisecond, and less than the read and the pause around it. */
const chunkBytes = 2 * 1024 * 1024;

/** Runs `action` on a file of the log. Resolves to undefined if that was deleted, or is not prepared yet. */
async function withFile<Result>(
  disk: Disk,
  path: string,
  action: (file: DiskFile) => Promise<Result>,
): Promise<Result | undefined> {
  const file = await openIfThere(disk, path);
  try {
    return file && (await action(file));
  } finally {
    await file?.close();
  }
}

/** Resolves to a description of the first damaged frame, if there is one. */
export function findDamagedFrame(disk: Disk, segment: Segment, pace: Pace): Promise<string | undefined> {
  const end = segment.endPosition;
  return withFile(disk, segment.path, async (file) => {
    for (let position = 0; position < end;) {
      let length: number;
      try {
        ({ length } = await readChunk(file, segment, position, end));
      } catch (error) {
        if (isUnreadable(error)) return corrupt(segment.path, position, "the disk cannot read it (EIO)").message;
        if (error instanceof QuipuError) return error.message;
        throw error;
      }
      position += length;
      await pace(length);
    }
    return undefined;
  });
}

/** Resolves to the offsets of the chunks of unused space that are not all zero. That space shrinks meanwhile. */
export async function findUnclean(disk: Disk, path: string, usedBytes: () => number, pace: Pace): Promise<number[]> {
  const offsets: number[] = [];
  await withFile(disk, path, async (file) => {
    const size = await file.size();
    const chunk = new Uint8Array(Math.max(0, Math.min(chunkBytes, size - usedBytes())));
    for (let at = usedBytes(); at < size; at = Math.max(at + chunkBytes, usedBytes())) {
      const bytes = chunk.subarray(0, size - at);
      if (!(await isClean(file, bytes, at, usedBytes))) offsets.push(at);
      await pace(bytes.length);
    }
  });
  return offsets;
}

/**
 * Zeroes what is still unused of the chunk at `offset`, unless that is clean. No frame may be written meanwhile. Resolves
 * to a description of the damage, if there was any.
 */
export function wipeUnclean(disk: Disk, path: string, offset: number, usedBytes: number): Promise<string | undefined> {
  return withFile(disk, path, async (file) => {
    const start = Math.max(offset, usedBytes);
    const bytes = new Uint8Array(Math.max(0, Math.min(offset + chunkBytes, await file.size()) - start));
    if (await isClean(file, bytes, start, () => usedBytes)) return undefined;
    await writeAllAndSync(file, path, bytes.fill(0), start);
    return corrupt(path, start, "unused space is not zero").message;
  });
}

async function isClean(
  file: DiskFile,
  buffer: Uint8Array,
  position: number,
  usedBytes: () => number,
): Promise<boolean> {
  try {
    const length = await readFully(file, buffer, position);
    // Frames may have been written during the read.
    const bytes = buffer.subarray(Math.max(0, usedBytes() - position), length);
    // Each byte equals the next one, which native code compares quickly.
    return (bytes[0] ?? 0) === 0 && Buffer.compare(bytes.subarray(1), bytes.subarray(0, -1)) === 0;
  } catch (error) {
    if (isUnreadable(error)) return false;
    throw error;
  }
}
