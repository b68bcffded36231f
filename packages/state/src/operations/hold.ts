/**
 * Q.HOLD: reserves amounts of counters for a limited time. array of the held amounts | error. While the hold is open,
 * the same request gets the same reply.
 */
import { type Codec, codec } from "@quipu/core";
import { bytesOrNull, fingerprintCodec, keyFields, listOf } from "../common/codec-fields.ts";
import type { Hold } from "../holds/commands.ts";
import { openHold } from "../holds/open-hold.ts";
import { type Amount, amountFields, spreadCodec } from "../tables/holds/hold.ts";
import type { TakeKey, WriteKind } from "./kind.ts";

export const amountsCodec: Codec<readonly Amount[]> = listOf(codec.struct(amountFields));

export const hold: WriteKind<Hold> = {
  opcode: 40,
  level: 1,
  mode: "write",
  on: "anything",
  keys({ key, amounts }, take) {
    take(key);
    takeAmounts(amounts, take);
  },
  growsOnly: () => true,
  encoding: {
    ...keyFields,
    lifetimeMs: codec.safeInteger,
    owner: bytesOrNull,
    upTo: codec.flag,
    amounts: amountsCodec,
    spread: spreadCodec({ request: fingerprintCodec }),
  },
  apply: openHold,
};

/** Holds only add to their counters, so they wait for no other additions. */
export function takeAmounts(amounts: readonly Amount[], take: TakeKey): void {
  for (const { key } of amounts) take(key, "add");
}
