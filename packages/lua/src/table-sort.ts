/**
 * `table.sort`: the quicksort of Lua 5.1 (ltablib.c), comparison by comparison. So items that compare equal end up in
 * the same places as in Redis, and an invalid order function has the same results and errors.
 */
import type { Runtime } from "./runtime.ts";
import type { LuaTable, Value } from "./table.ts";

export type IsLess = (left: Value, right: Value) => boolean;

export class TableSort {
  readonly #runtime: Runtime;
  readonly #table: LuaTable;
  readonly #isLess: IsLess;

  constructor(runtime: Runtime, table: LuaTable, isLess: IsLess) {
    this.#runtime = runtime;
    this.#table = table;
    this.#isLess = isLess;
  }

  /** Sorts the items from `first` to `last`. */
  sort(first: number, last: number): void {
    let [low, high] = [first, last];
    while (low < high) {
      this.#swapIfLess(high, low);
      if (high - low === 1) return;
      const middle = (low + high) >> 1;
      if (!this.#swapIfLess(middle, low)) this.#swapIfLess(high, middle);
      if (high - low === 2) return;
      const border = this.#divide(low, high, middle);
      // Recurse into the smaller part, so that the stack stays shallow.
      if (border - low < high - border) {
        this.sort(low, border - 1);
        low = border + 1;
      } else {
        this.sort(border + 1, high);
        high = border - 1;
      }
    }
  }

  /**
   * Partitions the range around the item at `middle`, with smaller items to its left. Returns that item's new index.
   */
  #divide(low: number, high: number, middle: number): number {
    const table = this.#table;
    const pivot = table.get(middle);
    this.#swap(middle, high - 1);
    let [left, right] = [low, high - 1];
    for (;;) {
      while (this.#isLess(table.get(++left), pivot)) if (left > high) throw this.#wrongOrder();
      while (this.#isLess(pivot, table.get(--right))) if (right < low) throw this.#wrongOrder();
      if (right < left) break;
      this.#swap(left, right);
    }
    this.#swap(high - 1, left);
    return left;
  }

  #wrongOrder(): Error {
    return this.#runtime.error("invalid order function for sorting");
  }

  #swapIfLess(right: number, left: number): boolean {
    const isLess = this.#isLess(this.#table.get(right), this.#table.get(left));
    if (isLess) this.#swap(left, right);
    return isLess;
  }

  #swap(one: number, other: number): void {
    const [first, second] = [this.#table.get(one), this.#table.get(other)];
    this.#runtime.setField(this.#table, one, second);
    this.#runtime.setField(this.#table, other, first);
  }
}
