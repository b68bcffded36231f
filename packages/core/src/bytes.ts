/**
 * The growable byte writer and the checking reader on which the encodings of commands, records and entries are based.
 *
 * Every value has exactly one encoding and the reader refuses all others, so equal bytes mean equal values (idempotency
 * fingerprints are hashes of encoded commands). Numbers are little-endian. Memory is allocated only to grow.
 */
import { type Int64, int64FromBigInt } from "./int64.ts";
import { InvariantViolation, invariant } from "./invariant.ts";

/** Thrown by a reader for malformed bytes. Callers must catch it, because invalid input is an expected failure. */
export class DecodeError extends Error {
  override readonly name = "DecodeError";
}

/** Returns the result of `decode`, or undefined if that finds malformed bytes. */
export function unlessMalformed<Value>(decode: () => Value): Value | undefined {
  try {
    return decode();
  } catch (error) {
    if (error instanceof DecodeError) return undefined;
    throw error;
  }
}

/** First byte of an encoded Int64: the width of the rest. */
export const int64Narrow = 0;
const int64Wide = 1;

const twoTo32 = 0x1_0000_0000;
/** Below this size a loop is faster than `Uint8Array.prototype.set`. */
const loopCopyMax = 24;
/** The same for a loop that copies four bytes at a time. */
const wordCopyMax = 160;
/** Larger than any buffer that is ever needed: stops an endless loop before memory runs out. */
const writerLengthMax = 1024 * 1024 * 1024;

// The hottest checks do not use invariant(...), because it would build its message at every call.
function brokenSlice(start: number, end: number, length: number): never {
  throw new InvariantViolation(`slice ${start}..${end} of ${length} bytes`);
}

function brokenVarint(value: number): never {
  throw new InvariantViolation(`not a varint: ${value}`);
}

/** After a truncation, a buffer that is larger than this and mostly empty is released. */
const keptCapacityBytes = 1024 * 1024;

/** A growable byte buffer. Reused through {@link ByteWriter.reset}; only {@link ByteWriter.truncate} shrinks it. */
export class ByteWriter {
  #buffer: Uint8Array<ArrayBuffer>;
  #view: DataView<ArrayBuffer>;
  #length = 0;

  constructor(capacity: number = 256) {
    this.#buffer = new Uint8Array(capacity);
    this.#view = new DataView(this.#buffer.buffer);
  }

  /** Bytes written so far. */
  get length(): number {
    return this.#length;
  }

  /** The whole buffer, without a new view. Its first {@link ByteWriter.length} bytes are valid until the next write. */
  get buffer(): Uint8Array<ArrayBuffer> {
    return this.#buffer;
  }

  /** Adds `count` bytes that the caller fills in through {@link ByteWriter.buffer}. Returns their offset. */
  extend(count: number): number {
    this.#reserve(count);
    this.#length += count;
    return this.#length - count;
  }

  /** Discards everything written; keeps the buffer. */
  reset(): void {
    this.#length = 0;
  }

  /** Discards everything from offset `length` on. */
  truncate(length: number): void {
    if (!(length >= 0 && length <= this.#length)) brokenSlice(length, this.#length, this.#length);
    this.#length = length;
    if (this.#buffer.length <= Math.max(keptCapacityBytes, 2 * length)) return;
    const kept = new Uint8Array(Math.max(keptCapacityBytes, 2 * length));
    kept.set(this.#buffer.subarray(0, length));
    this.#buffer = kept;
    this.#view = new DataView(kept.buffer);
  }

  u8(value: number): void {
    this.#reserve(1);
    this.#buffer[this.#length++] = value;
  }

  u16(value: number): void {
    this.#reserve(2);
    this.#view.setUint16(this.#length, value, true);
    this.#length += 2;
  }

  u32(value: number): void {
    this.#reserve(4);
    this.#view.setUint32(this.#length, value, true);
    this.#length += 4;
  }

  f64(value: number): void {
    this.#reserve(8);
    this.#view.setFloat64(this.#length, value, true);
    this.#length += 8;
  }

  /** Overwrites four bytes already written, at offset `at`. */
  setU32(at: number, value: number): void {
    if (!(at >= 0 && at + 4 <= this.#length)) brokenSlice(at, at + 4, this.#length);
    this.#view.setUint32(at, value, true);
  }

  /** Unsigned LEB128 of an integer in [0, 2^53 - 1]: one to eight bytes. */
  varint(value: number): void {
    if (!(Number.isSafeInteger(value) && value >= 0)) brokenVarint(value);
    this.#reserve(8);
    let rest = value;
    // Beyond 31 bits the shift operators lose the high half.
    while (rest >= 0x8000_0000) {
      this.#buffer[this.#length++] = (rest % 128) | 128;
      rest = Math.floor(rest / 128);
    }
    while (rest >= 128) {
      this.#buffer[this.#length++] = (rest & 127) | 128;
      rest >>>= 7;
    }
    this.#buffer[this.#length++] = rest;
  }

  /** Exact signed 64-bit integer: u8 0 and i32, or, if that is too narrow, u8 1 and i64. */
  int64(value: Int64): void {
    this.#reserve(9);
    if (typeof value === "number") {
      if ((value | 0) === value) {
        this.#buffer[this.#length] = int64Narrow;
        this.#view.setInt32(this.#length + 1, value, true);
        this.#length += 5;
        return;
      }
      invariant(Number.isSafeInteger(value), `not a canonical int64: ${value}`);
      this.#buffer[this.#length] = int64Wide;
      this.#view.setUint32(this.#length + 1, value % twoTo32, true);
      this.#view.setInt32(this.#length + 5, Math.floor(value / twoTo32), true);
    } else {
      invariant(typeof int64FromBigInt(value) === "bigint", `not a canonical int64: ${value}n`);
      this.#buffer[this.#length] = int64Wide;
      this.#view.setBigInt64(this.#length + 1, value, true);
    }
    this.#length += 9;
  }

  /** `source[start, end)`, prefixed by its length as a varint. */
  bytesWithLength(source: Uint8Array, start: number = 0, end: number = source.length): void {
    this.varint(end - start);
    this.raw(source, start, end);
  }

  /** `source[start, end)` without a length. */
  raw(source: Uint8Array, start: number = 0, end: number = source.length): void {
    const count = end - start;
    if (!(start >= 0 && count >= 0 && end <= source.length)) brokenSlice(start, end, source.length);
    this.#reserve(count);
    const buffer = this.#buffer;
    let to = this.#length;
    if (count <= loopCopyMax) {
      for (let from = start; from < end; from++) buffer[to++] = source[from] as number;
    } else {
      buffer.set(count === source.length ? source : source.subarray(start, end), to);
    }
    this.#length += count;
  }

  /** Like {@link ByteWriter.raw}, but about three times as fast for a few dozen bytes. */
  rawFrom(source: DataView, start: number, end: number): void {
    const count = end - start;
    if (count < 4 || count > wordCopyMax)
      return this.raw(new Uint8Array(source.buffer, source.byteOffset + start, count));
    const shift = this.extend(count) - start;
    const view = this.#view;
    for (let at = start; at < end - 4; at += 4) view.setInt32(at + shift, source.getInt32(at, true), true);
    view.setInt32(end - 4 + shift, source.getInt32(end - 4, true), true);
  }

  /** Appends all that another writer has. */
  append(other: ByteWriter): void {
    this.rawFrom(other.#view, 0, other.#length);
  }

  /** The bytes from offset `start` on, without a copy: valid until the next write or reset. */
  bytes(start: number = 0): Uint8Array<ArrayBuffer> {
    return this.#buffer.subarray(start, this.#length);
  }

  /** A copy of the written bytes, owned by the caller. */
  copy(): Uint8Array<ArrayBuffer> {
    return this.#buffer.slice(0, this.#length);
  }

  #reserve(count: number): void {
    if (this.#length + count > this.#buffer.length) this.#grow(this.#length + count);
  }

  #grow(atLeast: number): void {
    invariant(atLeast <= writerLengthMax, `writer asked for ${atLeast} bytes, limit ${writerLengthMax}`);
    const grown = new Uint8Array(Math.max(atLeast, this.#buffer.length * 2));
    grown.set(this.#buffer.subarray(0, this.#length));
    this.#buffer = grown;
    this.#view = new DataView(grown.buffer);
  }
}

const nothing = new Uint8Array(0);

/**
 * Values that need more than shifts are read through this buffer: creating a view for each message would cost more than
 * reading all the rest of it.
 */
const word = new Uint8Array(8);
const wordView = new DataView(word.buffer);

/** Reads `bytes[start, end)` from front to back. On malformed input it throws {@link DecodeError}, and nothing else. */
export class ByteReader {
  #bytes: Uint8Array = nothing;
  #position = 0;
  #end = 0;

  constructor(bytes?: Uint8Array) {
    if (bytes !== undefined) this.reset(bytes);
  }

  /** Starts to read other bytes. They are not copied, so they must not change in the meantime. */
  reset(bytes: Uint8Array, start: number = 0, end: number = bytes.length): void {
    if (!(start >= 0 && start <= end && end <= bytes.length)) brokenSlice(start, end, bytes.length);
    this.#bytes = bytes;
    this.#position = start;
    this.#end = end;
  }

  /** Offset, in the bytes given to reset, of the next byte to read. */
  get position(): number {
    return this.#position;
  }

  /** Offset one past the last byte to read. */
  get end(): number {
    return this.#end;
  }

  get remaining(): number {
    return this.#end - this.#position;
  }

  /** The bytes given to reset: {@link ByteReader.position} indexes them. */
  get source(): Uint8Array {
    return this.#bytes;
  }

  u8(): number {
    return this.#bytes[this.#take(1)] as number;
  }

  u16(): number {
    const at = this.#take(2);
    return (this.#bytes[at] as number) | ((this.#bytes[at + 1] as number) << 8);
  }

  u32(): number {
    return this.#int32(this.#take(4)) >>> 0;
  }

  f64(): number {
    this.#readWord(this.#take(8));
    return wordView.getFloat64(0, true);
  }

  varint(): number {
    const bytes = this.#bytes;
    const first = bytes[this.#take(1)] as number;
    if (first < 128) return first;
    let value = first & 127;
    let scale = 128;
    for (let count = 2; count <= 8; count++) {
      const byte = bytes[this.#take(1)] as number;
      value += (byte & 127) * scale;
      if (byte < 128) {
        if (byte === 0) throw new DecodeError("varint with a useless last byte");
        if (value > Number.MAX_SAFE_INTEGER) throw new DecodeError("varint beyond 2^53 - 1");
        return value;
      }
      scale *= 128;
    }
    throw new DecodeError("varint longer than 8 bytes");
  }

  int64(): Int64 {
    const width = this.u8();
    if (width === int64Narrow) return this.#int32(this.#take(4));
    if (width !== int64Wide) throw new DecodeError(`int64 of unknown width ${width}`);
    const at = this.#take(8);
    const value = this.#int32(at + 4) * twoTo32 + (this.#int32(at) >>> 0);
    if (!Number.isSafeInteger(value)) {
      this.#readWord(at);
      return wordView.getBigInt64(0, true);
    }
    if ((value | 0) === value) throw new DecodeError("int64 wider than needed");
    return value;
  }

  /** An integer in the safe range, written by {@link ByteWriter.int64}; used for times. */
  safeInteger(): number {
    const value = this.int64();
    if (typeof value !== "number") throw new DecodeError("time beyond 2^53 - 1");
    return value;
  }

  /** Length-prefixed bytes: a view that is valid as long as the bytes given to reset. */
  bytes(): Uint8Array {
    const length = this.varint();
    const at = this.#take(length);
    return this.#bytes.subarray(at, at + length);
  }

  /** Skips length-prefixed bytes. Returns the length; the bytes end at {@link ByteReader.position}. */
  skipBytes(): number {
    const length = this.varint();
    this.#take(length);
    return length;
  }

  /**
   * The number of items that follow. Checked before memory is allocated for them: each item takes at least
   * `itemBytesMin` of the remaining bytes, and a list has at most `itemsMax` items.
   */
  itemCount(itemsMax: number, itemBytesMin: number): number {
    const count = this.varint();
    if (count > itemsMax) throw new DecodeError(`${count} items, limit ${itemsMax}`);
    if (count * itemBytesMin > this.remaining) throw new DecodeError(`${count} items in ${this.remaining} bytes`);
    return count;
  }

  #int32(at: number): number {
    const bytes = this.#bytes;
    return (
      (bytes[at] as number) |
      ((bytes[at + 1] as number) << 8) |
      ((bytes[at + 2] as number) << 16) |
      ((bytes[at + 3] as number) << 24)
    );
  }

  #readWord(at: number): void {
    for (let i = 0; i < 8; i++) word[i] = this.#bytes[at + i] as number;
  }

  #take(count: number): number {
    const at = this.#position;
    if (count > this.#end - at) throw new DecodeError(`${count} bytes wanted, ${this.#end - at} left`);
    this.#position = at + count;
    return at;
  }
}

/** Returns a string with one character for each byte. */
export function stringOfBytes(bytes: Uint8Array): string {
  if (bytes.length < codesByLength.length) {
    const codes = codesByLength[bytes.length] as number[];
    for (let at = 0; at < codes.length; at++) codes[at] = bytes[at] as number;
    return String.fromCharCode.apply(null, codes);
  }
  // String.fromCharCode takes only some ten thousand arguments.
  const chunk = 4_096;
  if (bytes.length <= chunk) return String.fromCharCode.apply(null, bytes as unknown as number[]);
  let text = "";
  for (let at = 0; at < bytes.length; at += chunk) text += stringOfBytes(bytes.subarray(at, at + chunk));
  return text;
}

/** An array for each length of a short text. V8 takes arguments from an array much faster than from bytes. */
const codesByLength: readonly number[][] = Array.from({ length: 128 }, (_, length) => Array.from({ length }, () => 0));
