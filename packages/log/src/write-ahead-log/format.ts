/**
 * The bytes of the write-ahead log: numbers, names and the frame header. docs/design/log.md#write-ahead-log
 * shows the layout and the reasons.
 */
import { crc32 } from "node:zlib";

/** The unit that a disk writes atomically. Frames begin and end on it. */
export const sectorBytes = 512;

/** First bytes of every frame: "QWF1". Non-zero, so a frame's first sector is never all zero. */
export const frameMagic = 0x31465751;

export const frameHeaderBytes = 48;

/** Fills the last sector. Non-zero, so that a last sector whose content is all zero is not all zero on disk. */
export const paddingByte = 0xa5;

/** Entry header: length u32, kind u8, group u56 (its upper 24 bits first), index u64, CRC-32 u32. */
export const entryHeaderBytes = 24;

/** The kinds of entries. These numbers are on disk: never reuse one. */
export const entryKind = {
  /** A record of `group` at `index`. */
  record: 1,
  /** The hard state of `group`, as opaque bytes; replaces the previous one. */
  hardState: 2,
  /** `index` is the first one that `group` still needs. */
  firstIndex: 3,
  /** `group` is removed with all its data. */
  groupRemoved: 4,
  /** Only in a head: `index` is the next one of `group`. */
  nextIndex: 5,
  /** Records of `group` from `index` on are removed; later ones replace them. */
  truncate: 6,
  /** All records of `group` are removed; the next one is `index`, which may be lower or higher than before. */
  restart: 7,
} as const;

/** The kinds of frames. */
export const frameKind = {
  /** Opens a segment: holds the state of every group. */
  head: 1,
  entries: 2,
  /** Stands in for a torn frame while a start zeroes it. Its body may be anything. */
  torn: 3,
} as const;

export interface FrameHeader {
  readonly kind: number;
  /** Header and body without padding. */
  readonly lengthBytes: number;
  /** Numbers the frames across all segments, from 1. */
  readonly number: number;
  /** Checksum of the previous frame, also across segments; 0 for the first. */
  readonly previousChecksum: number;
  /** Random per segment: a client cannot know it, so a record cannot imitate a frame. */
  readonly salt: number;
  /** XORed over every 32-bit word of the body; 0 unless a sector would have been all zero. */
  readonly mask: number;
  readonly bodyChecksum: number;
  /** Size of the segment's file: detects a truncated file. */
  readonly segmentBytes: number;
  /** CRC-32 of the header up to here, and through `bodyChecksum` of the body: links the frames to a chain. */
  readonly checksum: number;
}

const offsets = {
  magic: 0,
  lengthBytes: 4,
  numberLow: 8,
  numberHigh: 12,
  previousChecksum: 16,
  salt: 20,
  mask: 24,
  kind: 28,
  bodyChecksum: 32,
  segmentBytes: 36,
  // 40..43: reserved, zero, covered by the checksum.
  checksum: 44,
} as const;

/** Writes the header at `at`; returns its checksum. */
export function writeFrameHeader(
  bytes: Uint8Array,
  view: DataView,
  at: number,
  header: Omit<FrameHeader, "checksum">,
): number {
  view.setUint32(at + offsets.magic, frameMagic, true);
  view.setUint32(at + offsets.lengthBytes, header.lengthBytes, true);
  view.setUint32(at + offsets.numberLow, header.number >>> 0, true);
  view.setUint32(at + offsets.numberHigh, Math.floor(header.number / 0x1_0000_0000), true);
  view.setUint32(at + offsets.previousChecksum, header.previousChecksum, true);
  view.setUint32(at + offsets.salt, header.salt, true);
  view.setUint32(at + offsets.mask, header.mask, true);
  view.setUint32(at + offsets.kind, header.kind, true);
  view.setUint32(at + offsets.bodyChecksum, header.bodyChecksum, true);
  view.setUint32(at + offsets.segmentBytes, header.segmentBytes, true);
  view.setUint32(at + 40, 0, true);
  const checksum = crc32(bytes.subarray(at, at + offsets.checksum));
  view.setUint32(at + offsets.checksum, checksum, true);
  return checksum;
}

/** The header at `at`, or undefined if there is none with a correct checksum. */
export function readFrameHeader(bytes: Uint8Array, view: DataView, at: number): FrameHeader | undefined {
  if (at + frameHeaderBytes > bytes.length || view.getUint32(at, true) !== frameMagic) return undefined;
  const checksum = view.getUint32(at + offsets.checksum, true);
  if (crc32(bytes.subarray(at, at + offsets.checksum)) !== checksum) return undefined;
  return {
    kind: view.getUint32(at + offsets.kind, true),
    lengthBytes: view.getUint32(at + offsets.lengthBytes, true),
    number:
      view.getUint32(at + offsets.numberLow, true) + view.getUint32(at + offsets.numberHigh, true) * 0x1_0000_0000,
    previousChecksum: view.getUint32(at + offsets.previousChecksum, true),
    salt: view.getUint32(at + offsets.salt, true),
    mask: view.getUint32(at + offsets.mask, true),
    bodyChecksum: view.getUint32(at + offsets.bodyChecksum, true),
    segmentBytes: view.getUint32(at + offsets.segmentBytes, true),
    checksum,
  };
}

/** Size on disk of a frame of `lengthBytes`. */
export function paddedBytes(lengthBytes: number): number {
  return Math.ceil(lengthBytes / sectorBytes) * sectorBytes;
}

/**
 * Verifies the body of `header` at `at` and removes its mask. Returns false, and changes nothing, if the checksum is
 * wrong.
 */
export function openFrameBody(bytes: Uint8Array, view: DataView, at: number, header: FrameHeader): boolean {
  const end = at + paddedBytes(header.lengthBytes);
  if (header.lengthBytes < frameHeaderBytes || end > bytes.length) return false;
  if (crc32(bytes.subarray(at + frameHeaderBytes, end)) !== header.bodyChecksum) return false;
  if (header.mask !== 0) maskBody(view, at + frameHeaderBytes, end, header.mask);
  return true;
}

/** XORs `mask` over every word in [from, to); doing it twice restores the original. */
export function maskBody(view: DataView, from: number, to: number, mask: number): void {
  for (let at = from; at < to; at += 4) view.setUint32(at, view.getUint32(at, true) ^ mask, true);
}

/** One entry in an opened frame. */
export interface Entry {
  readonly kind: number;
  readonly group: number;
  readonly index: number;
  /** A view of the frame's bytes: copy it to keep it longer. */
  readonly payload: Uint8Array;
}

/**
 * Calls `onEntry` for every entry of an opened frame. Returns false if an entry does not fit the frame or, with
 * `checkEntries`, has a wrong checksum of its own; this cannot happen by accident in a frame that was verified.
 */
export function forEachEntry(
  bytes: Uint8Array,
  view: DataView,
  at: number,
  lengthBytes: number,
  checkEntries: boolean,
  onEntry: (entry: Entry) => void,
): boolean {
  const end = at + lengthBytes;
  let position = at + frameHeaderBytes;
  while (position < end) {
    const payloadAt = position + entryHeaderBytes;
    if (payloadAt > end) return false;
    const length = view.getUint32(position, true);
    if (payloadAt + length > end) return false;
    const payload = bytes.subarray(payloadAt, payloadAt + length);
    if (checkEntries && crc32(payload) !== view.getUint32(position + 20, true)) return false;
    onEntry({
      kind: view.getUint8(position + 4),
      group: (view.getUint32(position + 4, true) >>> 8) * 0x1_0000_0000 + view.getUint32(position + 8, true),
      index: view.getUint32(position + 12, true) + view.getUint32(position + 16, true) * 0x1_0000_0000,
      payload,
    });
    position = payloadAt + length;
  }
  return true;
}

/** Segment files are named `wal-` and 12 digits; numbers go up by one and are never reused. */
export function segmentName(number: number): string {
  return `wal-${String(number).padStart(12, "0")}`;
}

/** Follows the name of a segment in that of the copy which a clean stop leaves (stop-copy.ts). */
export const copySuffix = ".copy";

export function segmentNumber(name: string): number | undefined {
  return /^wal-\d{12}$/.test(name) ? Number(name.slice(4)) : undefined;
}

/**
 * The content of one atomic write to a group of the write-ahead log: consensus engines need more than appends.
 *
 * All parts become durable together, in one frame, or none does. They are applied in the order of the fields.
 */
export interface GroupWrite {
  readonly hardState?: Uint8Array;
  /**
   * The group's log restarts: all records are removed, and the next one is `restartAt`, which may be lower or higher
   * than before.
   */
  readonly restartAt?: number;
  /** Records up to and including this index are no longer needed. */
  readonly trimUpTo?: number;
  /** Records from this index on are removed, and `records` replaces them. At most one past the last record. */
  readonly truncateFrom?: number;
  /** Appended after the last record. */
  readonly records?: readonly Uint8Array[];
}
