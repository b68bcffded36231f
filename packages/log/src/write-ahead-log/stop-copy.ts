/**
 * A clean stop leaves a second copy of all that the log still needs: hard states and untrimmed records. If the next start
 * finds the log damaged, the copy replaces it. Nothing is lost, so the node keeps its votes.
 *
 * The copy is a full segment that continues the last frame. It exists only while the log is closed (W7).
 */
import { type Disk, DiskError, QuipuError } from "@quipu/core";
import { copySuffix, entryKind, frameKind, segmentNumber } from "./format.ts";
import { addGroups, FrameBuilder } from "./frame-builder.ts";
import type { LogTables } from "./log-tables.ts";
import type { WriteAheadLogLimits } from "./options.ts";
import { recover, type Recovered } from "./recovery.ts";
import { diskFull, isUnreadable, segmentPath, writeAllAndSync } from "./segment.ts";
import { readGroups } from "./segment-reader.ts";
import type { SyncedEnd } from "./synced-end.ts";

const unfinishedName = `wal-unfinished${copySuffix}`;

interface ClosedLog extends SyncedEnd {
  readonly disk: Disk;
  readonly directory: string;
  readonly limits: WriteAheadLogLimits;
  readonly tables: LogTables;
}

/** Writes the copy, unless it would be larger than a segment, the disk refuses it, or a needed record is damaged already. */
export async function writeCopy(log: ClosedLog): Promise<void> {
  const { disk, directory, tables } = log;
  const [active, unfinished] = [tables.segments.at(-1), `${directory}/${unfinishedName}`];
  if (active === undefined) return;
  try {
    const frames = await framesOf(log);
    const segment = { salt: active.salt, sizeBytes: sizeOf(frames) };
    const file = await disk.open(unfinished, { create: "new" });
    try {
      let [position, previous] = [0, log.frameChecksum];
      for (const [at, frame] of frames.entries()) {
        const kind = at === 0 ? frameKind.head : frameKind.entries;
        const { bytes, checksum } = frame.close(kind, log.frameNumber + 1 + at, previous, segment);
        await writeAllAndSync(file, unfinished, bytes, position);
        [position, previous] = [position + bytes.length, checksum];
      }
    } finally {
      await file.close();
    }
    await disk.rename(unfinished, segmentPath(directory, active.number + 1) + copySuffix);
    await disk.syncDirectory(directory);
  } catch (error) {
    if (!(error instanceof DiskError || error instanceof QuipuError)) throw error;
    await disk.remove(unfinished).catch(() => undefined);
  }
}

function sizeOf(frames: readonly FrameBuilder[]): number {
  return frames.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
}

/** Resolves to a head in which every group is empty, and frames with the records. */
async function framesOf({ disk, directory, limits, tables }: ClosedLog): Promise<readonly FrameBuilder[]> {
  const groups = [...tables.groups];
  let frame = new FrameBuilder();
  const frames = [frame];
  addGroups(frame, new Map(groups.map(([group, state]) => [group, { ...state, nextIndex: state.firstIndex }])));
  await readGroups({
    disk,
    segments: tables.segments,
    ranges: new Map(groups.map(([group, { firstIndex, nextIndex }]) => [group, { from: firstIndex, to: nextIndex }])),
    onRecords(group, first, records) {
      for (const [at, record] of records.entries()) {
        if (frames.length === 1 || frame.sizeBytesWith(1, record.length) > limits.frameBytesMax)
          frames.push((frame = new FrameBuilder()));
        frame.add(entryKind.record, group, first + at, record);
      }
      // A start reads a whole segment into memory.
      if (sizeOf(frames) > limits.segmentBytes) throw diskFull(directory);
    },
  });
  return frames;
}

/** Reads the log, or else its copy: then `damage` says why. Rejects with the error of the log if neither is intact. */
export async function recoverEither(
  disk: Disk,
  directory: string,
  frameBytesMax: number,
): Promise<Recovered & { readonly damage?: string }> {
  try {
    return await recover(disk, directory, frameBytesMax);
  } catch (error) {
    if (!isDamage(error)) throw error;
    const names = (await disk.list(directory)).filter((name) => name.endsWith(copySuffix));
    const number = names.flatMap((name) => segmentNumber(name.slice(0, -copySuffix.length)) ?? []).at(-1);
    if (number === undefined) throw error;
    const copy = await recover(disk, directory, frameBytesMax, number).catch((cause: unknown) => {
      throw isDamage(cause) ? error : cause;
    });
    return { ...copy, damage: error.message };
  }
}

function isDamage(error: unknown): error is Error {
  return isUnreadable(error) || (error instanceof QuipuError && error.code === "LOG_CORRUPT");
}

/** Reads a log that is about to be written. Puts the copy in its place if it is damaged, and otherwise deletes the copy. */
export async function recoverForWriting(
  disk: Disk,
  directory: string,
  frameBytesMax: number,
  onRestored: ((damage: string) => void) | undefined,
): Promise<Recovered> {
  const { damage, ...found } = await recoverEither(disk, directory, frameBytesMax);
  const [copy] = damage === undefined ? [] : found.tables.segments;
  for (const name of await disk.list(directory)) {
    const isObsolete = copy === undefined ? name.endsWith(copySuffix) : segmentNumber(name) !== undefined;
    if (isObsolete) await disk.remove(`${directory}/${name}`);
  }
  // Also if nothing was deleted: a killed process may have done that.
  await disk.syncDirectory(directory);
  if (copy === undefined || damage === undefined) return found;
  // Until here, a crash leaves the copy, and the next start does the same.
  await disk.rename(copy.path, segmentPath(directory, copy.number));
  onRestored?.(damage);
  return await recoverForWriting(disk, directory, frameBytesMax, undefined);
}
