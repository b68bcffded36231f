/**
 * The fields of a hash in alphabetical order. Their names share one buffer, because creating an object for each would
 * cost more than sorting.
 */
import { fieldStartOf } from "@quipu/tables/common/field-name";
import type { CounterStore } from "@quipu/tables/counters/counter-store";
import { orderOf, type PackedStrings } from "../common/sort-bytes.ts";

export class SortedFields {
  readonly #ids: Int32Array;
  readonly #names: PackedStrings;
  /** The buffer of the names, cached because reading `.buffer` each time is slow. */
  readonly #buffer: ArrayBuffer;
  readonly #order: Uint32Array;

  /** `ids` are the fields, in any order, of a hash whose key has `hashKeyLength` bytes. */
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

  /** Returns the entry id of field number `index`. */
  id(index: number): number {
    return this.#ids[this.#order[index] as number] as number;
  }

  /** Returns the name of field number `index`, as a view of a buffer that does not change. */
  name(index: number): Uint8Array {
    const { starts } = this.#names;
    const place = this.#order[index] as number;
    const start = starts[place] as number;
    return new Uint8Array(this.#buffer, start, (starts[place + 1] as number) - start);
  }
}
