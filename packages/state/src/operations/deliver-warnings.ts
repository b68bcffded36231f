/** Records that the webhook has received all warnings of the shard up to a position: ok. Nodes send it, not clients. */
import { keyFields, positionCodec } from "../common/codec-fields.ts";
import type { KeyName, Position } from "../common/keys.ts";
import { ok } from "../common/outcomes.ts";
import { oneKey, type WriteKind } from "./kind.ts";

/** `key` is any key of the shard; it only routes the command. */
export interface DeliverWarnings extends KeyName {
  readonly type: "deliverWarnings";
  readonly upTo: Position;
}

export const deliverWarnings: WriteKind<DeliverWarnings> = {
  opcode: 35,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  encoding: { ...keyFields, upTo: positionCodec },
  apply(state, { upTo }) {
    state.warnings.delivered(upTo);
    return ok;
  },
};
