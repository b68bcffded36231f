/** The keys of one database by slot, and by customer (docs/design/books.md#customers). */
import { keySlot, type SlotSet } from "@quipu/routing";
import { isOfCustomer } from "../common/customer-name.ts";
import { fromSlab } from "../storage/byte-column.ts";
import type { ByteTable } from "../storage/byte-table.ts";
import { fieldNextOfSlot, fieldPreviousOfSlot } from "../storage/counter-fields.ts";
import { CustomerIndex } from "../storage/customer-index.ts";
import { positionEnd, SlotLists } from "../storage/slot-lists.ts";
import type { PagedLists } from "./key-page.ts";

export class KeyLists extends SlotLists {
  readonly #table: ByteTable;
  readonly #index: CustomerIndex;

  constructor(table: ByteTable) {
    super(table, fieldNextOfSlot, fieldPreviousOfSlot);
    this.#table = table;
    this.#index = new CustomerIndex({
      sizeOf: (slot) => this.sizeOf(slot),
      idsOf: (slot) => this.idsOf(slot),
      key: (id) => table.viewKey(id, fromSlab),
      keyLength: (id) => table.keyLength(id),
    });
  }

  override add(slot: number, id: number): void {
    super.add(slot, id);
    this.#index.add(slot, id);
  }

  override remove(slot: number, id: number): void {
    super.remove(slot, id);
    this.#index.remove(slot, id);
  }

  override clear(slots: SlotSet): void {
    super.clear(slots);
    this.#index.dropEmpty();
  }

  /** Returns the keys of the customer with this valid name, in no order. Undefined if it has more than `countMax`. */
  ofCustomer(name: Uint8Array, countMax: number): readonly number[] | undefined {
    const found: number[] = [];
    for (const id of this.#index.candidates(keySlot(name), name)) {
      if (this.#isOf(name, id) && found.push(id) > countMax) return undefined;
    }
    return found;
  }

  /**
   * Returns the lists with only the customer's keys, for one page. The slot has an order but also the keys of others, and
   * the index has neither. So both are walked at the same pace, until the page is full or the index is exhausted.
   */
  forPageOf(name: Uint8Array): PagedLists {
    const candidates = this.#index.candidates(keySlot(name), name)[Symbol.iterator]();
    const indexed: number[] = [];
    const collect = (slot: number, position: number, found: number[]): number => {
      const listed: number[] = [];
      const end = this.collect(slot, position, listed);
      for (const id of listed) if (this.#isOf(name, id)) found.push(id);
      for (let turn = 0; turn <= listed.length; turn++) {
        const next = candidates.next();
        if (next.done === true) {
          for (const id of indexed) if (this.positionOf(id) >= end && this.#isOf(name, id)) found.push(id);
          return positionEnd;
        }
        indexed.push(next.value);
      }
      return end;
    };
    return { collect, sizeOf: (slot) => this.sizeOf(slot), positionOf: (id) => this.positionOf(id) };
  }

  #isOf(name: Uint8Array, id: number): boolean {
    return isOfCustomer(name, this.#table.viewKey(id, fromSlab));
  }
}
