/** SCRIPT EXISTS: array with 1 for each script that the shard knows, otherwise 0. */
import { readDatabase, readKeys, writeDatabase, writeKeys } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import { array, one, zero } from "../common/outcomes.ts";
import type { ReadKind } from "./kind.ts";

export interface KnownScripts {
  readonly type: "knownScripts";
  readonly database: Database;
  /** SHA-1 hashes. */
  readonly hashes: readonly Uint8Array[];
}

export const knownScripts: ReadKind<KnownScripts> = {
  type: "knownScripts",
  opcode: 86,
  level: 1,
  mode: "read",
  keys: null,
  write(writer, { database, hashes }) {
    writeDatabase(writer, database);
    writeKeys(writer, hashes);
  },
  read(reader) {
    const database = readDatabase(reader);
    return { type: "knownScripts", database, hashes: readKeys(reader) };
  },
  evaluate: ({ scripts }, { hashes }) => array(hashes.map((hash) => (scripts.get(hash) === undefined ? zero : one))),
};
