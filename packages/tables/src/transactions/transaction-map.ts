/**
 * A map by transaction id. Each step does one or two lookups, so ids are compared as numbers: making texts of them
 * would cost more than the rest of the step.
 */
import { NumberMap } from "@quipu/core";
import type { TransactionId } from "../common/transaction-id.ts";

/** Items of such a map. */
export interface OfTransaction<Item> {
  readonly transaction: TransactionId;
  /** The next item whose id has the same hash. Only the map uses this field. */
  nextAlike: Item | undefined;
}

export class TransactionMap<Item extends OfTransaction<Item>> {
  /** The first item of each hash. */
  readonly #items = new NumberMap<Item>();
  #size = 0;

  get size(): number {
    return this.#size;
  }

  get(transaction: TransactionId): Item | undefined {
    if (this.#size === 0) return undefined;
    let item = this.#items.get(hashOf(transaction));
    while (item !== undefined && !isSame(item.transaction, transaction)) item = item.nextAlike;
    return item;
  }

  /** The transaction must not have an item yet. */
  add(item: Item): void {
    const hash = hashOf(item.transaction);
    item.nextAlike = this.#items.get(hash);
    this.#items.set(hash, item);
    this.#size++;
  }

  /** The item must be in the map. */
  delete(item: Item): void {
    const hash = hashOf(item.transaction);
    const { nextAlike } = item;
    let before = this.#items.get(hash);
    if (before !== item) {
      while (before !== undefined && before.nextAlike !== item) before = before.nextAlike;
      if (before !== undefined) before.nextAlike = nextAlike;
    } else if (nextAlike === undefined) this.#items.delete(hash);
    else this.#items.set(hash, nextAlike);
    item.nextAlike = undefined;
    this.#size--;
  }

  *values(): Generator<Item, void> {
    for (const first of this.#items.values()) {
      for (let item: Item | undefined = first; item !== undefined; item = item.nextAlike) yield item;
    }
  }
}

/** Consecutive numbers of one node have different hashes; those of several nodes are seldom equal. */
function hashOf({ primarySlot, node, incarnation, number }: TransactionId): number {
  return (number | 0) ^ Math.imul(node, 0x9e3779b1) ^ Math.imul(incarnation, 0x85ebca77) ^ (primarySlot << 16);
}

function isSame(left: TransactionId, right: TransactionId): boolean {
  return (
    left.number === right.number &&
    left.node === right.node &&
    left.incarnation === right.incarnation &&
    left.primarySlot === right.primarySlot
  );
}
