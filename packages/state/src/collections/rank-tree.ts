/**
 * A B+ tree of distinct byte strings, its *items*. Inner pages count the items below each child, so an item is found
 * by its bytes or by its rank in logarithmic time.
 *
 * A page is freed when it is empty, and never joined with another (Johnson and Shasha, "B-trees with inserts and
 * deletes: why free-at-empty is better than merge-at-half", 1993).
 */
import {
  bodyAt,
  compareAt,
  entriesIn,
  firstEntry,
  nextAt,
  numberAt,
  putNumber,
  skip,
  temporary,
  withEntry,
  without,
} from "./page.ts";

/** Pages by number. Each method may throw OutOfSteps. */
export interface Pages {
  /** The size above which a page is split. */
  readonly pageBytes: number;
  read(number: number): Uint8Array;
  /** Returns the page as bytes that the caller may change. */
  edit(number: number): Uint8Array;
  /** Replaces the page, or frees it. The bytes belong to this object afterwards. */
  write(number: number, page: Uint8Array | null): void;
  /** Stores a new page, and returns its number. */
  add(page: Uint8Array): number;
}

/** Receives the item `page[start, end)`. These bytes never change. */
export type VisitItem = (page: Uint8Array, start: number, end: number) => void;

// An entry of an inner page has the count of the child's items, its number, and a lower bound of its items. The bound
// of the first entry is not used.
const countBytes = 4;
export const pageNumberBytes = 6;
const boundOffset = countBytes + pageNumberBytes;

export const emptyPage: Uint8Array = Uint8Array.of(0);

const heightOf = (page: Uint8Array): number => page[0] as number;
const childAt = (page: Uint8Array, at: number): number =>
  numberAt(page, bodyAt(page, at) + countBytes, pageNumberBytes);
const setCount = (page: Uint8Array, at: number, count: number): void =>
  putNumber(page, bodyAt(page, at), countBytes, count);

function countAt(page: Uint8Array, at: number): number {
  const body = bodyAt(page, at);
  const high = ((page[body] as number) << 24) | ((page[body + 1] as number) << 16);
  return high | ((page[body + 2] as number) << 8) | (page[body + 3] as number);
}

/** Counts the items below the entries before `end`. */
function itemsIn(page: Uint8Array, end: number = page.length): number {
  let count = 0;
  for (let at = firstEntry; at < end; at = nextAt(page, at)) count += heightOf(page) === 0 ? 1 : countAt(page, at);
  return count;
}

/** The offsets of the entries of the page that is being searched. */
const offsets: number[] = [];

/** Returns the offset of the entry where the item belongs: in a leaf the first that is not less, otherwise its child. */
function indexOf(page: Uint8Array, item: Uint8Array): number {
  const isLeaf = heightOf(page) === 0;
  let high = 0;
  for (let at = firstEntry; at < page.length; at = nextAt(page, at)) offsets[high++] = at;
  offsets[high] = page.length;
  let low = isLeaf ? 0 : 1;
  while (low < high) {
    const middle = (low + high) >> 1;
    const start = bodyAt(page, offsets[middle] as number) + (isLeaf ? 0 : boundOffset);
    const order = compareAt(page, start, offsets[middle + 1] as number, item);
    if (order < 0 || (order === 0 && !isLeaf)) low = middle + 1;
    else high = middle;
  }
  return offsets[isLeaf ? low : low - 1] as number;
}

export class RankTree {
  readonly #pages: Pages;
  readonly #root: number;

  /** The root keeps its number when the tree grows or shrinks. */
  constructor(pages: Pages, root: number) {
    this.#pages = pages;
    this.#root = root;
  }

  get size(): number {
    return itemsIn(this.#pages.read(this.#root));
  }

  /** Returns the number of items that are less than `item`. */
  rankOf(item: Uint8Array): number {
    for (let page = this.#pages.read(this.#root), rank = 0; ;) {
      const at = indexOf(page, item);
      rank += itemsIn(page, at);
      if (heightOf(page) === 0) return rank;
      page = this.#pages.read(childAt(page, at));
    }
  }

  /** Returns the first item that is not less than `item`, if there is one. */
  ceiling(item: Uint8Array, number: number = this.#root): Uint8Array | undefined {
    const page = this.#pages.read(number);
    for (let at = indexOf(page, item); at < page.length; at = nextAt(page, at)) {
      if (heightOf(page) === 0) return page.subarray(bodyAt(page, at), nextAt(page, at));
      const found = this.ceiling(item, childAt(page, at));
      if (found !== undefined) return found;
    }
    return undefined;
  }

  /** Visits the items with the ranks `[from, to)`, in order. */
  each(from: number, to: number, visit: VisitItem, number: number = this.#root): void {
    const page = this.#pages.read(number);
    const isLeaf = heightOf(page) === 0;
    for (let at = firstEntry, rank = 0; at < page.length && rank < to; at = nextAt(page, at)) {
      const first = rank;
      rank += isLeaf ? 1 : countAt(page, at);
      if (rank <= from) continue;
      if (isLeaf) visit(page, bodyAt(page, at), nextAt(page, at));
      else this.each(from - first, to - first, visit, childAt(page, at));
    }
  }

  /** Adds an item that the tree does not have. */
  insert(item: Uint8Array): void {
    const right = this.#insert(this.#root, item);
    if (right === undefined) return;
    const left = this.#pages.read(this.#root);
    const root = withEntry(Uint8Array.of(heightOf(left) + 1), firstEntry, this.#addChild(left));
    this.#pages.write(this.#root, withEntry(root, root.length, right));
  }

  /** Returns the entry for the new right half, if the page was split. */
  #insert(number: number, item: Uint8Array): Uint8Array | undefined {
    const page = this.#pages.read(number);
    const at = indexOf(page, item);
    if (heightOf(page) === 0) return this.#writeOrSplit(number, withEntry(page, at, item));
    const right = this.#insert(childAt(page, at), item);
    const edited = this.#pages.edit(number);
    setCount(edited, at, countAt(page, at) + 1 - (right === undefined ? 0 : numberAt(right, 0, countBytes)));
    return right && this.#writeOrSplit(number, withEntry(edited, nextAt(page, at), right));
  }

  #writeOrSplit(number: number, page: Uint8Array): Uint8Array | undefined {
    // A tree of one page is much cheaper than one of three, so that page may be larger.
    const isOnly = number === this.#root && heightOf(page) === 0;
    const entries = page.length > this.#pages.pageBytes * (isOnly ? 2 : 1) ? entriesIn(page) : 0;
    // Each half gets at least two entries, so that the height is logarithmic for long items too.
    const middle = entries < 4 ? 0 : skip(page, firstEntry, entries >> 1);
    this.#pages.write(number, middle === 0 ? page : page.subarray(0, middle));
    return middle === 0 ? undefined : this.#addChild(without(page, firstEntry, middle));
  }

  /** Stores a new page, and returns the entry for its parent. */
  #addChild(page: Uint8Array): Uint8Array {
    const start = bodyAt(page, firstEntry) + (heightOf(page) === 0 ? 0 : boundOffset);
    const bound = page.subarray(start, nextAt(page, firstEntry));
    const entry = temporary(boundOffset + bound.length);
    putNumber(entry, 0, countBytes, itemsIn(page));
    putNumber(entry, countBytes, pageNumberBytes, this.#pages.add(page));
    entry.set(bound, boundOffset);
    return entry;
  }

  /** Removes the items with the ranks `[from, to)`, which must exist. Leaves within the range are not even read. */
  remove(from: number, to: number): void {
    const pages = this.#pages;
    for (let root = this.#remove(this.#root, from, to); heightOf(root) > 0;) {
      if (root.length === firstEntry) return pages.write(this.#root, emptyPage);
      if (nextAt(root, firstEntry) < root.length) return;
      const only = childAt(root, firstEntry);
      root = pages.edit(only);
      pages.write(only, null);
      pages.write(this.#root, root);
    }
  }

  /** Returns what is left of the page. */
  #remove(number: number, from: number, to: number): Uint8Array {
    let page = this.#pages.read(number);
    let [start, end] = [0, 0];
    if (heightOf(page) === 0) {
      start = skip(page, firstEntry, from);
      end = skip(page, start, to - from);
    } else {
      page = this.#pages.edit(number);
      for (let at = firstEntry, rank = 0; rank < to; at = nextAt(page, at)) {
        const count = countAt(page, at);
        const first = Math.max(0, from - rank);
        const removed = Math.min(count, to - rank) - first;
        rank += count;
        if (removed === count) {
          this.#free(childAt(page, at), heightOf(page) - 1);
          start ||= at;
          end = nextAt(page, at);
        } else if (removed > 0) {
          this.#remove(childAt(page, at), first, first + removed);
          setCount(page, at, count - removed);
        }
      }
    }
    if (start < end) this.#pages.write(number, (page = without(page, start, end)));
    return page;
  }

  #free(number: number, height: number): void {
    const page = height === 0 ? emptyPage : this.#pages.read(number);
    for (let at = firstEntry; at < page.length; at = nextAt(page, at)) this.#free(childAt(page, at), height - 1);
    this.#pages.write(number, null);
  }
}
