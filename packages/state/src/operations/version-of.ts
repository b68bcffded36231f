/**
 * Reads the version of a key for WATCH: bytes, `lsn-index`. The version of a missing key is the position of its last
 * removal (removals.ts).
 */
import { versionAt } from "../access/version.ts";
import { type KeyName, positionText } from "../common/keys.ts";
import { textOutcome } from "../common/outcomes.ts";
import { oneKey, readName, type ReadKind, writeName } from "./kind.ts";

export interface VersionOf extends KeyName {
  readonly type: "versionOf";
}

export const versionOf: ReadKind<VersionOf> = {
  type: "versionOf",
  opcode: 74,
  level: 1,
  mode: "read",
  on: "anything",
  keys: oneKey,
  write: writeName,
  read(reader) {
    const { database, key } = readName(reader);
    return { type: "versionOf", database, key };
  },
  evaluate(state, name) {
    const { lsn, index } = versionAt(state, name);
    return textOutcome(positionText(lsn, index));
  },
};
