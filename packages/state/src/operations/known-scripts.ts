/** SCRIPT EXISTS: array with 1 for each script that the shard knows, otherwise 0. */
import { bytesList, databaseCodec } from "../common/codec-fields.ts";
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
  opcode: 86,
  level: 1,
  mode: "read",
  keys: null,
  encoding: { database: databaseCodec, hashes: bytesList },
  evaluate: ({ scripts }, { hashes }) => array(hashes.map((hash) => (scripts.get(hash) === undefined ? zero : one))),
};
