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

/** The `resourceBits` of all these pools of which the owner has its whole share. */
export function usedUpShares(state: State, owner: string): number {
  return (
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
