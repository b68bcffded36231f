/**
 * HSET: integer, how many fields are new | error. All or nothing, as MSET. Its keys are those of fields
 * (common/field-name.ts), all of one hash.
 */
import { codec } from "@quipu/core";
import { hashNameOf } from "../common/field-name.ts";
import { integer } from "../common/outcomes.ts";
import type { State } from "../tables/state.ts";
import type { WriteKind } from "./kind.ts";
import { type SetMany, setMany } from "./set-many.ts";

export interface SetFields extends Pick<SetMany, "database" | "pairs"> {
  readonly type: "setFields";
}

export const setFields: WriteKind<SetFields> = {
  opcode: 62,
  level: 1,
  mode: "write",
  keys: ({ pairs }, take) => pairs.forEach(({ key }) => take(key)),
  encoding: codec.mapped(codec.variant("type", "setMany", setMany.encoding), asSetMany, ({ database, pairs }) => ({
    type: "setFields",
    database,
    pairs,
  })),
  apply(state, operation) {
    const before = countOf(state, operation);
    const outcome = setMany.apply(state, asSetMany(operation));
    return outcome.type === "error" ? outcome : integer(countOf(state, operation) - before);
  },
};

function asSetMany({ database, pairs }: SetFields): SetMany {
  return { type: "setMany", database, pairs, ifNoneExists: false };
}

function countOf({ counters }: State, { database, pairs: [first] }: SetFields): number {
  if (first === undefined) return 0;
  const name = hashNameOf({ database, key: first.key });
  const id = counters.find(name.database, name.key);
  return id < 0 ? 0 : counters.fields.count(id);
}
