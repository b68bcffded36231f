/** Chooses the files that are compacted next (docs/design/storage.md#compaction). A compaction always takes adjacent files. */
import { SlotSet } from "@quipu/routing";
import { allClosedHolds, allIdempotencyKeys } from "@quipu/tables/retained/retained-entry";
import type { OpenRetainedFile } from "../files/retained-file.ts";
import type { StoreSettings } from "../files/settings.ts";
import type { Horizon } from "../format/jobs.ts";
import { bytesOf } from "../format/manifest.ts";
import type { StateFile } from "../format/state-file.ts";

/** The files from index `from` up to, but without, `to`. */
export type Span = readonly [from: number, to: number];

/** The base is compacted when the changes have this fraction of its size. A start reads at most so much more. */
const changesMax = 1 / 3;
/** Other compactions write at most this fraction of the base, so that the next backup has little to copy. */
const compactedChangesMax = 1 / 16;
/** A file has at most this fraction of all retained entries, because it takes space until its last one has ended. */
const retainedFileMax = 1 / 4;
/** The largest file of retained entries. Its index has about 200 MB, and its compaction takes less than a minute. */
const retainedBytesMax = 4 * 1024 ** 3;

/** Yields the compactions that are due, the most useful first. The disk may have room only for a later one. */
export function* stateCompactions(
  files: readonly StateFile[],
  { compactionWidth, smallFileBytes }: StoreSettings,
): Generator<Span> {
  const [base, ...changes] = files;
  if (base === undefined || (files.length < compactionWidth && bytesOf(files) < smallFileBytes)) return;
  // Entries count too, because a short deletion may free a long value.
  const entries = changes.reduce((sum, file) => sum + file.entries, 0);
  if (bytesOf(changes) > changesMax * base.bytes || entries > changesMax * base.entries) yield [0, files.length];
  const sizes = [Infinity, ...changes.map(({ bytes }) => bytes)];
  yield* similarFiles(sizes, compactionWidth, Math.max(smallFileBytes, compactedChangesMax * base.bytes));
}

/** The memory of the smallest entry, a counter with a short key. */
const entryMemoryBytesMin = 64;

/** Estimates the size of the file that replaces all `files` of a state that takes `memoryBytes` now. */
export function compactedBytesOf(files: readonly StateFile[], memoryBytes: number): number {
  const entryBytes = Math.max(...files.map(({ bytes, entries }) => bytes / Math.max(1, entries)));
  return Math.min(bytesOf(files), memoryBytes, (memoryBytes / entryMemoryBytesMin) * entryBytes);
}

/** Like {@link stateCompactions}. Damaged files are only ever deleted. */
export function* retainedCompactions(
  files: readonly OpenRetainedFile[],
  horizon: Horizon,
  { compactionWidth, smallFileBytes }: StoreSettings,
): Generator<Span> {
  const alone = (isChosen: (open: OpenRetainedFile) => boolean): readonly Span[] =>
    files.flatMap((open, at) => (isChosen(open) ? [[at, at + 1] as const] : []));
  const sizes = files.map(({ file, damage }) => (damage === undefined ? file.bytes : Infinity));
  const share = retainedFileMax * bytesOf(files.map(({ file }) => file));
  yield* alone(({ counts }) => counts.lastEndMs <= horizon.nowMs);
  yield* similarFiles(sizes, compactionWidth, Math.min(retainedBytesMax, Math.max(16 * smallFileBytes, share)));
  yield* alone((open) => open.damage === undefined && isWasteful(open, horizon));
}

/** Returns the number of the file's entries that have not ended, in any slot. */
export function liveEntriesOf({ counts }: OpenRetainedFile, { nowMs }: Horizon): number {
  return counts.sum(allIdempotencyKeys, "entries", nowMs) + counts.sum(allClosedHolds, "entries", nowMs);
}

/**
 * True if the file is from before a split, or has the copies of a cancelled merge of shards, or most of its entries have
 * ended while the others stay for long.
 */
function isWasteful(open: OpenRetainedFile, horizon: Horizon): boolean {
  const [{ file, counts }, { nowMs, epoch, slots }] = [open, horizon];
  if ((file.index?.epoch ?? epoch) < epoch || open.shareOf(slots && SlotSet.of(slots)) < 1) return true;
  return (
    2 * liveEntriesOf(open, horizon) < file.entries && counts.lastEndMs - nowMs > 2 * (nowMs - counts.nextEndMs(0))
  );
}

/** Yields, newest first, `width` or more files of which no older one is more than twice as large as all newer ones. */
function* similarFiles(sizes: readonly number[], width: number, bytesMax: number): Generator<Span> {
  for (let to = sizes.length; to >= width; to--) {
    let [from, sum, largest] = [to, 0, sizes[to - 1] as number];
    for (; from > 0; from--) {
      const size = sizes[from - 1] as number;
      if (size > 2 * largest || sum + size > bytesMax) break;
      sum += size;
      largest = Math.max(largest, size);
    }
    if (to - from >= width) yield [from, to];
  }
}
