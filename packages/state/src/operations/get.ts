/** GET: bytes | integer | nil. */
import { findForRead } from "../access/overdue.ts";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { nil, valueOutcome } from "../common/outcomes.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface Get extends KeyName {
  readonly type: "get";
}

export const get: ReadKind<Get> = {
  opcode: 64,
  level: 1,
  mode: "read",
  keys: oneKey,
  encoding: keyFields,
  evaluate(state, { database, key }) {
    const id = findForRead(state, database, key);
    return id < 0 ? nil : valueOutcome(state.counters.value(id));
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
};
