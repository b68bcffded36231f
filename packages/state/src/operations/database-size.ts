/** DBSIZE: integer. */
import { readDatabase, writeDatabase } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { integer } from "../common/outcomes.ts";
import type { ReadKind } from "./kind.ts";

export interface DatabaseSize {
  readonly type: "databaseSize";
  readonly database: Database;
}

export const databaseSize: ReadKind<DatabaseSize> = {
  type: "databaseSize",
  opcode: 69,
  level: 1,
  mode: "read",
  keys: null,
  write: (writer, { database }) => writeDatabase(writer, database),
  read: (reader) => ({ type: "databaseSize", database: readDatabase(reader) }),
  evaluate: (state, { database }) => integer(state.counters.databaseSize(database)),
};
