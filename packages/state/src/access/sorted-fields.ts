/** The fields of a hash in alphabetical order. Their names lie in one buffer: an object for each would take longer than sorting. */
import { fieldStartOf } from "../common/field-name.ts";
import { orderOf, type PackedStrings } from "../common/sort-bytes.ts";
import type { CounterStore } from "../tables/counters/counter-store.ts";

export class SortedFields {
  readonly #ids: Int32Array;
  readonly #names: PackedStrings;
  /** That of the names. Asking them for it each time would be slow. */
  readonly #buffer: ArrayBuffer;
  readonly #order: Uint32Array;

  /** `ids`: fields of a hash whose key has `hashKeyLength` bytes, in any order. */
  constructor(counters: CounterStore, ids: Int32Array, hashKeyLength: number) {
    const from = fieldStartOf(hashKeyLength);
    const starts = new Uint32Array(ids.length + 1);
    for (let index = 0; index < ids.length; index++) {
      starts[index + 1] = (starts[index] as number) + counters.keyLength(ids[index] as number) - from;
    }
    const bytes = new Uint8Array(starts[ids.length] as number);
    for (let index = 0; index < ids.length; index++) {
      counters.fields.copyName(ids[index] as number, bytes, starts[index] as number, from);
    }
    this.#ids = ids;
    this.#names = { bytes, starts };
    this.#buffer = bytes.buffer;
    this.#order = orderOf(this.#names);
  }

  get length(): number {
    return this.#ids.length;
  }

  /** The entry of field number `index`. */
  id(index: number): number {
    return this.#ids[this.#order[index] as number] as number;
  }

  /** Its name: a view of a buffer that does not change. */
  name(index: number): Uint8Array {
    const { starts } = this.#names;
    const place = this.#order[index] as number;
    const start = starts[place] as number;
    return new Uint8Array(this.#buffer, start, (starts[place + 1] as number) - start);
  }
}
