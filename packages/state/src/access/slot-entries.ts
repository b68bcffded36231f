/** Walks one slot of several databases together. A key has the same position in all of them. */
import { pageOf, type Room } from "@quipu/tables/counters/key-page";
import type { State } from "@quipu/tables/state";
import { positionEnd } from "@quipu/tables/storage/slot-lists";

const skipSteps = 4;

interface SlotEntry {
  readonly id: number;
  readonly key: Uint8Array;
  readonly position: number;
}

/**
 * Returns the entries from position `start` on, in an order that differs between replicas, and the position after them.
 * `room` is for each database. With a `customer`, the entries of others are left out, and take no room. Those that
 * `isWanted` rejects take room, but are not read. Throws OutOfSteps.
 */
export function entriesFrom(
  state: State,
  databases: readonly number[],
  slot: number,
  start: number,
  room: Omit<Room, "isEmpty">,
  customer?: Uint8Array,
  isWanted?: (id: number) => boolean,
): { readonly entries: readonly SlotEntry[]; readonly end: number } {
  const { counters, budget } = state;
  const pages = databases.flatMap((each) => {
    const lists = counters.slotLists(each);
    if (lists === undefined || state.keysInSlot(each, slot) === 0) return [];
    const paged = customer === undefined ? lists : lists.forPageOf(customer);
    return { lists, ...pageOf(state, paged, slot, start, { ...room, isEmpty: true }) };
  });
  const end = Math.min(positionEnd, ...pages.map((page) => page.end));
  const entries: SlotEntry[] = [];
  for (const { lists, ids } of pages) {
    for (const id of ids) {
      if (isWanted?.(id) === false) {
        budget.spend(skipSteps);
        continue;
      }
      const position = lists.positionOf(id);
      if (position >= end) continue;
      budget.spend(20 + (counters.keyLength(id) >> 4));
      entries.push({ id, key: counters.key(id), position });
    }
  }
  return { entries, end };
}
