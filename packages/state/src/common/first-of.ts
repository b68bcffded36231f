/** Finds the first `count` of many items in a given order, without sorting all of them. */

/** The number of extra items that are collected before each sort, so that sorts are rare. */
const sortedAtLeast = 1_000;

export class FirstOf<Item> {
  readonly #count: number;
  readonly #order: (left: Item, right: Item) => number;
  #items: Item[] = [];
  /** The last of the first `count` items at the latest sort. Later items are dropped. */
  #last: Item | undefined;

  constructor(count: number, order: (left: Item, right: Item) => number) {
    this.#count = count;
    this.#order = order;
  }

  /** An item such that all later ones are dropped. Undefined if none is known yet. */
  get last(): Item | undefined {
    return this.#last;
  }

  add(item: Item): void {
    if (this.#last !== undefined && this.#order(item, this.#last) > 0) return;
    if (this.#items.push(item) < 2 * this.#count + sortedAtLeast) return;
    this.#items = this.sorted();
    this.#last = this.#items.at(-1);
  }

  /** The first `count` of the added items. */
  sorted(): Item[] {
    return this.#items.sort(this.#order).slice(0, this.#count);
  }
}
