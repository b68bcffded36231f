/** Reads the sizes of the machine's memory and disk, and how much of them is used. */
import { statfs } from "node:fs/promises";
import { totalmem } from "node:os";
import { getHeapSpaceStatistics, getHeapStatistics } from "node:v8";

/** Returns the memory of the machine, or the limit of the container if that is lower. */
export function machineMemoryBytes(): number {
  // Without a limit, the value is 0 or a huge number.
  return Math.min(totalmem(), process.constrainedMemory() || Infinity);
}

/** The most that the young generation takes of the heap's limit: three times the semi-space of bin/quipu. */
const youngBytesMax = 96 * 1024 ** 2;

/** Returns the resident size of the process, and the use and the limit of the heap's old generation. */
export function readMemory(): Readonly<Record<"residentBytes" | "heapBytes" | "heapBytesMax", number>> {
  const old = getHeapSpaceStatistics().filter((space) => !space.space_name.startsWith("new_"));
  const limit = getHeapStatistics().heap_size_limit;
  return {
    residentBytes: process.memoryUsage.rss(),
    heapBytes: old.reduce((sum, space) => sum + space.space_used_size, 0),
    heapBytesMax: Math.max(limit / 2, limit - youngBytesMax),
  };
}

/** Returns the size of the file system of `directory`, and its free space without what it reserves for root. */
export async function readDisk(directory: string): Promise<Readonly<Record<"diskBytes" | "freeDiskBytes", number>>> {
  const { blocks, bavail, bsize } = await statfs(directory);
  return { diskBytes: blocks * bsize, freeDiskBytes: bavail * bsize };
}
