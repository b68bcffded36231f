/**
 * The bytes of a page of a tree: its height, and then its entries in order. An entry is its length, in one or two
 * bytes, and its body. Pages are searched as they are, because decoding one would cost more than most commands.
 */

/** The offset of the first entry. */
export const firstEntry = 1;

/** Returns the offset of the body of the entry at `at`. */
export function bodyAt(page: Uint8Array, at: number): number {
  return (page[at] as number) < 128 ? at + 1 : at + 2;
}

/** Returns the offset behind the entry at `at`. */
export function nextAt(page: Uint8Array, at: number): number {
  const first = page[at] as number;
  return first < 128 ? at + 1 + first : at + 2 + (((first & 127) << 8) | (page[at + 1] as number));
}

/** Returns the offset behind `count` entries. */
export function skip(page: Uint8Array, from: number, count: number): number {
  let at = from;
  for (let left = count; left > 0; left--) at = nextAt(page, at);
  return at;
}

export function entriesIn(page: Uint8Array): number {
  let count = 0;
  for (let at = firstEntry; at < page.length; at = nextAt(page, at)) count++;
  return count;
}

/** Compares `page[start, end)` with `other`. Negative if it comes first. */
export function compareAt(page: Uint8Array, start: number, end: number, other: Uint8Array): number {
  const length = Math.min(end - start, other.length);
  for (let at = 0; at < length; at++) {
    const difference = (page[start + at] as number) - (other[at] as number);
    if (difference !== 0) return difference;
  }
  return end - start - other.length;
}

/** Reads an unsigned integer of `size` bytes, the highest first. */
export function numberAt(bytes: Uint8Array, at: number, size: number): number {
  let value = 0;
  for (let index = 0; index < size; index++) value = value * 256 + (bytes[at + index] as number);
  return value;
}

export function putNumber(bytes: Uint8Array, at: number, size: number, value: number): void {
  for (let index = size - 1, rest = value; index >= 0; index--, rest = Math.floor(rest / 256))
    bytes[at + index] = rest % 256;
}

const scratchBytes = 64 * 1024;
let scratch = new ArrayBuffer(0);
let scratchUsed = 0;

/** Returns new zeroed bytes, several times as fast as `new`. They keep a large buffer alive, so store only copies. */
export function temporary(length: number): Uint8Array {
  if (scratchUsed + length > scratch.byteLength) {
    scratch = new ArrayBuffer(Math.max(scratchBytes, length));
    scratchUsed = 0;
  }
  scratchUsed += length;
  return new Uint8Array(scratch, scratchUsed - length, length);
}

/** Returns a copy of the page with one more entry at `at`. The body must be shorter than 32 KiB. */
export function withEntry(page: Uint8Array, at: number, body: Uint8Array): Uint8Array {
  const start = at + (body.length < 128 ? 1 : 2);
  const grown = temporary(page.length + start - at + body.length);
  grown.set(page);
  if (at < page.length) grown.copyWithin(start + body.length, at, page.length);
  putNumber(grown, at, start - at, body.length < 128 ? body.length : 0x8000 | body.length);
  grown.set(body, start);
  return grown;
}

/** Returns a copy of the page without the entries in `[start, end)`. */
export function without(page: Uint8Array, start: number, end: number): Uint8Array {
  const copy = temporary(page.length);
  copy.set(page);
  return start === end ? copy : copy.copyWithin(start, end).subarray(0, page.length - (end - start));
}
