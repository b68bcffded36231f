/** GETDEL: value | nil | error HELD. */
import { refusalOfRemoval } from "../access/hold-refusal.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, nil, valueOutcome } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

export interface GetAndDelete extends KeyName {
  readonly type: "getAndDelete";
}

export const getAndDelete: WriteKind<GetAndDelete> = {
  opcode: 20,
  level: 1,
  mode: "write",
  keys: oneKey,
  encoding: keyFields,
  apply(state, { database, key }) {
    const id = state.counters.find(database, key);
    if (id < 0) return nil;
    const held = refusalOfRemoval(state.counters, id);
    if (held !== undefined) return held;
    const value = valueOutcome(state.counters.value(id));
    if (!state.takesOutcome(value)) return failure("VALUE_TOO_LARGE");
    state.counters.remove(id, state.lsn, state.index);
    return value;
  },
};
