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
    const one = left.getInt32(leftStart + at);
    const other = right.getInt32(rightStart + at);
    if (one !== other) return one >>> 0 < other >>> 0 ? -1 : 1;
  }
  for (; at < common; at++) {
    const difference = left.getUint8(leftStart + at) - right.getUint8(rightStart + at);
    if (difference !== 0) return difference;
  }
  return leftEnd - leftStart - (rightEnd - rightStart);
}

const noBytes = new Uint8Array(0);
const reader = new ByteReader();
/** The offsets of entries that may belong to a run. */
const starts = new Int32Array(16);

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
  /**
   * The end of a run: the entries up to this offset have the same table, slot and database, are no deletions, and have
   * lengths of one byte. At most `end` if this entry is alone.
   */
  runEnd = 0;

  /**
   * Begins a run at this entry. It ends at `limit`, or before the first key that is not below that of `bound`. Returns
   * the number of entries after this one.
   */
  findRun(limit: number, bound: EntryCursor | undefined): number {
    if (this.isDeletion) return 0;
    const { bytes, view } = this;
    const head = view.getInt32(this.keyStart, true);
    let at = this.end;
    let count = 0;
    // Comparisons cost most. So this compares only every few entries, and then halves the last step.
    for (let step = 2; ; step = Math.min(4 * step, starts.length)) {
      let found = 0;
      while (found < step && at < limit) {
        const keyLength = bytes[at] as number;
        const lengthAt = at + 1 + keyLength;
        if (keyLength < storeKeyHeadBytes || lengthAt >= limit || view.getInt32(at + 1, true) !== head) break;
        const valueField = bytes[lengthAt] as number;
        if ((keyLength | valueField) >= 128 || valueField === 0 || lengthAt + valueField > limit) break;
        starts[found++] = at;
        at = lengthAt + valueField;
      }
      const below = bound === undefined ? found : this.#countBelow(found, bound);
      count += below;
      if (below === step) continue;
      this.runEnd = below === found ? at : (starts[below] as number);
      return count;
    }
  }

  /** Returns how many of the first `count` entries in `starts` come before `bound`. */
  #countBelow(count: number, { view, keyStart, keyEnd }: EntryCursor): number {
    let low = 0;
    for (let high = count, at = count - 1; low < high; at = (low + high) >>> 1) {
      const start = starts[at] as number;
      const end = start + 1 + (this.bytes[start] as number);
      if (compareRanges(this.view, start + 1, end, view, keyStart, keyEnd) < 0) low = at + 1;
      else high = at;
    }
    return low;
  }

  /** Moves to the next entry of the run. Returns false, and stays, if there is none. */
  nextInRun(): boolean {
    const { bytes, end } = this;
    if (end >= this.runEnd) return false;
    const keyEnd = end + 1 + (bytes[end] as number);
    this.start = end;
    this.keyStart = end + 1;
    this.keyEnd = keyEnd;
    this.valueStart = keyEnd + 1;
    this.end = keyEnd + (bytes[keyEnd] as number);
    return true;
  }

  /** Moves to the entry at offset `start`, which must end at or before `limit`. Throws DecodeError. */
  moveTo(bytes: Uint8Array, start: number, limit: number): void {
    if (this.bytes !== bytes) {
      this.bytes = bytes;
      this.#view = undefined;
    }
    this.start = start;
    this.runEnd = 0;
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
