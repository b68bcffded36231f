/**
 * The live keys of each hash slot of one database, as linked lists through their table entries.
 *
 * Within a slot a key has a **position**: a hash of its name, which is the same in every process and never changes. A
 * scan of a slot in the order of positions can stop anywhere and continue on another replica, or after a restart,
 * whatever keys were added or removed meanwhile. Most slots have few keys and one list. A slot that grows large (a hash
 * tag that many keys share) is divided among more and more lists, each with a range of positions, one list at a time
 * (linear hashing on the reversed bits, as in {@link ByteTable}). So neither a step of a scan nor an insertion ever
 * visits more than a few hundred keys, except once after a load.
 */
import { slotCount, type SlotSet } from "@quipu/routing";
import type { ByteTable, EntryChunks } from "./byte-table.ts";

/** Positions are below this. */
export const positionEnd = 0x1_0000_0000;

/**
 * The most keys in one list of a slot; checking them all takes some tens of microseconds. With fewer than 8 million
 * keys, hardly any slot has more.
 */
export const listKeysMax = 512;
/** A load leaves up to so many keys in one list, until a scan needs their order. They lie side by side in memory. */
const loadedKeysMax = 8_192;
/** Average length of the lists in a divided slot. */
const dividedListKeys = 64;

/**
 * The number of lists that are walked together. Within one list the processor waits for the memory of each key, but it
 * can fetch keys of different lists at the same time.
 */
export const listsTogether = 16;

/** The lists of a large slot. */
class DividedSlot {
  /** First id of each list plus one; 0 if empty. */
  heads: Int32Array;
  /** Lists in use. */
  count: number;
  /** Largest power of two <= count. */
  base: number;
  size = 0;

  constructor(lists: number) {
    this.heads = new Int32Array(lists * 2);
    this.count = lists;
    this.base = lists;
  }

  /** The list for keys at this position. */
  listOf(position: number): number {
    const list = reversed(position) & (this.base * 2 - 1);
    return list < this.count ? list : list - this.base;
  }

  /** Number of positions in the list that contains this one. */
  widthAt(position: number): number {
    const list = this.listOf(position);
    // The lists after the split point, and those that were split off, use one more bit.
    const isDivided = list >= this.base || list < this.count - this.base;
    return positionEnd / (isDivided ? this.base * 2 : this.base);
  }
}

export class SlotLists {
  readonly #table: ByteTable;
  readonly #entries: EntryChunks;
  readonly #next: number;
  readonly #previous: number;
  /** First id of each slot plus one; 0 if it is empty, or divided. Slots beyond the end are empty too. */
  #heads: Int32Array;
  /** Number of keys in slots that are not divided. */
  #sizes: Uint16Array;
  readonly #divided = new Map<number, DividedSlot>();

  /**
   * `next` and `previous` are the fields of an entry that contain the ids of its neighbours, plus one. `slots` is the
   * initial number of lists. More are added as needed, because each hash has a list too (collections/hash-fields.ts).
   */
  constructor(table: ByteTable, next: number, previous: number, slots: number = slotCount) {
    this.#table = table;
    this.#heads = new Int32Array(slots);
    this.#sizes = new Uint16Array(slots);
    this.#entries = table.entries;
    this.#next = next;
    this.#previous = previous;
  }

  sizeOf(slot: number): number {
    // This must be cheap, because RANDOMKEY asks for thousands of empty slots.
    const divided = this.#divided.size === 0 ? undefined : this.#divided.get(slot);
    return divided?.size ?? (slot < this.#sizes.length ? (this.#sizes[slot] as number) : 0);
  }

  #grow(slot: number): void {
    const [heads, sizes] = [this.#heads, this.#sizes];
    const slots = Math.max(64, 2 * slot);
    this.#heads = new Int32Array(slots);
    this.#heads.set(heads);
    this.#sizes = new Uint16Array(slots);
    this.#sizes.set(sizes);
  }

  add(slot: number, id: number): void {
    if (slot >= this.#heads.length) this.#grow(slot);
    const size = this.#sizes[slot] as number;
    // The long lists of a load are not divided by their first new key, because those all come at once.
    if (size === 0 || size % listKeysMax !== 0) {
      const divided = this.#divided.size === 0 ? undefined : this.#divided.get(slot);
      if (divided !== undefined) return this.#addTo(divided, id);
      this.#sizes[slot] = size + 1;
      this.#heads[slot] = this.#link(id, this.#heads[slot] as number);
      return;
    }
    this.#addTo(this.#divide(slot), id);
  }

  #divide(slot: number, keys: number = this.sizeOf(slot)): DividedSlot {
    const divided = new DividedSlot(1 << (31 - Math.clz32(keys / dividedListKeys)));
    this.#divided.set(slot, divided);
    for (let link = this.#heads[slot] as number; link !== 0;) {
      const next = this.#entries.word(link - 1, this.#next);
      this.#addTo(divided, link - 1);
      link = next;
    }
    this.#heads[slot] = 0;
    this.#sizes[slot] = 0;
    return divided;
  }

  /** Adds the ids `[from, to)`. */
  addRange(slot: number, from: number, to: number): void {
    // Divided first, so that no key is moved again.
    if (to - from > loadedKeysMax && this.sizeOf(slot) === 0) this.#divide(slot, 2 * (to - from));
    if (to - from > loadedKeysMax || this.sizeOf(slot) > 0) {
      for (let id = from; id < to; id++) this.add(slot, id);
      return;
    }
    const entries = this.#entries;
    const next = this.#next;
    const previous = this.#previous;
    for (let id = from; id < to; id++) {
      const chunk = entries.chunk(id);
      const offset = entries.offset(id);
      chunk[offset + next] = id === from ? 0 : id;
      chunk[offset + previous] = id + 1 === to ? 0 : id + 2;
    }
    this.#heads[slot] = to;
    this.#sizes[slot] = to - from;
  }

  remove(slot: number, id: number): void {
    const next = this.#entries.word(id, this.#next);
    const previous = this.#entries.word(id, this.#previous);
    if (next !== 0) this.#entries.setWord(next - 1, this.#previous, previous);
    if (previous !== 0) this.#entries.setWord(previous - 1, this.#next, next);
    const divided = this.#divided.size === 0 ? undefined : this.#divided.get(slot);
    if (divided === undefined) {
      if (previous === 0) this.#heads[slot] = next;
      this.#sizes[slot] = (this.#sizes[slot] as number) - 1;
      return;
    }
    if (previous === 0) divided.heads[divided.listOf(this.positionOf(id))] = next;
    divided.size--;
    if (divided.size === 0) this.#divided.delete(slot);
  }

  /** Empties these slots at once. Their keys must not be removed from the lists afterwards. */
  clear(slots: SlotSet): void {
    for (const [first, last] of slots.ranges) {
      this.#heads.fill(0, first, last + 1);
      this.#sizes.fill(0, first, last + 1);
    }
    for (const slot of this.#divided.keys()) if (slots.has(slot)) this.#divided.delete(slot);
  }

  positionOf(id: number): number {
    return this.#table.keyTie(id) >>> 0;
  }

  /**
   * Adds to `found` the keys of one list from `position` on, in no order. Returns the position at which the next call
   * continues, or {@link positionEnd} if there are no more.
   */
  collect(slot: number, position: number, found: number[]): number {
    const divided = (this.#sizes[slot] as number) > listKeysMax ? this.#divide(slot) : this.#divided.get(slot);
    const width = divided === undefined ? positionEnd : divided.widthAt(position);
    // Only a walk that begins within the list has to know the positions of its keys.
    const isWhole = position % width === 0;
    const head = divided === undefined ? this.#heads[slot] : divided.heads[divided.listOf(position)];
    for (let link = head ?? 0; link !== 0; link = this.#entries.word(link - 1, this.#next)) {
      if (isWhole || this.positionOf(link - 1) >= position) found.push(link - 1);
    }
    return (Math.floor(position / width) + 1) * width;
  }

  /** All keys of the slot, in no order. */
  idsOf(slot: number): number[] {
    const found: number[] = [];
    const divided = this.#divided.get(slot);
    for (let link = this.#heads[slot] ?? 0; link !== 0; link = this.#entries.word(link - 1, this.#next))
      found.push(link - 1);
    if (divided === undefined) return found;
    for (let list = 0; list < divided.count; list += listsTogether) this.#walk(divided.heads, list, found);
    return found;
  }

  /**
   * Prefetches the memory of the keys of {@link listsTogether} slots, starting with this one, so that reading them is
   * fast.
   */
  prefetch(slot: number): void {
    this.#walk(this.#heads, slot, []);
  }

  /** Adds the keys of {@link listsTogether} lists to `found`, one of each in turn. */
  #walk(heads: Int32Array, first: number, found: number[]): void {
    const links = heads.slice(first, first + listsTogether);
    for (let before = -1; found.length > before;) {
      before = found.length;
      for (let list = 0; list < links.length; list++) {
        const link = links[list] as number;
        if (link === 0) continue;
        found.push(link - 1);
        links[list] = this.#entries.word(link - 1, this.#next);
      }
    }
  }

  #addTo(divided: DividedSlot, id: number): void {
    const list = divided.listOf(this.positionOf(id));
    divided.heads[list] = this.#link(id, divided.heads[list] as number);
    divided.size++;
    if (divided.size > divided.count * dividedListKeys) this.#divideOne(divided);
  }

  /** Inserts the key at the head of the list that begins with `next`. Returns the new head. */
  #link(id: number, next: number): number {
    this.#entries.setWord(id, this.#next, next);
    this.#entries.setWord(id, this.#previous, 0);
    if (next !== 0) this.#entries.setWord(next - 1, this.#previous, id + 1);
    return id + 1;
  }

  #divideOne(divided: DividedSlot): void {
    const from = divided.count - divided.base;
    if (divided.count === divided.heads.length) {
      const larger = new Int32Array(divided.heads.length * 2);
      larger.set(divided.heads);
      divided.heads = larger;
    }
    divided.count++;
    if (divided.count === divided.base * 2) divided.base *= 2;
    let link = divided.heads[from] as number;
    divided.heads[from] = 0;
    while (link !== 0) {
      const id = link - 1;
      link = this.#entries.word(id, this.#next);
      const list = divided.listOf(this.positionOf(id));
      divided.heads[list] = this.#link(id, divided.heads[list] as number);
    }
  }
}

/** The bits of an unsigned 32-bit number in reverse order. */
function reversed(value: number): number {
  let bits = value;
  bits = ((bits >>> 1) & 0x5555_5555) | ((bits & 0x5555_5555) << 1);
  bits = ((bits >>> 2) & 0x3333_3333) | ((bits & 0x3333_3333) << 2);
  bits = ((bits >>> 4) & 0x0f0f_0f0f) | ((bits & 0x0f0f_0f0f) << 4);
  bits = ((bits >>> 8) & 0x00ff_00ff) | ((bits & 0x00ff_00ff) << 8);
  return (bits >>> 16) | (bits << 16);
}

// Cursors of SCAN: a slot, and the position of the next key in it (see {@link SlotLists}). They depend only on the
// names of keys, so they are valid on every replica and never expire.

/** The end of all keys. Below 2^53, because clients store cursors as doubles or signed integers. */
export const scanCursorEnd: number = positionEnd * slotCount;

/** The cursor for the beginning of a slot is the number of the slot. */
export function scanCursor(slot: number, position: number): number {
  if (position >= positionEnd) return scanCursor(slot + 1, 0);
  return slot >= slotCount ? scanCursorEnd : position * slotCount + slot;
}

export function slotOfCursor(cursor: number): number {
  return cursor >= scanCursorEnd ? slotCount : cursor % slotCount;
}

export function positionOfCursor(cursor: number): number {
  return cursor >= scanCursorEnd ? 0 : Math.floor(cursor / slotCount);
}
