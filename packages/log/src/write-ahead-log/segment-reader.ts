/**
 * Reads records from the segment files: for readers below the in-memory window, and for the groups' owners at start.
 */
import { type Disk, DiskError, type DiskFile, invariant } from "@quipu/core";
import {
  type Entry,
  entryKind,
  forEachEntry,
  openFrameBody,
  paddedBytes,
  readFrameHeader,
  sectorBytes,
} from "./format.ts";
import { corrupt, readFully, type Segment } from "./segment.ts";
import { positionFor, startPosition } from "./segment-index.ts";

/** Size of one disk read; a larger frame is read separately. */
const readChunkBytes = 256 * 1024;

/**
 * Returns records of `group` from `from` on, at least one, as many as one chunk holds, in newly allocated memory.
 * Returns undefined if the segment was removed in the meantime. Rejects with LOG_CORRUPT if a frame is no longer valid.
 */
export async function readRecords(
  disk: Disk,
  segment: Segment,
  group: number,
  from: number,
): Promise<readonly Uint8Array[] | undefined> {
  const run = segment.index.runWith(group, from);
  invariant(run !== undefined, `W6: record ${from} of group ${group} is not in ${segment.path}`);
  const start = positionFor(run, from);
  // Bytes beyond this position may be half written at the moment.
  const end = segment.endPosition;
  const found: Uint8Array[] = [];
  // Push one at a time: a frame may hold more records than a call can take as arguments.
  const collector = new RecordCollector(new Map([[group, from]]), (_group, _first, records) => {
    for (const record of records) found.push(record);
  });
  const file = await openIfThere(disk, segment.path);
  if (file === undefined) return undefined;
  try {
    let position = start;
    while (position < end) {
      const chunk = await readChunk(file, segment, position, end);
      collector.scan(segment, chunk, position);
      if (found.length > 0) return found;
      position += chunk.length;
    }
  } finally {
    await file.close();
  }
  throw corrupt(segment.path, start, `record ${from} of group ${group} is not where it was written`);
}

/** The request of {@link readGroups}. */
export interface GroupsToRead {
  readonly disk: Disk;
  /** Oldest first. */
  readonly segments: readonly Segment[];
  /** For each group, its first index and the one past its last. */
  readonly ranges: ReadonlyMap<number, { readonly from: number; readonly to: number }>;
  /** Gets each group's records in index order, in pieces, as copies. */
  readonly onRecords: (group: number, first: number, records: readonly Uint8Array[]) => void;
}

/** Reads several groups in one pass. They must not be written to or trimmed in the meantime. */
export async function readGroups({ disk, segments, ranges, onRecords }: GroupsToRead): Promise<void> {
  const from = new Map([...ranges].map(([group, range]) => [group, range.from]));
  // Copy the records, because the owner keeps them: otherwise one small record would keep a whole chunk in memory.
  const copyOut = (group: number, first: number, records: readonly Uint8Array[]): void =>
    onRecords(
      group,
      first,
      records.map((record) => record.slice()),
    );
  const collector = new RecordCollector(from, copyOut);
  for (const segment of segments) await scanSegment(disk, segment, from, collector);
  for (const [group, { to }] of ranges) {
    const next = collector.next(group);
    if (next !== to) throw corrupt(segments[0]?.path ?? "", 0, `group ${group}: record ${next} is missing`);
  }
}

/** Reads from the first to the last frame in which one of the groups may have a live record. */
async function scanSegment(
  disk: Disk,
  segment: Segment,
  from: ReadonlyMap<number, number>,
  collector: RecordCollector,
): Promise<void> {
  let position = Infinity;
  const lasts = new Map<number, number>();
  for (const [group, index] of from) {
    const run = segment.index.runsFrom(group, index)[0];
    if (run === undefined) continue;
    position = Math.min(position, positionFor(run, Math.max(index, run.firstIndex)));
    lasts.set(group, segment.index.lastIndex(group) ?? 0);
  }
  if (lasts.size === 0) return;
  const file = await disk.open(segment.path, { create: "no" });
  try {
    const end = segment.endPosition;
    const more = (): boolean => [...lasts].some(([group, last]) => (collector.next(group) ?? 0) <= last);
    while (position < end && more()) {
      const chunk = await readChunk(file, segment, position, end);
      collector.scan(segment, chunk, position);
      position += chunk.length;
    }
  } finally {
    await file.close();
  }
}

export async function openIfThere(disk: Disk, path: string): Promise<DiskFile | undefined> {
  try {
    return await disk.open(path, { create: "no" });
  } catch (error) {
    if (error instanceof DiskError && error.code === "ENOENT") return undefined;
    throw error;
  }
}

/** Reads whole frames from `position` on, verified and opened. */
export async function readChunk(file: DiskFile, segment: Segment, position: number, end: number): Promise<Uint8Array> {
  let bytes = new Uint8Array(Math.min(readChunkBytes, end - position));
  await readFully(file, bytes, position);
  let whole = openFrames(bytes, segment, position);
  if (whole === 0) {
    const header = readFrameHeader(bytes, new DataView(bytes.buffer), 0);
    const needed = header === undefined ? 0 : paddedBytes(header.lengthBytes);
    if (needed > bytes.length && needed <= end - position) {
      bytes = new Uint8Array(needed);
      await readFully(file, bytes, position);
      whole = openFrames(bytes, segment, position);
    }
  }
  if (whole === 0) throw corrupt(segment.path, position, "the frame's checksum no longer matches");
  return bytes.subarray(0, whole);
}

/** Opens one frame after another; returns the position of the first frame that is cut off by the end of the chunk. */
function openFrames(bytes: Uint8Array, segment: Segment, filePosition: number): number {
  const view = new DataView(bytes.buffer);
  let at = 0;
  while (at + sectorBytes <= bytes.length) {
    const header = readFrameHeader(bytes, view, at);
    if (header !== undefined && at + paddedBytes(header.lengthBytes) > bytes.length) return at;
    if (header === undefined || header.salt !== segment.salt || !openFrameBody(bytes, view, at, header)) {
      throw corrupt(segment.path, filePosition + at, "the frame's checksum no longer matches");
    }
    at += paddedBytes(header.lengthBytes);
  }
  return at;
}

/** Consecutive live records of one group in one frame, beginning at `first`. */
interface Stretch {
  first: number;
  readonly records: Uint8Array[];
}

/**
 * Selects the live records of groups from frames that are scanned in order, and skips overwritten ones.
 *
 * Each group has an index from which its records are collected.
 */
class RecordCollector {
  /** The next index of each group. */
  readonly #next: Map<number, number>;
  readonly #stretches: Map<number, Stretch> = new Map();
  readonly #onRecords: (group: number, first: number, records: readonly Uint8Array[]) => void;

  /** `onRecords` gets the records of one group in one frame, in index order; the bytes are views of the frame. */
  constructor(
    from: ReadonlyMap<number, number>,
    onRecords: (group: number, first: number, records: readonly Uint8Array[]) => void,
  ) {
    this.#next = new Map(from);
    this.#onRecords = onRecords;
  }

  /** The next index of `group`. */
  next(group: number): number | undefined {
    return this.#next.get(group);
  }

  /** Processes the opened frames in `chunk`, which begins at `position` of `segment`. */
  scan(segment: Segment, chunk: Uint8Array, position: number): void {
    const view = new DataView(chunk.buffer, chunk.byteOffset, chunk.length);
    for (let at = 0; at < chunk.length;) {
      const header = readFrameHeader(chunk, view, at);
      invariant(header !== undefined, `the opened frame at ${at} has disappeared`);
      const frameAt = position + at;
      const whole = forEachEntry(chunk, view, at, header.lengthBytes, true, (entry) => {
        if (entry.kind === entryKind.record && this.#next.has(entry.group)) this.#take(segment, frameAt, entry);
      });
      invariant(whole, "an entry has a wrong checksum inside a valid frame");
      this.#deliver();
      at += paddedBytes(header.lengthBytes);
    }
  }

  #take(segment: Segment, frameAt: number, { group, index, payload }: Entry): void {
    const run = segment.index.runWith(group, index);
    const stretch = this.#stretches.get(group);
    if (run === undefined || frameAt < startPosition(run)) return;
    if (stretch === undefined) {
      this.#stretches.set(group, { first: index, records: [payload] });
      return;
    }
    const { first, records } = stretch;
    // If the index was written before in this same frame, the older record and all after it are overwritten. If the
    // index jumps ahead, the log was restarted, and all earlier records are obsolete.
    const wentOn = index <= first + records.length;
    records.length = wentOn ? Math.max(0, index - first) : 0;
    stretch.first = wentOn ? Math.min(first, index) : index;
    records.push(payload);
  }

  /** At the end of a frame all collected records are live, but may begin below the requested index. */
  #deliver(): void {
    for (const [group, { first, records }] of this.#stretches) {
      const next = this.#next.get(group) ?? 0;
      if (first + records.length <= next) continue;
      invariant(first <= next, `W5: group ${group}: record ${first} where ${next} is next`);
      this.#next.set(group, first + records.length);
      this.#onRecords(group, next, records.slice(next - first));
    }
    this.#stretches.clear();
  }
}
