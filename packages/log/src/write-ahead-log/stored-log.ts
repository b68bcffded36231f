/** Reads the write-ahead log of a stopped node. Unlike `WriteAheadLog.open`, it writes nothing, and leaves a torn tail. */
import type { Disk } from "@quipu/core";
import { writeAheadLogLimits } from "./options.ts";
import { readGroups } from "./segment-reader.ts";
import { recoverEither } from "./stop-copy.ts";
import type { WriteAheadLog } from "./write-ahead-log.ts";

export type StoredLog = Pick<WriteAheadLog, "hardState" | "firstIndex" | "readAll">;

/** Rejects with LOG_CORRUPT if the state of the log in `directory` cannot result from a crash, and it has no intact copy. */
export async function readStoredLog(disk: Disk, directory: string): Promise<StoredLog> {
  const { groups, segments } = (await recoverEither(disk, directory, writeAheadLogLimits.frameBytesMax)).tables;
  const firstIndex = (group: number): number => groups.get(group)?.firstIndex ?? 1;
  return {
    hardState: (group) => groups.get(group)?.hardState,
    firstIndex,
    readAll(group, take) {
      const ranges = new Map([[group, { from: firstIndex(group), to: groups.get(group)?.nextIndex ?? 1 }]]);
      const onRecords = (_: number, first: number, records: readonly Uint8Array[]): void => take(first, records);
      return readGroups({ disk, segments, ranges, onRecords });
    },
  };
}
