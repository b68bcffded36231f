/**
 * Cursors of SCAN: a slot, and the position of the next key in it (see {@link SlotLists}). They depend only on the
 * names of keys, so they are valid on every replica and never expire.
 */
import { slotCount } from "@quipu/routing";
import { positionEnd } from "./slot-lists.ts";

/** The end of all keys. Below 2^53, because clients store cursors as doubles or signed integers. */
export const scanCursorEnd: number = positionEnd * slotCount;

/** The cursor for the beginning of a slot is the number of the slot. */
export function scanCursor(slot: number, position: number): number {
  if (position >= positionEnd) return scanCursor(slot + 1, 0);
  return slot >= slotCount ? scanCursorEnd : position * slotCount + slot;
}

export function slotOfCursor(cursor: number): number {
  return cursor >= scanCursorEnd ? slotCount : cursor % slotCount;
}

export function positionOfCursor(cursor: number): number {
  return cursor >= scanCursorEnd ? 0 : Math.floor(cursor / slotCount);
}
