/** TYPE: integer 0 if the key does not exist, 1 for a counter or string, 2 for a hash. */
import { findForRead } from "../access/overdue.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { integer, isZero, one, zero } from "../common/outcomes.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface TypeOf extends KeyName {
  readonly type: "typeOf";
}

export const typeOf: ReadKind<TypeOf> = {
  opcode: 67,
  level: 1,
  mode: "read",
  on: "anything",
  keys: oneKey,
  encoding: keyFields,
  evaluate(state, { database, key }) {
    const id = findForRead(state, database, key);
    if (id < 0) return zero;
    return state.counters.fields.isHash(id) ? integer(2) : one;
  },
  hits: (outcome) => (isZero(outcome) ? 0 : 1),
};
