/**
 * The times at which entries end: a binary heap of entry ids. It knows the place of each entry, so a time can be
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
/** Each of the last insertions that fit into the arrays copies this many places to larger ones. */
const placesPerStep = 64;
/** The place of an entry after {@link ExpiryHeap.retire}. */
const retired = -1;
const noTimes = new Float64Array(0);
const noWords = new Int32Array(0);

export class ExpiryHeap {
  readonly #order: KeyOrder;
  #times: Float64Array = noTimes;
  #ties: Int32Array = noWords;
  #ids: Int32Array = noWords;
  /** The next arrays, while the heap grows. They have the places below `#copied`. */
  #larger: HeapArrays | undefined = undefined;
  #copied = 0;
  #size = 0;
  /** Place of each entry in the heap plus one; 0 if it has no time. */
  readonly #places = new Int32Column();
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
    const place = this.#places.get(id);
    if (place > 0) return this.#times[place - 1] as number;
    if (place === retired) return this.#retiredTimes.get(id);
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
    for (let place = 0; place < size; place++) {
      const id = this.#ids[place] as number;
      const timeMs = this.#times[place] as number;
      if (isRetired(id)) {
        this.#retiredTimes.ensure(id);
        this.#retiredTimes.set(id, timeMs);
        this.#places.set(id, retired);
        this.#retiredCount++;
      } else this.#settle(this.#size++, id, timeMs, this.#ties[place] as number);
    }
  }

  get asideCount(): number {
    return this.#aside.size;
  }

  /** Returns all entries that were set aside or retired to the heap. Their ids are below `idLimit`. */
  putBack(idLimit: number): void {
    for (const [id, timeMs] of this.#aside) this.set(id, timeMs);
    for (let id = 0; id < idLimit && this.#retiredCount > 0; id++)
      if (this.#places.get(id) === retired) this.set(id, this.timeOf(id));
  }

  /** The key of `id` must be in the table already. */
  set(id: number, timeMs: number): void {
    if (this.#aside.size > 0) this.#aside.delete(id);
    this.#places.ensure(id);
    if (this.#places.get(id) === retired) this.remove(id);
    let place = this.#places.get(id) - 1;
    if (place === -1) {
      if ((this.#ids.length - this.#size) * placesPerStep <= this.#ids.length) this.#grow();
      place = this.#size++;
    }
    this.#settle(place, id, timeMs, this.#order.keyTie(id));
  }

  remove(id: number): void {
    if (this.#aside.size > 0) this.#aside.delete(id);
    const stored = this.#places.get(id);
    if (stored === 0) return;
    this.#places.set(id, 0);
    if (stored === retired) {
      this.#retiredCount--;
      return;
    }
    const place = stored - 1;
    const last = --this.#size;
    if (place === last) return;
    this.#settle(place, this.#ids[last] as number, this.#times[last] as number, this.#ties[last] as number);
  }

  /** Puts an entry into the free place `hole`, after moving that place up or down to keep the order. */
  #settle(hole: number, id: number, timeMs: number, tie: number): void {
    let place = hole;
    while (place > 0) {
      const parent = (place - 1) >>> 1;
      if (!this.#isAfter(parent, id, timeMs, tie)) break;
      this.#move(parent, place);
      place = parent;
    }
    for (;;) {
      let child = 2 * place + 1;
      if (child >= this.#size) break;
      if (child + 1 < this.#size && this.#isAfterPlace(child, child + 1)) child++;
      if (this.#isAfter(child, id, timeMs, tie)) break;
      this.#move(child, place);
      place = child;
    }
    this.#times[place] = timeMs;
    this.#ties[place] = tie;
    this.#ids[place] = id;
    this.#places.set(id, place + 1);
    if (place < this.#copied) this.#copyToLarger(place);
  }

  #isAfterPlace(place: number, other: number): boolean {
    return this.#isAfter(place, this.#ids[other] as number, this.#times[other] as number, this.#ties[other] as number);
  }

  /** True if the entry at `place` comes after the given one. */
  #isAfter(place: number, id: number, timeMs: number, tie: number): boolean {
    const time = this.#times[place] as number;
    if (time !== timeMs) return time > timeMs;
    const ownTie = this.#ties[place] as number;
    if (ownTie !== tie) return ownTie > tie;
    return this.#order.compareKeys(this.#ids[place] as number, id) > 0;
  }

  #move(from: number, to: number): void {
    const id = this.#ids[from] as number;
    this.#times[to] = this.#times[from] as number;
    this.#ties[to] = this.#ties[from] as number;
    this.#ids[to] = id;
    this.#places.set(id, to + 1);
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
    const end = Math.min(this.#ids.length, this.#copied + placesPerStep);
    while (this.#copied < end) this.#copyToLarger(this.#copied++);
    if (end < this.#ids.length) return;
    ({ times: this.#times, ties: this.#ties, ids: this.#ids } = this.#larger);
    this.#larger = undefined;
    this.#copied = 0;
  }

  #copyToLarger(place: number): void {
    const { times, ties, ids } = this.#larger as HeapArrays;
    times[place] = this.#times[place] as number;
    ties[place] = this.#ties[place] as number;
    ids[place] = this.#ids[place] as number;
  }
}
