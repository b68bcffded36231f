/**
 * Reads the segments at start: rebuilds the tables, finds the end of the log, and distinguishes a torn tail from
 * corruption.
 *
 * At most one frame is ever unsynced, sectors are zero before they are written, and a written sector is never all zero.
 * So the last frame is torn exactly if one of its sectors is still all zero, no frame follows, and none after it is
 * known to have been synced (synced-end.ts). Any other invalid data may have been acknowledged, so the start is
 * refused.
 */
import type { Disk } from "@quipu/core";
import {
  copySuffix,
  type Entry,
  entryKind,
  forEachEntry,
  type FrameHeader,
  frameHeaderBytes,
  frameKind,
  maskBody,
  openFrameBody,
  paddedBytes,
  readFrameHeader,
  sectorBytes,
  segmentNumber,
} from "./format.ts";
import { type GroupState, LogTables } from "./log-tables.ts";
import { corrupt, readFully, type Segment, segmentPath } from "./segment.ts";
import { SegmentIndex } from "./segment-index.ts";
import { readSyncedEnd, type SyncedEnd } from "./synced-end.ts";

export interface Recovered {
  /** The rebuilt tables. They have no segments if the log is new. */
  readonly tables: LogTables;
  /** A segment that was prepared but not used yet. */
  readonly unused: UnusedSegment | undefined;
  readonly lastFrameNumber: number;
  readonly lastFrameChecksum: number;
  /** The last frame as it is on disk, if it is not known to have been synced (see `openActive`). */
  readonly unprovenFrame: Uint8Array | undefined;
  /** Size of a torn frame in the active segment, which must be zeroed before the next commit. */
  readonly tornBytes: number;
}

export interface UnusedSegment {
  readonly number: number;
  readonly sizeBytes: number;
  /**
   * True if the file is all zero. Otherwise it holds fragments of a head that never became durable, and cannot be used.
   */
  readonly zero: boolean;
}

/** The end of a segment's frames, and the size of a torn frame after it. */
interface SegmentEnd {
  readonly position: number;
  /** The size of the fragments, from `position` on, of a frame that never became durable. */
  readonly tornBytes: number;
}

class Recovery {
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #frameBytesMax: number;
  readonly #tables: LogTables = new LogTables();
  readonly #segments: Segment[] = this.#tables.segments;
  /** For each group in the oldest head: live records below this index were in segments that have been removed. */
  readonly #goneBelow: Map<number, number> = new Map();
  #lastNumber = 0;
  #lastChecksum = 0;
  /** The position of the last frame in its segment; `#lastMask` is its mask, which is removed in memory. */
  #lastFrameAt = 0;
  #lastMask = 0;
  #unprovenFrame: Uint8Array | undefined;
  #tornBytes = 0;
  #unusedIsZero = true;
  #syncedEnd: SyncedEnd | undefined;
  #buffer: ArrayBuffer = new ArrayBuffer(0);

  constructor(disk: Disk, directory: string, frameBytesMax: number) {
    this.#disk = disk;
    this.#directory = directory;
    this.#frameBytesMax = frameBytesMax;
  }

  async run(): Promise<Recovered> {
    const numbers = await this.#segmentNumbers();
    this.#syncedEnd = await readSyncedEnd(this.#disk, this.#directory);
    let unused: UnusedSegment | undefined;
    for (const number of numbers) {
      const path = segmentPath(this.#directory, number);
      if (unused !== undefined) {
        throw corrupt(
          segmentPath(this.#directory, unused.number),
          0,
          "there is no frame here, but a later segment exists",
        );
      }
      const bytes = await this.#load(path);
      const segment = this.#scan(number, path, bytes);
      if (segment.endPosition === 0) unused = { number, sizeBytes: bytes.length, zero: this.#unusedIsZero };
    }
    this.#checkNothingMissing();
    this.#checkEnd(numbers[0] ?? 1);
    return this.#result(unused);
  }

  /** Reads the copy of a clean stop. It must continue the synced end, or it is outdated, and it has no torn tail. */
  async runOnCopy(number: number): Promise<Recovered> {
    const path = segmentPath(this.#directory, number) + copySuffix;
    const [bytes, end] = [await this.#load(path), await readSyncedEnd(this.#disk, this.#directory)];
    const head = readFrameHeader(bytes, new DataView(bytes.buffer), 0);
    if (end === undefined || head?.number !== end.frameNumber + 1 || head.previousChecksum !== end.frameChecksum)
      throw corrupt(path, 0, "the copy does not continue the log");
    const { endPosition } = this.#scan(number, path, bytes);
    if (endPosition < bytes.length) throw corrupt(path, endPosition, "the rest of the copy is lost");
    return this.#result(undefined);
  }

  #result(unused: UnusedSegment | undefined): Recovered {
    return {
      tables: this.#tables,
      unused,
      lastFrameNumber: this.#lastNumber,
      lastFrameChecksum: this.#lastChecksum,
      unprovenFrame: this.#unprovenFrame,
      tornBytes: this.#tornBytes,
    };
  }

  async #segmentNumbers(): Promise<readonly number[]> {
    const names = await this.#disk.list(this.#directory);
    const numbers = names.map(segmentNumber).filter((number) => number !== undefined);
    numbers.forEach((number, i) => {
      const expected = (numbers[0] ?? 0) + i;
      if (number !== expected) throw corrupt(segmentPath(this.#directory, expected), 0, "the segment is missing");
    });
    return numbers;
  }

  async #load(path: string): Promise<Uint8Array> {
    const file = await this.#disk.open(path, { create: "no" });
    try {
      const size = await file.size();
      if (this.#buffer.byteLength < size) this.#buffer = new ArrayBuffer(paddedBytes(size));
      const bytes = new Uint8Array(this.#buffer, 0, size);
      const count = await readFully(file, bytes, 0);
      if (count !== size || size === 0 || size % sectorBytes !== 0) {
        throw corrupt(path, count, `the file ends here, in mid-segment`);
      }
      return bytes;
    } finally {
      await file.close();
    }
  }

  /** Reads the frames of one segment. If the end is at 0, the segment was never used. */
  #scan(number: number, path: string, bytes: Uint8Array): Segment {
    const view = new DataView(bytes.buffer, 0, bytes.length);
    const oldest = this.#segments.length === 0;
    const head = readFrameHeader(bytes, view, 0);
    if (head !== undefined) this.#checkHead(head, number, path, bytes.length);
    const segment: Segment = {
      number,
      path,
      sizeBytes: bytes.length,
      salt: head?.salt ?? 0,
      index: new SegmentIndex(),
      endPosition: 0,
    };
    // Added before its frames are scanned, because truncations affect the segment that contains them too.
    this.#segments.push(segment);
    const end = this.#scanFrames(segment, bytes, view, oldest);
    segment.endPosition = end.position;
    if (end.position === 0) {
      this.#segments.pop();
      if (oldest && number > 1) throw corrupt(path, 0, "the oldest segment has no header");
      if (end.tornBytes > 0) this.#checkNotTornBefore();
      this.#unusedIsZero = end.tornBytes === 0;
    } else {
      this.#tornBytes = end.tornBytes;
      const isProven = (this.#syncedEnd?.frameNumber ?? 0) >= this.#lastNumber;
      this.#unprovenFrame = isProven ? undefined : this.#lastFrameOnDisk(bytes, end.position);
    }
    return segment;
  }

  #checkHead(head: FrameHeader, number: number, path: string, sizeBytes: number): void {
    if (head.segmentBytes !== sizeBytes) {
      throw corrupt(path, sizeBytes, `the file ends here but should have ${head.segmentBytes} bytes`);
    }
    const before = this.#segments.at(-1);
    if (before !== undefined) {
      this.#checkNotTornBefore();
      if (head.number > this.#lastNumber + 1) {
        throw corrupt(
          before.path,
          before.endPosition,
          `frames ${this.#lastNumber + 1} to ${head.number - 1} are missing`,
        );
      }
    } else if (number > 1) {
      // Earlier segments were trimmed: the chain of frames begins at the oldest head.
      this.#lastNumber = head.number - 1;
      this.#lastChecksum = head.previousChecksum;
    }
  }

  /** A segment begins only when everything before it is durable. */
  #checkNotTornBefore(): void {
    const before = this.#segments.at(-1);
    if (before === undefined || this.#tornBytes === 0) return;
    throw corrupt(before.path, before.endPosition, "the frame is incomplete, but a later segment exists");
  }

  #scanFrames(segment: Segment, bytes: Uint8Array, view: DataView, oldest: boolean): SegmentEnd {
    let position = 0;
    while (position < bytes.length) {
      const header = readFrameHeader(bytes, view, position);
      if (header === undefined) return this.#endAt(segment, bytes, view, position);
      if (header.number !== this.#lastNumber + 1 || header.previousChecksum !== this.#lastChecksum) {
        throw corrupt(segment.path, position, `frame ${header.number} does not follow frame ${this.#lastNumber}`);
      }
      if (header.salt !== segment.salt || (header.kind === frameKind.head) !== (position === 0)) {
        throw corrupt(segment.path, position, `frame ${header.number} belongs elsewhere`);
      }
      if (header.kind === frameKind.torn || !openFrameBody(bytes, view, position, header)) {
        return this.#tornOrCorrupt(segment, bytes, view, position, header);
      }
      const frameAt = position;
      const head = header.kind === frameKind.head ? new LogTables() : undefined;
      const whole = forEachEntry(bytes, view, position, header.lengthBytes, false, (entry) => {
        if (head !== undefined) takeHeadEntry(head, entry);
        else this.#take(segment, frameAt, entry);
      });
      if (head !== undefined) this.#takeHead(segment, head, oldest);
      if (!whole) throw corrupt(segment.path, position, `frame ${header.number} contains a truncated entry`);
      this.#lastNumber = header.number;
      this.#lastChecksum = header.checksum;
      this.#lastFrameAt = frameAt;
      this.#lastMask = header.mask;
      const { frameNumber, frameChecksum } = this.#syncedEnd ?? {};
      if (header.number === frameNumber && header.checksum !== frameChecksum) {
        throw corrupt(segment.path, frameAt, `frame ${frameNumber} differs from the one that was synced`);
      }
      position += paddedBytes(header.lengthBytes);
    }
    return { position, tornBytes: 0 };
  }

  #lastFrameOnDisk(bytes: Uint8Array, end: number): Uint8Array {
    const frame = bytes.slice(this.#lastFrameAt, end);
    if (this.#lastMask !== 0) maskBody(new DataView(frame.buffer), frameHeaderBytes, frame.length, this.#lastMask);
    return frame;
  }

  /**
   * Classifies a `position` where no frame begins: the end of the log, a torn frame without its first sector, or
   * damage.
   */
  #endAt(segment: Segment, bytes: Uint8Array, view: DataView, position: number): SegmentEnd {
    const words = new Int32Array(bytes.buffer, 0, bytes.length / 4);
    if (!sectorIsZero(words, position)) throw corrupt(segment.path, position, "neither a frame nor zero");
    this.#refuseFollower(segment, bytes, view, position);
    let last = words.length - 1;
    const from = position / 4;
    while (last >= from && words[last] === 0) last--;
    const tornBytes = last < from ? 0 : paddedBytes((last + 1) * 4 - position);
    if (tornBytes > this.#frameBytesMax) {
      throw corrupt(
        segment.path,
        position,
        `the sector is zero, but ${tornBytes} bytes follow, more than one frame can have`,
      );
    }
    return { position, tornBytes };
  }

  /** Classifies a frame with a valid header but a wrong body checksum as torn or corrupt. */
  #tornOrCorrupt(
    segment: Segment,
    bytes: Uint8Array,
    view: DataView,
    position: number,
    { kind, lengthBytes }: FrameHeader,
  ): SegmentEnd {
    const words = new Int32Array(bytes.buffer, 0, bytes.length / 4);
    const end = position + paddedBytes(lengthBytes);
    if (end > bytes.length) throw corrupt(segment.path, position, "the frame is longer than the segment");
    let torn = kind === frameKind.torn;
    for (let at = position; at < end && !torn; at += sectorBytes) torn = sectorIsZero(words, at);
    if (!torn) throw corrupt(segment.path, position, "the frame's checksum does not match");
    this.#refuseFollower(segment, bytes, view, position);
    return { position, tornBytes: end - position };
  }

  /** A frame begins only when all before it are durable, so a later header proves damage here. */
  #refuseFollower(segment: Segment, bytes: Uint8Array, view: DataView, position: number): void {
    for (let at = position + sectorBytes; at < bytes.length; at += sectorBytes) {
      const header = readFrameHeader(bytes, view, at);
      if (header === undefined || header.number <= this.#lastNumber) continue;
      if (position > 0 && header.salt !== segment.salt) continue;
      throw corrupt(segment.path, position, `damaged or lost, because frame ${header.number} follows at ${at}`);
    }
  }

  /** The oldest head defines the initial state of the groups; every later head must match the frames before it. */
  #takeHead(segment: Segment, head: LogTables, oldest: boolean): void {
    const { groups } = this.#tables;
    if (oldest) {
      for (const [group, state] of head.groups) {
        groups.set(group, state);
        this.#goneBelow.set(group, state.nextIndex);
      }
      return;
    }
    for (const group of new Set([...groups.keys(), ...head.groups.keys()])) {
      const inHead = head.groups.get(group);
      const found = groups.get(group);
      if (inHead === undefined || found === undefined || !sameState(inHead, found)) {
        throw corrupt(segment.path, 0, `group ${group} does not match the segments before`);
      }
    }
  }

  #take(segment: Segment, frameAt: number, entry: Entry): void {
    const { group, index } = entry;
    switch (entry.kind) {
      case entryKind.record:
        this.#takeRecord(segment, frameAt, group, index);
        return;
      case entryKind.hardState:
        this.#tables.saveHardState(group, entry.payload);
        return;
      case entryKind.firstIndex:
        this.#takeTrim(segment, frameAt, group, index);
        return;
      case entryKind.groupRemoved:
        this.#tables.remove(group);
        this.#goneBelow.delete(group);
        return;
      case entryKind.truncate:
        this.#takeTruncation(segment, frameAt, group, index);
        return;
      case entryKind.restart:
        this.#tables.restart(group, index);
        this.#goneBelow.delete(group);
        return;
      default:
        throw corrupt(segment.path, frameAt, `entry of unknown kind ${entry.kind}`);
    }
  }

  #takeRecord(segment: Segment, frameAt: number, group: number, index: number): void {
    const { nextIndex } = this.#tables.ensure(group);
    if (index !== nextIndex) {
      throw corrupt(segment.path, frameAt, `group ${group} continues at ${index} where ${nextIndex} is next`);
    }
    this.#tables.append(group, index, index, segment, frameAt);
  }

  #takeTrim(segment: Segment, frameAt: number, group: number, index: number): void {
    const { nextIndex } = this.#tables.ensure(group);
    if (index > nextIndex) {
      throw corrupt(segment.path, frameAt, `group ${group} is trimmed to ${index} where ${nextIndex} is next`);
    }
    this.#tables.trim(group, index);
  }

  #takeTruncation(segment: Segment, frameAt: number, group: number, from: number): void {
    const { firstIndex, nextIndex } = this.#tables.ensure(group);
    if (from < firstIndex || from > nextIndex) {
      throw corrupt(segment.path, frameAt, `group ${group} is cut at ${from}, not in ${firstIndex} to ${nextIndex}`);
    }
    this.#tables.truncate(group, from);
    // The records that replace them are in segments that still exist.
    this.#goneBelow.set(group, Math.min(this.#goneBelow.get(group) ?? 0, from));
  }

  /** If a frame was synced but is missing, the disk has lost it, and with it acknowledged changes. */
  #checkEnd(firstSegment: number): void {
    const synced = this.#syncedEnd?.frameNumber ?? 0;
    if (synced <= this.#lastNumber) return;
    const last = this.#segments.at(-1);
    const path = last?.path ?? segmentPath(this.#directory, firstSegment);
    const lost = `frames ${this.#lastNumber + 1} to ${synced} were synced and are missing`;
    throw corrupt(
      path,
      last?.endPosition ?? 0,
      `the log ends here, but ${lost}: the disk has lost acknowledged writes`,
    );
  }

  /** All records from a group's first index on must be in an existing segment. */
  #checkNothingMissing(): void {
    const oldest = this.#segments[0];
    for (const [group, goneBelow] of this.#goneBelow) {
      const firstIndex = this.#tables.ensure(group).firstIndex;
      if (oldest === undefined || firstIndex >= goneBelow) continue;
      const missing = segmentPath(this.#directory, oldest.number - 1);
      throw corrupt(
        missing,
        0,
        `the segment is missing, with records ${firstIndex} to ${goneBelow - 1} of group ${group}`,
      );
    }
  }
}

function takeHeadEntry(head: LogTables, { kind, group, index, payload }: Entry): void {
  const state = head.ensure(group);
  if (kind === entryKind.firstIndex) state.firstIndex = index;
  else if (kind === entryKind.nextIndex) state.nextIndex = index;
  else if (kind === entryKind.hardState) head.saveHardState(group, payload);
}

function sameState(left: GroupState, right: GroupState): boolean {
  if (left.firstIndex !== right.firstIndex || left.nextIndex !== right.nextIndex) return false;
  const [one, two] = [left.hardState, right.hardState];
  if (one === undefined || two === undefined) return one === two;
  return one.length === two.length && one.every((byte, i) => byte === two[i]);
}

function sectorIsZero(words: Int32Array, position: number): boolean {
  const from = position / 4;
  for (let i = from; i < from + sectorBytes / 4; i++) if (words[i] !== 0) return false;
  return true;
}

/**
 * Reads the log in `directory`, or its copy with the number `copy`. Rejects with LOG_CORRUPT if its state cannot result from
 * a crash.
 */
export function recover(disk: Disk, directory: string, frameBytesMax: number, copy?: number): Promise<Recovered> {
  const recovery = new Recovery(disk, directory, frameBytesMax);
  return copy === undefined ? recovery.run() : recovery.runOnCopy(copy);
}
