/** The layout of a counter in its table entry. */
import { int64Narrow } from "@quipu/core";
import { plainContent } from "../common/counter-entry.ts";
import { type EntryChunks, ownerField } from "./byte-table.ts";

// The fields of a counter in its table entry. Those for the content hash are next to each other, in two ranges.
export const fieldVersionIndex: number = ownerField;
/** has ordinal << 28 | type << 26 | key rule << 24 | warned << 22 | slot << 8 | flags. */
export const fieldFlags: number = ownerField + 1;
/** Slots have 14 bits. */
export const slotMask = 0x3fff;
/** The lowest bit of the warning marks: see {@link CrossingWatch}. */
export const warnedShift = 22;
export const warnedMask: number = 3 << warnedShift;
/** What {@link KeyRules} has found out about the key; neither flag if it has not looked yet. Not stored. */
export const lacksKeyRule: number = 1 << 24;
export const hasKeyRule: number = 1 << 25;
export const keyRuleFlags: number = lacksKeyRule | hasKeyRule;
/** The lowest bit of the index in `keyTypes`. */
export const typeShift = 26;
export const typeMask: number = 3 << typeShift;
/** See {@link CounterContent}. */
export const hasOrdinal: number = 1 << 28;
/** The links to the next and previous key of the slot, for {@link SlotLists}. */
export const fieldNextOfSlot: number = ownerField + 2;
export const fieldPreviousOfSlot: number = ownerField + 3;
/** Double: the value if it is a safe integer, otherwise 0. */
export const fieldValue: number = ownerField + 4;
/** Double. */
export const fieldVersionLsn: number = ownerField + 6;
export const counterWords = 8;
/** Keys of up to 24 bytes are in the entry, which then has 64 bytes, the size of a cache line. */
export const inlineKeyWords = 6;

export const kindMask = 3;
export const kindAbsent = 0;
export const kindNumber = 1;
export const kindBig = 2;
export const kindBytes = 3;
/** See {@link DrainingCounters}. */
export const isDraining = 4;
/** See {@link CounterGrants}. */
export const hasGrants = 8;
export const hasExpiry = 16;
/** The key has reserved additions: see {@link ReservedSums}. Also possible for keys that are not live. Not stored. */
export const hasReserved = 32;
/** The key has a mark for holds: see {@link HeldCounters}. */
export const hasHeldMark = 64;
/** The entry is a hash, a field, or the leftover of a deleted hash: see {@link HashFields}. */
export const isOfHash = 128;

/**
 * Makes a new entry live. Returns true if `view[start, end)` is a small integer with nothing but a version, which the
 * entry then has. For such a counter, this is `readContent` without its object.
 */
export function loadPlain(
  words: EntryChunks,
  id: number,
  slot: number,
  view: DataView,
  start: number,
  end: number,
): boolean {
  const chunk = words.chunk(id);
  const offset = words.offset(id);
  chunk[offset + fieldFlags] = (slot << 8) | kindNumber;
  if (view.getUint16(start) !== ((plainContent << 8) | int64Narrow)) return false;
  // The version is two varints after the integer. They are read from the end, where their highest digits are.
  const first = start + 6;
  let at = end - 1;
  let index = view.getInt8(at);
  while (--at >= first && view.getInt8(at) < 0) index = (index << 7) | (view.getInt8(at) & 127);
  if (at < first || index < 0) return false;
  let lsn = view.getInt8(at);
  while (--at >= first && view.getInt8(at) < 0) lsn = lsn * 128 + (view.getInt8(at) & 127);
  const doubles = words.doubles(id);
  doubles[(offset + fieldValue) >> 1] = view.getInt32(start + 2, true);
  doubles[(offset + fieldVersionLsn) >> 1] = lsn;
  chunk[offset + fieldVersionIndex] = index;
  return at < first;
}
