/** EXISTS, TOUCH: integer; a key named twice counts twice. */
import { findForRead } from "../access/overdue.ts";
import { integer } from "../common/outcomes.ts";
import { allKeys, type KeyNames, keysFields, type ReadKind } from "./kind.ts";

export interface Exists extends KeyNames {
  readonly type: "exists";
}

export const exists: ReadKind<Exists> = {
  opcode: 66,
  level: 1,
  mode: "read",
  on: "anything",
  keys: allKeys,
  encoding: keysFields,
  evaluate: (state, { database, keys }) => integer(keys.filter((key) => findForRead(state, database, key) >= 0).length),
  hits: (outcome) => (outcome.type === "integer" ? Number(outcome.value) : 0),
};
