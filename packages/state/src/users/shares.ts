/** Tells whether an owner may take more of the pools of a shard, as the state machine decides it (decision 0077). Undefined: no owner. */
import { isNearlyFull, isWithinShare } from "../common/owners.ts";
import { resourceBits } from "../common/resources.ts";
import type { State } from "../tables/state.ts";

export function hasShareOfSessions({ sessions, limits }: State, owner: string | undefined): boolean {
  return isWithinShare(sessions.owned.countOf(owner), sessions.size, limits.sessionsMax);
}

export function hasShareOfSessionReplies({ sessions, limits }: State, owner: string | undefined): boolean {
  return isWithinShare(sessions.owned.bytesOf(owner), sessions.replyBytes, limits.sessionsReplyBytesMax);
}

/** The `resourceBits` that a new idempotency key needs, and of which the owner has its whole share. */
export function usedUpForOnce({ idempotency, limits }: State, owner: string | undefined): number {
  const hasKeys = isWithinShare(idempotency.sizeOf(owner), idempotency.size, limits.idempotencyEntriesMax);
  const ownBytes = idempotency.outcomeBytesOf(owner);
  const hasBytes = isWithinShare(ownBytes, idempotency.outcomeBytes, limits.idempotencyOutcomeBytesMax);
  return (hasKeys ? 0 : resourceBits.idempotencyKeys) | (hasBytes ? 0 : resourceBits.replyBytes);
}

/**
 * A transaction over shards is admitted before its reply is known. So hundreds of them at once would take a user far past its share, and
 * fill the pool. False: the reply of one must not be stored.
 */
export function hasRoomForLateReply(state: State, owner: string | undefined): boolean {
  if (owner === undefined || (usedUpForOnce(state, owner) & resourceBits.replyBytes) === 0) return true;
  return !isNearlyFull(state.idempotency.outcomeBytes, state.limits.idempotencyOutcomeBytesMax);
}

/** The `resourceBits` of all these pools of which the owner has its whole share. */
export function usedUpShares(state: State, owner: string): number {
  return (
    usedUpForOnce(state, owner) |
    (hasShareOfSessions(state, owner) ? 0 : resourceBits.sessions) |
    (hasShareOfSessionReplies(state, owner) ? 0 : resourceBits.replyBytes) |
    (state.scripts.hasRoomOf(owner) ? 0 : resourceBits.scripts)
  );
}

/** Longest new name for a user that has exhausted its bytes. */
const renamedKeyBytesMax = 255;

/**
 * A RENAME gives a user no more keys, and about as many bytes. A much longer name would be a way round its limit. And with many renames
 * it could gather its keys in one shard, and so leave no room there.
 */
export function exemptionsOfRename({ takenKeys, takenBytes, limits }: State, target: Uint8Array): number {
  const mayTakeKey = !isNearlyFull(takenKeys, limits.keysMax);
  const mayTakeBytes = !isNearlyFull(takenBytes, limits.storedBytesMax) && target.length <= renamedKeyBytesMax;
  return (mayTakeKey ? resourceBits.keys : 0) | (mayTakeBytes ? resourceBits.bytes : 0);
}
