/** Groups the entries of a table, and finds those of a customer in a group (docs/design/books.md#customers). */
import { isOfCustomer } from "../common/customer-name.ts";
import { Int32Column } from "./columns.ts";
import { CustomerIndex } from "./customer-index.ts";

/** The same on all replicas, so steps may depend on it. */
export interface GroupSize {
  readonly keys: number;
  /** The sum of the whole blocks of 32 bytes in each key. */
  readonly keyBlocks: number;
}

const empty: GroupSize = { keys: 0, keyBlocks: 0 };

/** A doubly linked list for each group. Links are ids plus one. An id is in one group at most. */
export class KeyGroups {
  readonly #keyOf: (id: number) => Uint8Array;
  readonly #groups = new Map<number, { first: number; keys: number; keyBlocks: number }>();
  readonly #next = new Int32Column();
  readonly #previous = new Int32Column();
  readonly #index: CustomerIndex;

  constructor(keyOf: (id: number) => Uint8Array) {
    this.#keyOf = keyOf;
    this.#index = new CustomerIndex({
      sizeOf: (group) => this.sizeOf(group).keys,
      idsOf: (group) => this.#idsOf(group),
      key: keyOf,
      keyLength: (id) => keyOf(id).length,
    });
  }

  sizeOf(group: number): GroupSize {
    return this.#groups.get(group) ?? empty;
  }

  /** Adds (`sign` 1) or removes (-1) an entry. Its key must be readable both times. */
  change(group: number, id: number, keyLength: number, sign: 1 | -1): void {
    let list = this.#groups.get(group);
    if (list === undefined) this.#groups.set(group, (list = { first: 0, keys: 0, keyBlocks: 0 }));
    list.keys += sign;
    list.keyBlocks += sign * (keyLength >> 5);
    const previous = sign === 1 ? 0 : this.#previous.get(id);
    const next = sign === 1 ? list.first : this.#next.get(id);
    this.#next.ensure(id);
    this.#next.set(id, next);
    this.#previous.ensure(id);
    this.#previous.set(id, previous);
    if (next > 0) this.#previous.set(next - 1, sign === 1 ? id + 1 : previous);
    if (previous > 0) this.#next.set(previous - 1, next);
    else list.first = sign === 1 ? id + 1 : next;
    if (list.keys === 0) this.#groups.delete(group);
    if (sign === 1) this.#index.add(group, id);
    else this.#index.remove(group, id);
  }

  /** Empties the groups `[from, to)` at once. Their entries must not be removed afterwards. */
  clear(from: number, to: number): void {
    for (const group of this.#groups.keys()) if (group >= from && group < to) this.#groups.delete(group);
    this.#index.dropEmpty();
  }

  /** Returns the entries of the customer with this valid name, in an order that differs between replicas. */
  ofCustomer(group: number, name: Uint8Array): readonly number[] {
    return [...this.#index.candidates(group, name)].filter((id) => isOfCustomer(name, this.#keyOf(id)));
  }

  #idsOf(group: number): readonly number[] {
    const ids: number[] = [];
    for (let link = this.#groups.get(group)?.first ?? 0; link > 0; link = this.#next.get(link - 1)) ids.push(link - 1);
    return ids;
  }
}
