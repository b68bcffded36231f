/**
 * Receipts: the ids of grants and of new periods, which are remembered so that a repeated request takes effect once. A
 * receipt is stored like a settled hold. So it can be rolled back during its command, and then moves to the disk.
 */
import { codec } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { positionCodec } from "../common/codec-fields.ts";
import { grantLimits } from "../common/limits.ts";
import { totalsFields } from "../counters/grant-list.ts";
import { idOfPart, partMark, partName } from "./hold.ts";

export const receiptCodec = codec.struct({
  ...totalsFields,
  /** The mark of the counter that got the grant (held-counters.ts). A later counter with the same key owes nothing for it. */
  mark: codec.nullable(positionCodec),
});

/** The totals are final once the grant has left the list of its counter. The amount is 0 if there was no grant. */
export type Receipt = codec.ValueOf<typeof receiptCodec>;

export const emptyReceipt: Receipt = { amount: 0, expired: 0, revoked: 0, revocation: "none", mark: null };

const dayMs = 86_400_000;
/** The time for which a receipt outlasts its grant. Card networks allow chargebacks for 120 days. */
const afterEndMs = 180 * dayMs;

const stamps = { grant: "g", period: "p" } as const;

/** Returns the name of a receipt, which is in the slot of its counter or customer. `id` has less than 256 bytes. */
export function receiptName(of: keyof typeof stamps, key: Uint8Array, id: Uint8Array): Uint8Array {
  const both = new Uint8Array(1 + id.length + key.length);
  both[0] = id.length;
  both.set(id, 1);
  both.set(key, 1 + id.length);
  return partName(keySlot(key), both, stamps[of]);
}

/** Returns views of what {@link receiptName} was given. Undefined for the name of anything else. */
export function partsOfReceiptName(
  name: Uint8Array,
): { readonly of: keyof typeof stamps; readonly key: Uint8Array; readonly id: Uint8Array } | undefined {
  const of = (["grant", "period"] as const).find((each) => name[1] === stamps[each].charCodeAt(0));
  if (name[0] !== partMark || of === undefined) return undefined;
  const both = idOfPart(name) as Uint8Array;
  const idEnd = 1 + (both[0] as number);
  return { of, key: both.subarray(idEnd), id: both.subarray(1, idEnd) };
}

/** Returns a view of the counter's key if the name is that of a grant's receipt. */
export function keyOfReceipt(name: Uint8Array): Uint8Array | undefined {
  const parts = partsOfReceiptName(name);
  return parts?.of === "grant" ? parts.key : undefined;
}

/**
 * Returns the time at which a receipt is forgotten. Without an end, it is kept as for the longest grant. It is a whole day,
 * because the store counts its entries by their ends, and never falls as log time passes.
 */
export function receiptEndMs(logTimeMs: number, grantEndMs: number): number {
  const endMs = grantEndMs === Infinity ? logTimeMs + grantLimits.lifetimeMaxMs : Math.max(logTimeMs, grantEndMs);
  return Math.ceil((endMs + afterEndMs) / dayMs) * dayMs;
}
