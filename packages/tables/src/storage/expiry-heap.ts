/**
 * The times at which entries end: a binary heap of entry ids. It knows the index of each entry, so a time can be
 * changed or removed in logarithmic time, and it contains only entries that end. These times are stored nowhere else.
 *
 * The order of entries with the same time depends on their keys, not on their history. If many end at once, a record
 * ends only some of them, and every replica must end the same ones.
 */
import { Float64Column, Int32Column } from "./columns.ts";

/** A total order of keys. Ids must not influence it, because they differ between replicas. */
export interface KeyOrder {
  /** 32 bits of the key, equal on all replicas. They are stored beside the time, so that keys are seldom read. */
  keyTie(id: number): number;
  /** Compares two keys, with a negative or positive result. Called for entries with equal ties. */
  compareKeys(left: number, right: number): number;
}

interface HeapArrays {
  readonly times: Float64Array;
  readonly ties: Int32Array;
  readonly ids: Int32Array;
}

const firstCapacity = 64;
/** Each of the last insertions that fit into the arrays copies this many indexes to larger ones. */
const indexesPerStep = 64;
/** The index of an entry after {@link ExpiryHeap.retire}. */
const retired = -1;
const noTimes = new Float64Array(0);
const noWords = new Int32Array(0);

export class ExpiryHeap {
  readonly #order: KeyOrder;
  #times: Float64Array = noTimes;
  #ties: Int32Array = noWords;
  #ids: Int32Array = noWords;
  /** The next arrays, while the heap grows. They have the indexes below `#copied`. */
  #larger: HeapArrays | undefined = undefined;
  #copied = 0;
  #size = 0;
  /** Index of each entry in the heap plus one; 0 if it has no time. */
  readonly #indexes = new Int32Column();
  /** Times of entries that are due but must stay for now. */
  readonly #aside = new Map<number, number>();
  readonly #retiredTimes = new Float64Column();
  #retiredCount = 0;

  constructor(order: KeyOrder) {
    this.#order = order;
  }

  get size(): number {
    return this.#size + this.#aside.size + this.#retiredCount;
  }

  /** The earliest time; Infinity if there is none. */
  get nextMs(): number {
    return this.#size === 0 ? Infinity : (this.#times[0] as number);
  }

  /** The entry with the earliest time. Only valid if there is one. */
  get nextId(): number {
    return this.#ids[0] as number;
  }

  /** The time of `id`, or -1. */
  timeOf(id: number): number {
    const index = this.#indexes.get(id);
    if (index > 0) return this.#times[index - 1] as number;
    if (index === retired) return this.#retiredTimes.get(id);
    return this.#aside.size === 0 ? -1 : (this.#aside.get(id) ?? -1);
  }

  /** Takes an entry out of the heap but keeps its time. It is not the next one again until its time is set. */
  setAside(id: number): void {
    const timeMs = this.timeOf(id);
    this.remove(id);
    this.#aside.set(id, timeMs);
  }

  /** Like {@link ExpiryHeap.setAside} for many entries at once, in one pass over the heap. */
  retire(isRetired: (id: number) => boolean): void {
    const size = this.#size;
    this.#size = 0;
    for (let index = 0; index < size; index++) {
      const id = this.#ids[index] as number;
      const timeMs = this.#times[index] as number;
      if (isRetired(id)) {
        this.#retiredTimes.ensure(id);
        this.#retiredTimes.set(id, timeMs);
        this.#indexes.set(id, retired);
        this.#retiredCount++;
      } else this.#settle(this.#size++, id, timeMs, this.#ties[index] as number);
    }
  }

  get asideCount(): number {
    return this.#aside.size;
  }

  /** Returns all entries that were set aside or retired to the heap. Their ids are below `idLimit`. */
  putBack(idLimit: number): void {
    for (const [id, timeMs] of this.#aside) this.set(id, timeMs);
    for (let id = 0; id < idLimit && this.#retiredCount > 0; id++)
      if (this.#indexes.get(id) === retired) this.set(id, this.timeOf(id));
  }

  /** The key of `id` must be in the table already. */
  set(id: number, timeMs: number): void {
    if (this.#aside.size > 0) this.#aside.delete(id);
    this.#indexes.ensure(id);
    if (this.#indexes.get(id) === retired) this.remove(id);
    let index = this.#indexes.get(id) - 1;
    if (index === -1) {
      if ((this.#ids.length - this.#size) * indexesPerStep <= this.#ids.length) this.#grow();
      index = this.#size++;
    }
    this.#settle(index, id, timeMs, this.#order.keyTie(id));
  }

  remove(id: number): void {
    if (this.#aside.size > 0) this.#aside.delete(id);
    const stored = this.#indexes.get(id);
    if (stored === 0) return;
    this.#indexes.set(id, 0);
    if (stored === retired) {
      this.#retiredCount--;
      return;
    }
    const index = stored - 1;
    const last = --this.#size;
    if (index === last) return;
    this.#settle(index, this.#ids[last] as number, this.#times[last] as number, this.#ties[last] as number);
  }

  /** Puts an entry into the free index `hole`, after moving that index up or down to keep the order. */
  #settle(hole: number, id: number, timeMs: number, tie: number): void {
    let index = hole;
    while (index > 0) {
      const parent = (index - 1) >>> 1;
      if (!this.#isAfter(parent, id, timeMs, tie)) break;
      this.#move(parent, index);
      index = parent;
    }
    for (;;) {
      let child = 2 * index + 1;
      if (child >= this.#size) break;
      if (child + 1 < this.#size && this.#isAfterIndex(child, child + 1)) child++;
      if (this.#isAfter(child, id, timeMs, tie)) break;
      this.#move(child, index);
      index = child;
    }
    this.#times[index] = timeMs;
    this.#ties[index] = tie;
    this.#ids[index] = id;
    this.#indexes.set(id, index + 1);
    if (index < this.#copied) this.#copyToLarger(index);
  }

  #isAfterIndex(index: number, other: number): boolean {
    return this.#isAfter(index, this.#ids[other] as number, this.#times[other] as number, this.#ties[other] as number);
  }

  /** True if the entry at `index` comes after the given one. */
  #isAfter(index: number, id: number, timeMs: number, tie: number): boolean {
    const time = this.#times[index] as number;
    if (time !== timeMs) return time > timeMs;
    const ownTie = this.#ties[index] as number;
    if (ownTie !== tie) return ownTie > tie;
    return this.#order.compareKeys(this.#ids[index] as number, id) > 0;
  }

  #move(from: number, to: number): void {
    const id = this.#ids[from] as number;
    this.#times[to] = this.#times[from] as number;
    this.#ties[to] = this.#ties[from] as number;
    this.#ids[to] = id;
    this.#indexes.set(id, to + 1);
    if (to < this.#copied) this.#copyToLarger(to);
  }

  /** Does one step of doubling the arrays. All at once would pause for a second with fifty million entries. */
  #grow(): void {
    const capacity = Math.max(firstCapacity, this.#ids.length * 2);
    this.#larger ??= {
      times: new Float64Array(capacity),
      ties: new Int32Array(capacity),
      ids: new Int32Array(capacity),
    };
    const end = Math.min(this.#ids.length, this.#copied + indexesPerStep);
    while (this.#copied < end) this.#copyToLarger(this.#copied++);
    if (end < this.#ids.length) return;
    ({ times: this.#times, ties: this.#ties, ids: this.#ids } = this.#larger);
    this.#larger = undefined;
    this.#copied = 0;
  }

  #copyToLarger(index: number): void {
    const { times, ties, ids } = this.#larger as HeapArrays;
    times[index] = this.#times[index] as number;
    ties[index] = this.#ties[index] as number;
    ids[index] = this.#ids[index] as number;
  }
}
