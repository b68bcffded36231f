/** HLEN: integer, the number of fields; 0 if there is no such hash. */
import { findForRead } from "../access/overdue.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { integer, isZero, zero } from "../common/outcomes.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface CountFields extends KeyName {
  readonly type: "countFields";
}

export const countFields: ReadKind<CountFields> = {
  opcode: 100,
  level: 1,
  mode: "read",
  on: "hashes",
  keys: oneKey,
  encoding: keyFields,
  evaluate(state, { database, key }) {
    const id = findForRead(state, database, key);
    return id < 0 ? zero : integer(state.counters.fields.count(id));
  },
  hits: (outcome) => (isZero(outcome) ? 0 : 1),
};
