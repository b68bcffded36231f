/**
 * Decides if an owner may take more of the pools of a shard (docs/design/security.md#user-isolation). `owner` is
 * undefined for entries without one.
 */
import { isNearlyFull, isWithinShare, resourceBits } from "@quipu/tables/common/owners";
import type { State } from "@quipu/tables/state";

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
 * False if the reply of a cross-shard transaction must not be stored. Such a transaction is admitted before its reply
 * is known, so hundreds of them at once could take a user far past its share, and fill the pool.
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

/** The longest target of a RENAME for a user that has exhausted its bytes. */
const renamedKeyBytesMax = 255;

/**
 * Returns the `resourceBits` that a RENAME may ignore, because it gives a user no more keys, and about as many bytes. A
 * much longer name is not exempt, as it would circumvent the limit. Nothing is exempt in a nearly full shard, where
 * many renames could gather a user's keys and leave no room.
 */
export function exemptionsOfRename({ takenKeys, takenBytes, limits }: State, target: Uint8Array): number {
  const mayTakeKey = !isNearlyFull(takenKeys, limits.keysMax);
  const mayTakeBytes = !isNearlyFull(takenBytes, limits.storedBytesMax) && target.length <= renamedKeyBytesMax;
  return (mayTakeKey ? resourceBits.keys : 0) | (mayTakeBytes ? resourceBits.bytes : 0);
}
