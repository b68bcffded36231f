/** Makes the start of a new log above a stored state, for recoveries and restores. */
import { logIndex, type MemberId } from "@quipu/consensus";
import { lsn, type Lsn } from "@quipu/core";
import { bootstrapStart, encodeSegmentStart } from "@quipu/log";
import { encodeLogStart } from "@quipu/protocol";
import type { StoredLogStart } from "@quipu/store";
import { firstSegmentOf } from "../metadata/group-numbers.ts";

/**
 * Encodes the start of a shard's log above a state at `position`, with `initialMember` as the only node. Undefined if
 * the log begins at 1.
 */
export function logStartAbove(shard: number, initialMember: MemberId, position: Lsn): StoredLogStart | undefined {
  if (position === lsn(0)) return undefined;
  const engineData = encodeLogStart(bootstrapStart({ members: [initialMember], after: logIndex(position) }));
  const bytes = encodeSegmentStart({ ...firstSegmentOf(shard, [initialMember], position, "raft"), engineData });
  return { member: initialMember, isOwn: false, bytes };
}
