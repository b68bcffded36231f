/**
 * Reads the version of a key for WATCH: bytes, `lsn-index`. The version of a missing key is the position of its last
 * removal (removals.ts).
 */
import { versionAt } from "../access/version.ts";
import { keyFields } from "../common/codec-fields.ts";
import { type KeyName, positionText } from "../common/keys.ts";
import { textOutcome } from "../common/outcomes.ts";
import { oneKey, type ReadKind } from "./kind.ts";

export interface VersionOf extends KeyName {
  readonly type: "versionOf";
}

export const versionOf: ReadKind<VersionOf> = {
  opcode: 74,
  level: 1,
  mode: "read",
  on: "anything",
  keys: oneKey,
  encoding: keyFields,
  evaluate(state, name) {
    const { lsn, index } = versionAt(state, name);
    return textOutcome(positionText(lsn, index));
  },
};
