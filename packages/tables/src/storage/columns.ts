/**
 * Columns: growable arrays of numbers in chunks, indexed by entry id, for data that is stored beside the entries of a
 * table.
 *
 * A column grows by a chunk at a time and never copies, so growth causes no pause. Chunks that were never written are
 * absent and read as 0. There is one class for each kind of array, although they are alike, because V8 makes a class
 * that has seen two kinds slow on both.
 */

/** 4,096 entries a chunk: small enough that an empty machine stays small, large enough that chunks are few. */
export const chunkBits = 12;
export const chunkEntries: number = 1 << chunkBits;
const chunkMask = chunkEntries - 1;

/** `stride` doubles per entry. */
export class Float64Column {
  readonly #chunks: (Float64Array | undefined)[] = [];
  readonly #stride: number;

  constructor(stride: number = 1) {
    this.#stride = stride;
  }

  /** Makes `id` writable. */
  ensure(id: number): void {
    const at = id >>> chunkBits;
    while (this.#chunks.length <= at) this.#chunks.push(undefined);
    this.#chunks[at] ??= new Float64Array(chunkEntries * this.#stride);
  }

  get(id: number, field: number = 0): number {
    const chunk = this.#chunks[id >>> chunkBits];
    return chunk === undefined ? 0 : (chunk[(id & chunkMask) * this.#stride + field] as number);
  }

  /** `id` must have been ensured. */
  set(id: number, value: number, field: number = 0): void {
    (this.#chunks[id >>> chunkBits] as Float64Array)[(id & chunkMask) * this.#stride + field] = value;
  }
}

const noWords = new Int32Array(0);

/** One signed 32-bit integer per entry. */
export class Int32Column {
  readonly #chunks: (Int32Array | undefined)[] = [];
  /** The memory of the chunks that were reserved. */
  #reserved = noWords;

  /** Makes the first `count` ids of an empty column writable, in one piece of memory. */
  reserve(count: number): void {
    const chunks = Math.ceil(count / chunkEntries);
    this.#reserved = new Int32Array(chunks * chunkEntries);
    for (let at = 0; at < chunks; at++)
      this.#chunks[at] = this.#reserved.subarray(at * chunkEntries, (at + 1) * chunkEntries);
  }

  /** Frees the memory of the ids from `count` on, which must be 0. */
  truncate(count: number): void {
    const chunks = Math.ceil(count / chunkEntries);
    if (chunks >= this.#chunks.length) return;
    this.#chunks.length = chunks;
    if (this.#reserved.length <= chunks * chunkEntries) return;
    this.#reserved = noWords;
    for (const [at, chunk] of this.#chunks.entries()) this.#chunks[at] = chunk?.slice();
  }

  /**
   * Sets the first `count` of `ids` to `first`, `first + 1` and so on, and replaces each by its former value. In a loop
   * this short, the waits for memory overlap.
   */
  exchange(ids: Int32Array, count: number, first: number): void {
    const reserved = this.#reserved;
    for (let at = 0; at < count; at++) {
      const id = ids[at] as number;
      if (id < reserved.length) {
        ids[at] = reserved[id] as number;
        reserved[id] = first + at;
      } else {
        ids[at] = this.get(id);
        this.set(id, first + at);
      }
    }
  }

  /** Makes `id` writable. */
  ensure(id: number): void {
    const at = id >>> chunkBits;
    while (this.#chunks.length <= at) this.#chunks.push(undefined);
    this.#chunks[at] ??= new Int32Array(chunkEntries);
  }

  get(id: number): number {
    const chunk = this.#chunks[id >>> chunkBits];
    return chunk === undefined ? 0 : (chunk[id & chunkMask] as number);
  }

  /** `id` must have been ensured. */
  set(id: number, value: number): void {
    (this.#chunks[id >>> chunkBits] as Int32Array)[id & chunkMask] = value;
  }
}

/** One byte per entry. */
export class Uint8Column {
  readonly #chunks: (Uint8Array | undefined)[] = [];

  /** Makes `id` writable. */
  ensure(id: number): void {
    const at = id >>> chunkBits;
    while (this.#chunks.length <= at) this.#chunks.push(undefined);
    this.#chunks[at] ??= new Uint8Array(chunkEntries);
  }

  get(id: number): number {
    const chunk = this.#chunks[id >>> chunkBits];
    return chunk === undefined ? 0 : (chunk[id & chunkMask] as number);
  }

  /** `id` must have been ensured. */
  set(id: number, value: number): void {
    (this.#chunks[id >>> chunkBits] as Uint8Array)[id & chunkMask] = value;
  }

  /** Ensures and sets the ids `[from, to)`. */
  fill(from: number, to: number, value: number): void {
    for (let id = from; id < to; id = (id | chunkMask) + 1) {
      this.ensure(id);
      this.#chunks[id >>> chunkBits]?.fill(value, id & chunkMask, to - (id & ~chunkMask));
    }
  }
}

/** Objects by entry id. One `Map` ends at 16 million entries, and pauses for as long as it takes to copy them all. */
export class IdMap<Value extends {}> {
  readonly #chunks: (Map<number, Value> | undefined)[] = [];
  size = 0;

  get(id: number): Value | undefined {
    return this.#chunks[id >>> chunkBits]?.get(id);
  }

  set(id: number, value: Value): void {
    while (this.#chunks.length <= id >>> chunkBits) this.#chunks.push(undefined);
    const chunk = (this.#chunks[id >>> chunkBits] ??= new Map<number, Value>());
    const before = chunk.size;
    this.size += chunk.set(id, value).size - before;
  }

  delete(id: number): void {
    if (this.size > 0 && this.#chunks[id >>> chunkBits]?.delete(id) === true) this.size--;
  }
}

const noIds = new Uint32Array(0);
const firstIds = 64;

/** A list of entry ids that grows by doubling and is cleared at once. */
export class IdList {
  #ids: Uint32Array = noIds;
  #length = 0;

  get length(): number {
    return this.#length;
  }

  at(index: number): number {
    return this.#ids[index] as number;
  }

  push(id: number): void {
    if (this.#length === this.#ids.length) {
      const grown = new Uint32Array(Math.max(firstIds, this.#length * 2));
      grown.set(this.#ids);
      this.#ids = grown;
    }
    this.#ids[this.#length++] = id;
  }

  clear(): void {
    this.#length = 0;
    // Frees the memory of a list that was once long.
    if (this.#ids.length > 65_536) this.#ids = noIds;
  }
}
