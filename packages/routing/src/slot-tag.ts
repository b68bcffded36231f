/** Finds a hash tag for each slot. Any key that begins with `{tag}` is in that slot. */
import { keySlot, type Slot, slotCount } from "./slot.ts";

/** The tags found so far, by slot. */
const tags: (string | undefined)[] = [];
let found = 0;
/** A reused buffer for the digits, because more than 100,000 numbers may be tried while a request waits. */
const digits = new Uint8Array(16);
let next = 0;

/** Returns the smallest number whose digits hash to the slot. The first calls try 16,384 numbers on average. */
export function tagOfSlot(slot: Slot): string {
  for (; tags[slot] === undefined && found < slotCount; next++) {
    const tag = next.toString();
    for (let at = 0; at < tag.length; at++) digits[at] = tag.charCodeAt(at);
    const of = keySlot(digits, 0, tag.length);
    if (tags[of] !== undefined) continue;
    tags[of] = tag;
    found++;
  }
  return tags[slot] as string;
}
