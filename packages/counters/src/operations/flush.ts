/** FLUSHDB, FLUSHALL (database null): ok. Data of the cell itself stays. */
import { tableWalkSteps } from "../budget.ts";
import { readDatabaseOrAll, systemDatabase, writeDatabaseOrAll } from "../codec-fields.ts";
import { clientDatabaseOf } from "../hashes/field-name.ts";
import type { Database } from "../keys.ts";
import { ok } from "../outcomes.ts";
import type { WriteKind } from "./kind.ts";

export interface Flush {
  readonly type: "flush";
  readonly database: Database | null;
}

export const flush: WriteKind<Flush> = {
  type: "flush",
  opcode: 27,
  level: 1,
  mode: "write",
  stepsMax: Infinity,
  keys: null,
  write: (writer, { database }) => writeDatabaseOrAll(writer, database),
  read: (reader) => ({ type: "flush", database: readDatabaseOrAll(reader) }),
  apply(state, operation) {
    const { counters } = state;
    state.budget.spend(tableWalkSteps);
    for (let id = 0; id < counters.idLimit; id++) {
      if (!counters.isPresent(id)) continue;
      const database = clientDatabaseOf(counters.database(id));
      if (operation.database === null ? database === systemDatabase : database !== operation.database) continue;
      counters.erase(id, state.lsn, state.index);
    }
    state.holds.loseNames(operation.database, { lsn: state.lsn, index: state.index });
    return ok;
  },
};
