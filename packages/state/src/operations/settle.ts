/**
 * Q.SETTLE: settles a hold. array [SETTLED | LATE | GONE, new value of each counter or nil if it is gone] | error,
 * which leaves the hold unchanged.
 */
import { codec } from "@quipu/core";
import { bytesList, keyFields } from "../common/codec-fields.ts";
import type { Settle } from "../holds/commands.ts";
import { settleHold } from "../holds/settle-hold.ts";
import { writableFields } from "../holds/writable.ts";
import { indexesCodec } from "../tables/holds/hold.ts";
import { amountsCodec, takeAmounts } from "./hold.ts";
import type { WriteKind } from "./kind.ts";

export const settle: WriteKind<Settle> = {
  opcode: 41,
  level: 1,
  mode: "write",
  on: "anything",
  keys({ key, amounts, counters }, take) {
    take(key);
    takeAmounts(amounts ?? [], take);
    for (const counter of counters) take(counter, "add");
  },
  impliedKeys({ holds }, { database, key, amounts }, take) {
    const id = amounts === null ? holds.find(database, key) : -1;
    if (id >= 0 && holds.hasContent(id)) for (const amount of holds.content(id).amounts) take(amount.key);
  },
  growsOnly: () => true,
  encoding: {
    ...keyFields,
    amounts: codec.nullable(amountsCodec),
    counters: bytesList,
    places: indexesCodec,
    parts: codec.varint,
    ...writableFields,
  },
  apply: settleHold,
};
