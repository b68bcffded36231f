/** Records that the webhook has received all warnings of the shard up to a position: ok. Nodes send it, not clients. */
import { readPosition, writePosition } from "../common/codec-fields.ts";
import type { KeyName, Position } from "../common/keys.ts";
import { ok } from "../common/outcomes.ts";
import { oneKey, readName, type WriteKind, writeName } from "./kind.ts";

/** `key` is any key of the shard; it only routes the command. */
export interface DeliverWarnings extends KeyName {
  readonly type: "deliverWarnings";
  readonly upTo: Position;
}

export const deliverWarnings: WriteKind<DeliverWarnings> = {
  type: "deliverWarnings",
  opcode: 35,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  write(writer, operation) {
    writeName(writer, operation);
    writePosition(writer, operation.upTo);
  },
  read(reader) {
    const { database, key } = readName(reader);
    return { type: "deliverWarnings", database, key, upTo: readPosition(reader) };
  },
  apply(state, { upTo }) {
    state.warnings.delivered(upTo);
    return ok;
  },
};
