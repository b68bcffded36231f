/**
 * A map with whole numbers as keys, for entries that are added and removed all the time.
 *
 * V8 repeatedly gives a frequently changed `Map` a new table, and each table refers to the next one. Once one of them
 * is in the old generation, it keeps all later ones alive until the next full collection, with their content: so every
 * short-lived entry is copied twice, as if it were long-lived. This map has no such chain. It has no order either.
 */

/** V8 keeps a typed array of up to 64 bytes in its heap, which is much cheaper. Each decision over HTTP makes a map. */
const capacityMin = 8;
/**
 * Shrinks only below this load: memory is released after a burst, but normal changes do not make the map grow again
 * each time.
 */
const shrinksBelow = 1 / 16;
/** A map of up to 32 KiB does not shrink. Many are filled and emptied with every batch of requests. */
const capacityKept = 2_048;

// A shared empty slot that is never written: an empty map takes no memory of its own.
const noKeys = new Float64Array(1);
const noValues: readonly undefined[] = [undefined];

export class NumberMap<Value extends {}> {
  #keys: Float64Array = noKeys;
  /** Open addressing: undefined is an empty slot. */
  #values: (Value | undefined)[] = noValues as undefined[];
  #mask = 0;
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(key: number): Value | undefined {
    return this.#values[this.#find(key)];
  }

  has(key: number): boolean {
    return this.get(key) !== undefined;
  }

  set(key: number, value: Value): void {
    let bucket = this.#find(key);
    if (this.#values[bucket] === undefined && ++this.#size * 2 > this.#mask) {
      this.#resize(Math.max(capacityMin, (this.#mask + 1) * 2));
      bucket = this.#find(key);
    }
    this.#keys[bucket] = key;
    this.#values[bucket] = value;
  }

  /** Returns false if the key was not in the map. */
  delete(key: number): boolean {
    let hole = this.#find(key);
    if (this.#values[hole] === undefined) return false;
    // Move up entries after the hole whose home slot is at or before it, so that no tombstones are needed.
    for (let next = (hole + 1) & this.#mask; this.#values[next] !== undefined; next = (next + 1) & this.#mask) {
      const other = this.#keys[next] as number;
      if (((next - this.#home(other)) & this.#mask) < ((next - hole) & this.#mask)) continue;
      this.#keys[hole] = other;
      this.#values[hole] = this.#values[next];
      hole = next;
    }
    this.#values[hole] = undefined;
    this.#size--;
    const capacity = this.#mask + 1;
    if (capacity > capacityKept && this.#size < capacity * shrinksBelow) this.#resize(capacity / 2);
    return true;
  }

  /** In no meaningful order. The map must not change during the iteration. */
  *values(): Generator<Value, void> {
    for (const value of this.#values) if (value !== undefined) yield value;
  }

  /** The slot of the key, or the empty one where it would be. */
  #find(key: number): number {
    let bucket = this.#home(key);
    while (this.#values[bucket] !== undefined && this.#keys[bucket] !== key) bucket = (bucket + 1) & this.#mask;
    return bucket;
  }

  /** Mix the bits, because keys are often consecutive or multiples of a number. */
  #home(key: number): number {
    const mixed = Math.imul(key, 0x9e3779b1);
    return (mixed ^ (mixed >>> 15)) & this.#mask;
  }

  #resize(capacity: number): void {
    const keys = this.#keys;
    const values = this.#values;
    this.#keys = new Float64Array(capacity);
    this.#values = new Array<Value | undefined>(capacity).fill(undefined);
    this.#mask = capacity - 1;
    for (let bucket = 0; bucket < values.length; bucket++) {
      const value = values[bucket];
      if (value === undefined) continue;
      const to = this.#find(keys[bucket] as number);
      this.#keys[to] = keys[bucket] as number;
      this.#values[to] = value;
    }
  }
}
