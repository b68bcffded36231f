/**
 * Sorts byte strings. Hundreds of thousands of keys may begin with the same hash tag, and comparing them byte by byte
 * would take most of the time of KEYS. So the sort skips the common prefix, and packs the next bytes and the index of
 * each string into one number. Numbers sort without a comparison function, which is many times faster. Only strings
 * that are equal in these bytes are compared again.
 */
import { compareBytes } from "@quipu/tables/common/store-key";

/** Lists with fewer strings than this are sorted by direct comparison. */
const numberedMin = 24;
/** The bits of a safe integer. The index of a string takes some, and its bytes the rest. */
const numberBits = 53;
const indexBits = 20;
/** The bits for the index in lists with more than 2 ** 20 strings. */
const longIndexBits = 28;

/** Strings one after another: number `i` is `bytes[starts[i], starts[i + 1])`. */
export interface PackedStrings {
  readonly bytes: Uint8Array;
  readonly starts: Uint32Array;
}

/** A range of the order whose strings are equal in their first `common` bytes. */
interface Range {
  readonly start: number;
  readonly end: number;
  readonly common: number;
}

/** Sorts in place, in the order of {@link compareBytes}. */
export function sortBytes(strings: Uint8Array[]): Uint8Array[] {
  if (strings.length < numberedMin) return strings.length > 1 ? strings.sort(compareBytes) : strings;
  const starts = new Uint32Array(strings.length + 1);
  for (let index = 0; index < strings.length; index++) {
    starts[index + 1] = (starts[index] as number) + (strings[index] as Uint8Array).length;
  }
  const bytes = new Uint8Array(starts[strings.length] as number);
  for (let index = 0; index < strings.length; index++) bytes.set(strings[index] as Uint8Array, starts[index]);
  const before = [...strings];
  const order = orderOf({ bytes, starts });
  for (let index = 0; index < order.length; index++) strings[index] = before[order[index] as number] as Uint8Array;
  return strings;
}

/** Returns the indexes of the strings in the order of {@link compareBytes}. */
export function orderOf(strings: PackedStrings): Uint32Array {
  const count = strings.starts.length - 1;
  const order = new Uint32Array(count);
  for (let index = 0; index < count; index++) order[index] = index;
  const numbers = new Float64Array(count);
  // A list instead of recursion, because strings that are prefixes of each other could nest thousands of levels deep.
  const ranges: Range[] = [{ start: 0, end: count, common: 0 }];
  for (let range = ranges.pop(); range !== undefined; range = ranges.pop()) {
    if (range.end - range.start < numberedMin) insertInOrder(strings, order, range);
    else sortRange(strings, order.subarray(range.start, range.end), numbers, range, ranges);
  }
  return order;
}

function insertInOrder(strings: PackedStrings, order: Uint32Array, { start, end, common }: Range): void {
  for (let next = start + 1; next < end; next++) {
    const string = order[next] as number;
    let at = next;
    for (; at > start && compare(strings, order[at - 1] as number, string, common) > 0; at--) {
      order[at] = order[at - 1] as number;
    }
    order[at] = string;
  }
}

/** Compares two strings that are equal up to `common`. */
function compare({ bytes, starts }: PackedStrings, left: number, right: number, common: number): number {
  const leftEnd = starts[left + 1] as number;
  const rightEnd = starts[right + 1] as number;
  let leftAt = (starts[left] as number) + common;
  let rightAt = (starts[right] as number) + common;
  while (leftAt < leftEnd && rightAt < rightEnd && bytes[leftAt] === bytes[rightAt]) {
    leftAt++;
    rightAt++;
  }
  if (leftAt === leftEnd || rightAt === rightEnd) return leftEnd - leftAt - (rightEnd - rightAt);
  return (bytes[leftAt] as number) - (bytes[rightAt] as number);
}

/** Sorts one range, `order`, and adds the subranges that still need sorting to `ranges`. */
function sortRange(
  strings: PackedStrings,
  order: Uint32Array,
  memory: Float64Array,
  { start, common }: Range,
  ranges: Range[],
): void {
  const from = commonLength(strings, order, common);
  const { low, high } = bytesBehind(strings, order, from);
  if (high < low) return; // All of them are equal.
  // The digit 0 marks the end of a string.
  const digitValues = high - low + 2;
  const bitsOfIndex = order.length <= 2 ** indexBits ? indexBits : longIndexBits;
  const indexes = 2 ** bitsOfIndex;
  const digits = Math.floor((numberBits - bitsOfIndex) / Math.log2(digitValues));
  const { bytes, starts } = strings;
  const numbers = memory.subarray(0, order.length);
  for (let index = 0; index < order.length; index++) {
    const string = order[index] as number;
    const end = starts[string + 1] as number;
    let number = 0;
    for (let at = (starts[string] as number) + from, digit = 0; digit < digits; at++, digit++) {
      number = number * digitValues + (at < end ? (bytes[at] as number) - low + 1 : 0);
    }
    numbers[index] = number * indexes + index;
  }
  numbers.sort();
  const before = order.slice();
  let first = 0;
  let number = Math.floor((numbers[0] as number) / indexes);
  for (let index = 0; index < order.length; index++) {
    order[index] = before[(numbers[index] as number) - number * indexes] as number;
    const next = index + 1 < order.length ? Math.floor((numbers[index + 1] as number) / indexes) : -1;
    if (next === number) continue;
    // Strings that end within the number are equal.
    const isSorted = first === index || number % digitValues === 0;
    if (!isSorted) ranges.push({ start: start + first, end: start + index + 1, common: from + digits });
    first = index + 1;
    number = next;
  }
}

/** Length of the common beginning of strings that are equal up to `common`. */
function commonLength({ bytes, starts }: PackedStrings, order: Uint32Array, common: number): number {
  const first = order[0] as number;
  const firstStart = starts[first] as number;
  let length = (starts[first + 1] as number) - firstStart;
  for (let index = 1; index < order.length && length > common; index++) {
    const string = order[index] as number;
    const start = starts[string] as number;
    const end = Math.min(length, (starts[string + 1] as number) - start);
    let at = common;
    while (at < end && bytes[start + at] === bytes[firstStart + at]) at++;
    length = at;
  }
  return length;
}

/** The lowest and the highest byte of the strings from `from` on. */
function bytesBehind(
  { bytes, starts }: PackedStrings,
  order: Uint32Array,
  from: number,
): { low: number; high: number } {
  let low = 256;
  let high = -1;
  for (const string of order) {
    const end = starts[string + 1] as number;
    for (let at = (starts[string] as number) + from; at < end; at++) {
      const byte = bytes[at] as number;
      if (byte < low) low = byte;
      if (byte > high) high = byte;
    }
  }
  return { low, high };
}
