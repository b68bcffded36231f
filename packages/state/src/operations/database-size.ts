/** DBSIZE: integer. */
import { databaseCodec } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { integer } from "../common/outcomes.ts";
import type { ReadKind } from "./kind.ts";

export interface DatabaseSize {
  readonly type: "databaseSize";
  readonly database: Database;
}

export const databaseSize: ReadKind<DatabaseSize> = {
  opcode: 69,
  level: 1,
  mode: "read",
  keys: null,
  encoding: { database: databaseCodec },
  evaluate: (state, { database }) => integer(state.counters.databaseSize(database)),
};
