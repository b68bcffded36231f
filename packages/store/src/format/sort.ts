/** Sorts the entries of a checkpoint where they are, in their buffer. */
import { compareRanges, EntryCursor } from "@quipu/tables/common/store-entry";

/** Up to this many keys that begin alike are sorted by insertion. */
const insertionMax = 64;
const radixBits = 11;

/** Returns the offsets of the entries in the order of their keys. Of entries with equal keys, only the last counts. */
export function sortEntries(bytes: Uint8Array): Int32Array {
  const entry = new EntryCursor();
  let count = 0;
  for (; entry.end < bytes.length; count++) entry.moveTo(bytes, entry.end, bytes.length);
  const { view } = entry;
  // For each entry, the first four bytes of its key, and its offset.
  let pairs: Int32Array = new Int32Array(2 * count);
  for (let at = 0, start = 0; at < pairs.length; at += 2, start = entry.end) {
    entry.moveTo(bytes, start, bytes.length);
    pairs[at] = view.getInt32(entry.keyStart);
    pairs[at + 1] = start;
  }
  let spare: Int32Array = new Int32Array(pairs.length);
  for (let shift = 0; shift < 32; shift += radixBits) [pairs, spare] = [sortByDigit(pairs, spare, shift), pairs];
  let kept = 0;
  const alike = new AlikeKeys(bytes, view);
  for (let from = 0, to = 2; from < pairs.length; from = to, to += 2) {
    while (to < pairs.length && pairs[to] === pairs[from]) to += 2;
    const first = kept;
    for (let at = from; at < to; at += 2) spare[kept++] = pairs[at + 1] as number;
    if (kept - first > 1) kept = alike.sort(spare, first, kept);
  }
  return spare.subarray(0, kept);
}

/** One pass of a radix sort. It keeps the order of pairs with the same digit. */
function sortByDigit(pairs: Int32Array, into: Int32Array, shift: number): Int32Array {
  const indexes = new Int32Array((1 << radixBits) + 1);
  const mask = (1 << radixBits) - 1;
  for (let at = 0; at < pairs.length; at += 2) {
    const above = (((pairs[at] as number) >>> shift) & mask) + 1;
    indexes[above] = (indexes[above] as number) + 2;
  }
  for (let digit = 1; digit <= mask; digit++)
    indexes[digit] = (indexes[digit] as number) + (indexes[digit - 1] as number);
  for (let at = 0; at < pairs.length; at += 2) {
    const digit = ((pairs[at] as number) >>> shift) & mask;
    const index = indexes[digit] as number;
    indexes[digit] = index + 2;
    into[index] = pairs[at] as number;
    into[index + 1] = pairs[at + 1] as number;
  }
  return into;
}

/** Sorts the entries of one slot by their whole keys. */
class AlikeKeys {
  readonly #bytes: Uint8Array;
  readonly #view: DataView;
  readonly #left = new EntryCursor();
  readonly #right = new EntryCursor();

  constructor(bytes: Uint8Array, view: DataView) {
    this.#bytes = bytes;
    this.#view = view;
  }

  /** Sorts the offsets `starts[from, to)`, and removes hidden entries. Returns the new end. */
  sort(starts: Int32Array, from: number, to: number): number {
    if (to - from > insertionMax)
      starts.subarray(from, to).sort((one, other) => this.#compare(one, other) || one - other);
    let end = from + 1;
    for (let next = from + 1; next < to; next++) end = this.#insert(starts, from, end, starts[next] as number);
    return end;
  }

  #insert(starts: Int32Array, from: number, end: number, start: number): number {
    let low = from;
    for (let high = end, at = end - 1; low < high; at = (low + high) >>> 1) {
      const order = this.#compare(start, starts[at] as number);
      if (order > 0) low = at + 1;
      else if (order < 0) high = at;
      else {
        starts[at] = start;
        return end;
      }
    }
    for (let at = end; at > low; at--) starts[at] = starts[at - 1] as number;
    starts[low] = start;
    return end + 1;
  }

  #compare(one: number, other: number): number {
    const left = this.#left;
    const right = this.#right;
    left.moveTo(this.#bytes, one, this.#bytes.length);
    right.moveTo(this.#bytes, other, this.#bytes.length);
    return compareRanges(this.#view, left.keyStart, left.keyEnd, this.#view, right.keyStart, right.keyEnd);
  }
}
