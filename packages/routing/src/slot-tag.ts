/** Hash tags for slots: any name with `{tag}` in front is in that slot. */
import { keySlot, type Slot, slotCount } from "./slot.ts";

/** By slot. Filled up to the last number that was tried. */
const tags: (string | undefined)[] = [];
let found = 0;
/** One array for all numbers: more than 100,000 are tried, while a request waits. */
const digits = new Uint8Array(16);
let next = 0;

/** The smallest number whose digits hash to the slot. On average 16,384 numbers are tried for the first slots. */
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
