/** Removes the oldest segments once no group needs anything in them. */
import type { Disk } from "@quipu/core";
import type { LogTables } from "./log-tables.ts";
import { segmentPath } from "./segment.ts";

/** Removes unneeded segments, oldest first. Never removes the last one, which is being written. */
export async function removeUnneeded(
  disk: Disk,
  directory: string,
  tables: LogTables,
  onRemoved: () => void,
): Promise<void> {
  for (;;) {
    const { segments } = tables;
    const oldest = segments[0];
    if (oldest === undefined || segments.length === 1) return;
    if (tables.neededBy(oldest).length > 0) return;
    segments.shift();
    await disk.remove(segmentPath(directory, oldest.number));
    // Sync after each removal: if two names were removed and only the later removal reached the disk, a gap would
    // remain.
    await disk.syncDirectory(directory);
    onRemoved();
  }
}
