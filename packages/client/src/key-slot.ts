/** Finds the hash slot of a key. */
import { encodeUtf8, unitAt } from "@quipu/protocol/resp";
import { keySlot } from "@quipu/routing";
import type { Key } from "./transport.ts";

/** Room for a usual key, so that finding its slot allocates nothing. */
const scratch = new Uint8Array(256);
const asciiMax = 0x7f;

export function slotOf(key: Key): number {
  if (typeof key !== "string") return keySlot(key);
  const { length } = key;
  for (let at = 0; at < length; at++) {
    const unit = unitAt(key, at);
    if (unit > asciiMax || at === scratch.length) return keySlot(encodeUtf8(key));
    scratch[at] = unit;
  }
  return keySlot(scratch, 0, length);
}
