/** DEL, UNLINK: integer, how many existed | error HELD. */
import { refusalOfRemoval } from "../access/hold-refusal.ts";
import { integer } from "../common/outcomes.ts";
import { allKeys, type KeyNames, keysFields, type WriteKind } from "./kind.ts";

export interface Delete extends KeyNames {
  readonly type: "delete";
}

export const deleteKeys: WriteKind<Delete> = {
  opcode: 22,
  level: 1,
  mode: "write",
  on: "anything",
  keys: allKeys,
  encoding: keysFields,
  apply(state, { database, keys }) {
    for (const key of keys) {
      const held = refusalOfRemoval(state.counters, state.counters.find(database, key));
      if (held !== undefined) return held;
    }
    let removed = 0;
    for (const key of keys) {
      const id = state.counters.find(database, key);
      if (id < 0) continue;
      state.counters.remove(id, state.lsn, state.index);
      removed++;
    }
    return integer(removed);
  },
};
