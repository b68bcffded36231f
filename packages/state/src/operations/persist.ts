/** PERSIST: integer 1 or 0. */
import { changeExpiry, clearExpiry } from "../access/apply-expiry.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { one, zero } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface Persist extends KeyName {
  readonly type: "persist";
}

export const persist: WriteKind<Persist> = {
  opcode: 24,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  encoding: keyFields,
  apply(state, { database, key }) {
    const { counters } = state;
    const id = counters.find(database, key);
    if (id < 0 || counters.expiresAt(id) < 0) return zero;
    changeExpiry(state, id, clearExpiry);
    counters.setVersion(id, state.lsn, state.index);
    return one;
  },
};
