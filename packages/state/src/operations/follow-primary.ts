/**
 * Applies to a part of a hold the answer of its primary shard: the hold has ended, or will end later. ok, even if the
 * part has ended meanwhile.
 */
import { codec } from "@quipu/core";
import { keyFields } from "../common/codec-fields.ts";
import type { KeyName } from "../common/keys.ts";
import { failure, ok } from "../common/outcomes.ts";
import { endAt } from "../tables/holds/hold-ends.ts";
import { holdExpired, holdOpen } from "../tables/holds/hold.ts";
import { oneKey, type WriteKind } from "./kind.ts";

/** `key` is the name of the part. */
export interface FollowPrimary extends KeyName {
  readonly type: "followPrimary";
  readonly isOpen: boolean;
  /**
   * If the hold is open, the time to ask again. Otherwise the time at which it ended, so that the part is forgotten
   * together with its primary; 0 if the primary is forgotten already.
   */
  readonly endsAtMs: number;
}

export const followPrimary: WriteKind<FollowPrimary> = {
  opcode: 44,
  level: 1,
  mode: "write",
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  encoding: { ...keyFields, isOpen: codec.flag, endsAtMs: codec.varint },
  apply(state, { database, key, isOpen, endsAtMs }) {
    const { holds } = state;
    const id = holds.find(database, key);
    if (id < 0 || holds.state(id) !== holdOpen) return ok;
    if (!holds.isPart(id)) return failure("INVALID_ARGUMENT");
    if (isOpen) holds.extend(id, endAt(endsAtMs));
    else {
      holds.giveBack(id, holds.content(id).amounts);
      holds.close(id, holdExpired, Math.min(endsAtMs, state.clockMs));
    }
    return ok;
  },
};
