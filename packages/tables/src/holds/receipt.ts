/**
 * Receipts: the ids of grants, which are remembered so that a repeated payment grants once. A receipt is stored like a
 * settled hold. So it can be rolled back during its command, and then moves to the disk.
 */
import { keySlot } from "@quipu/routing";
import { grantLimits } from "../common/limits.ts";
import { idOfPart, partName } from "./hold.ts";

const dayMs = 86_400_000;
/** A receipt is kept until its grant ends, and at least this long. Without an end, it is kept as for the longest grant. */
const receiptMsMin = 30 * dayMs;

/** Returns the name of a receipt, which is in the slot of the counter. `id` has less than 256 bytes. */
export function receiptName(key: Uint8Array, id: Uint8Array): Uint8Array {
  const both = new Uint8Array(1 + id.length + key.length);
  both[0] = id.length;
  both.set(id, 1);
  both.set(key, 1 + id.length);
  return partName(keySlot(key), both, "g");
}

/** Returns a view of the counter's key in the name of a receipt. */
export function keyOfReceipt(name: Uint8Array): Uint8Array {
  const both = idOfPart(name) as Uint8Array;
  return both.subarray(1 + (both[0] as number));
}

/** Returns the time at which a receipt is forgotten. It is a whole day, because the store counts its entries by their ends. */
export function receiptEndMs(nowMs: number, grantEndMs: number | null): number {
  return Math.ceil(Math.max(nowMs + receiptMsMin, grantEndMs ?? nowMs + grantLimits.lifetimeMaxMs) / dayMs) * dayMs;
}
