/**
 * The bytes of one entry of a stored state: `varint key length | key | varint value length + 1 | value`. A deletion has
 * 0 in place of the second length, and no value. Checkpoints, snapshots and backups all consist of such entries.
 */
import { ByteReader, type ByteWriter, DecodeError } from "@quipu/core";
import { storeKeyHeadBytes } from "./store-key.ts";

/** Appends an entry, or a deletion if `value` is undefined. */
export function writeEntry(writer: ByteWriter, key: Uint8Array, value: Uint8Array | undefined): void {
  writer.bytesWithLength(key);
  writer.varint(value === undefined ? 0 : value.length + 1);
  if (value !== undefined) writer.raw(value);
}

/** Compares two ranges as unsigned bytes, four at a time: negative, zero or positive. */
export function compareRanges(
  left: DataView,
  leftStart: number,
  leftEnd: number,
  right: DataView,
  rightStart: number,
  rightEnd: number,
): number {
  const common = Math.min(leftEnd - leftStart, rightEnd - rightStart);
  let at = 0;
  for (; at + 4 <= common; at += 4) {
    const one = left.getUint32(leftStart + at);
    const other = right.getUint32(rightStart + at);
    if (one !== other) return one < other ? -1 : 1;
  }
  for (; at < common; at++) {
    const difference = left.getUint8(leftStart + at) - right.getUint8(rightStart + at);
    if (difference !== 0) return difference;
  }
  return leftEnd - leftStart - (rightEnd - rightStart);
}

const noBytes = new Uint8Array(0);
const reader = new ByteReader();

/** The place of one entry in a buffer. It is moved from entry to entry, so that no entry becomes an object. */
export class EntryCursor {
  bytes: Uint8Array = noBytes;
  #view: DataView | undefined;
  start = 0;
  keyStart = 0;
  keyEnd = 0;
  valueStart = 0;
  /** The offset after the entry. */
  end = 0;
  isDeletion = false;

  /** Moves to the entry at offset `start`, which must end at or before `limit`. Throws DecodeError. */
  moveTo(bytes: Uint8Array, start: number, limit: number): void {
    if (this.bytes !== bytes) {
      this.bytes = bytes;
      this.#view = undefined;
    }
    this.start = start;
    const keyLength = bytes[start] as number;
    let valueField = start + 1 + keyLength < limit ? (bytes[start + 1 + keyLength] as number) : 128;
    if ((keyLength | valueField) < 128) {
      this.keyStart = start + 1;
      this.keyEnd = start + 1 + keyLength;
      this.valueStart = this.keyEnd + 1;
    } else {
      reader.reset(bytes, start, limit);
      const length = reader.skipBytes();
      this.keyEnd = reader.position;
      this.keyStart = this.keyEnd - length;
      valueField = reader.varint();
      this.valueStart = reader.position;
    }
    this.isDeletion = valueField === 0;
    this.end = valueField === 0 ? this.valueStart : this.valueStart + valueField - 1;
    if (this.end > limit || this.keyEnd - this.keyStart < storeKeyHeadBytes) throw new DecodeError("a malformed entry");
  }

  /** The same memory as `bytes`, to read whole words. */
  get view(): DataView {
    return (this.#view ??= new DataView(this.bytes.buffer, this.bytes.byteOffset, this.bytes.length));
  }

  /** The first byte of the key, which names the table. */
  get prefix(): number {
    return this.bytes[this.keyStart] as number;
  }

  get slot(): number {
    return ((this.bytes[this.keyStart + 1] as number) << 8) | (this.bytes[this.keyStart + 2] as number);
  }

  /** A view of the key. */
  get key(): Uint8Array {
    return this.bytes.subarray(this.keyStart, this.keyEnd);
  }

  /** A view of the value. */
  get value(): Uint8Array {
    return this.bytes.subarray(this.valueStart, this.end);
  }

  /** Compares the key with `other[start, end)` as unsigned bytes: negative, zero or positive. */
  compareKey(other: Uint8Array, start: number, end: number): number {
    const { bytes, keyStart } = this;
    const length = this.keyEnd - keyStart;
    const common = Math.min(length, end - start);
    for (let at = 0; at < common; at++) {
      const difference = (bytes[keyStart + at] as number) - (other[start + at] as number);
      if (difference !== 0) return difference;
    }
    return length - (end - start);
  }
}

/** Calls `visit` for each entry in `bytes`, always with the same cursor. Throws DecodeError. */
export function eachEntry(bytes: Uint8Array, visit: (entry: EntryCursor) => void): void {
  const entry = new EntryCursor();
  while (entry.end < bytes.length) {
    entry.moveTo(bytes, entry.end, bytes.length);
    visit(entry);
  }
}
