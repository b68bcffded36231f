/** Divides the keys of a slot, or the fields of a hash, into pages that are the same on every replica. */
import type { Budget } from "@quipu/core";
import { itemBytes } from "../common/outcome.ts";
import { listKeysMax, positionEnd, type SlotLists } from "../storage/slot-lists.ts";

interface Keys {
  readonly counters: { keyLength(id: number): number };
  readonly budget: Budget;
}

/** The number of keys and bytes that a page still has room for. */
export interface Room {
  readonly keys: number;
  readonly bytes: number;
  /**
   * True if the page has no key yet. Then it takes at least one position, however long its keys are, so that the scan
   * makes progress.
   */
  readonly isEmpty: boolean;
}

export interface Page {
  readonly ids: readonly number[];
  /** The position at which the next page begins, or {@link positionEnd} if the slot has no more keys. */
  readonly end: number;
}

export type PagedLists = Pick<SlotLists, "sizeOf" | "collect" | "positionOf">;

/** Steps to find the end of a page in a large slot. */
export const pageEndSteps = 15_000;

/** Returns the keys of a slot from position `start` on, as many as fit in `room`. Throws OutOfSteps. */
export function pageOf({ counters, budget }: Keys, lists: PagedLists, slot: number, start: number, room: Room): Page {
  if (lists.sizeOf(slot) > listKeysMax) budget.spend(pageEndSteps);
  const ids: number[] = [];
  let keyBytes = 0;
  let end = start;
  // The beginning of the last range of positions with keys, and of the one before it.
  let last = { from: 0, bytes: 0 };
  let settled = last;
  while (end < positionEnd && ids.length <= room.keys && keyBytes <= room.bytes) {
    const range = { from: ids.length, bytes: keyBytes };
    end = lists.collect(slot, end, ids);
    for (let index = range.from; index < ids.length; index++)
      keyBytes += itemBytes + counters.keyLength(ids[index] as number);
    if (ids.length > range.from) [settled, last] = [last, range];
  }
  if (ids.length <= room.keys && keyBytes <= room.bytes) return { ids, end };
  // The page ends in or just before the last range. Earlier keys all belong to it and need no order.
  const placed = ids.splice(settled.from).map((id) => ({ id, position: lists.positionOf(id) }));
  placed.sort((left, right) => left.position - right.position);
  const keysMax = room.keys - settled.from;
  let taken = 0;
  let bytesLeft = room.bytes - settled.bytes;
  // Keys with the same position stay together, because a cursor cannot separate them.
  while (taken < placed.length && taken < keysMax) {
    let behind = taken;
    for (; placed[behind]?.position === placed[taken]?.position; behind++) {
      bytesLeft -= itemBytes + counters.keyLength((placed[behind] as { readonly id: number }).id);
    }
    if (bytesLeft < 0 && !(room.isEmpty && settled.from + taken === 0)) break;
    taken = behind;
  }
  const lastTaken = placed[taken - 1];
  for (const { id } of placed.slice(0, taken)) ids.push(id);
  return { ids, end: lastTaken === undefined ? start : lastTaken.position + 1 };
}
