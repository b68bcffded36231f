/** KEYS: array of keys that match a glob. */
import { codec } from "@quipu/core";
import { slotCount } from "@quipu/routing";
import { Search } from "../access/key-search.ts";
import { databaseCodec } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { array, failure } from "../common/outcomes.ts";
import { listsTogether } from "../storage/slot-lists.ts";
import type { ReadKind } from "./kind.ts";

export interface Keys {
  readonly type: "keys";
  readonly database: Database;
  readonly pattern: Uint8Array;
}

export const keys: ReadKind<Keys> = {
  opcode: 71,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  keys: null,
  encoding: { database: databaseCodec, pattern: codec.bytes },
  evaluate(state, { database, pattern }, bytesMax) {
    state.budget.spend(slotCount >> 3);
    const search = new Search(state, pattern, bytesMax);
    const lists = state.counters.slotLists(database);
    for (let slot = 0; lists !== undefined && slot < slotCount; slot++) {
      if (slot % listsTogether === 0) lists.prefetch(slot);
      if (lists.sizeOf(slot) > 0 && !search.take(lists.idsOf(slot))) return failure("VALUE_TOO_LARGE");
    }
    return array(search.found());
  },
};
