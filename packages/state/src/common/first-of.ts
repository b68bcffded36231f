/** Finds the first items of an order among many, without sorting all of them. */

/** Items that are sorted together besides those that are wanted. */
const sortedAtLeast = 1_000;

export class FirstOf<Item> {
  readonly #count: number;
  readonly #order: (left: Item, right: Item) => number;
  #items: Item[] = [];
  /** There are `count` items up to this one, so later ones are not wanted. */
  #last: Item | undefined;

  constructor(count: number, order: (left: Item, right: Item) => number) {
    this.#count = count;
    this.#order = order;
  }

  /** No later item is wanted. Undefined: not known yet. */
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
