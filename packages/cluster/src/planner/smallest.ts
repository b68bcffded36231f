/** Deterministic helpers for the planner's choices, so that the same cluster always gives the same plan. */

/**
 * Returns the item with the smallest key, comparing keys element by element. The first wins a tie. Undefined if there
 * are no items.
 */
export function smallest<Item>(items: readonly Item[], keyOf: (item: Item) => readonly number[]): Item | undefined {
  let found: Item | undefined;
  let least: readonly number[] | undefined;
  for (const item of items) {
    const key = keyOf(item);
    if (least !== undefined && !isLess(key, least)) continue;
    found = item;
    least = key;
  }
  return found;
}

function isLess(left: readonly number[], right: readonly number[]): boolean {
  for (const [index, value] of left.entries()) {
    const other = right[index] as number;
    if (value !== other) return value < other;
  }
  return false;
}

export function sum<Item>(items: readonly Item[], valueOf: (item: Item) => number): number {
  return items.reduce((total, item) => total + valueOf(item), 0);
}
