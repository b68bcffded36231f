/**
 * Q.LOCK: asks for a lock. integer: the fencing token, and the lock is held | array [token]: the request waits, see
 * await-lock.ts | nil: the lock is taken, and the client does not want to wait | error.
 */
import { codec } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { lockOfCommand } from "../access/present-lock.ts";
import { bytesOrNull, keyFields } from "../common/codec-fields.ts";
import { deadlineIn } from "../common/deadline.ts";
import type { KeyName } from "../common/keys.ts";
import { array, failure, integer, nil } from "../common/outcomes.ts";
import { hasPlace } from "../tables/locks/lock.ts";
import type { State } from "../tables/state.ts";
import { oneKey, type WriteKind } from "./kind.ts";

/** `key` is the name of the lock. A lock is not a counter, and a counter may have the same name. */
export interface TakeLock extends KeyName {
  readonly type: "lock";
  /** The lock is lost after this time, unless it is renewed. */
  readonly leaseMs: number;
  /** The longest time to wait for the lock; 0 means not to wait. */
  readonly waitMs: number;
  /**
   * The number of clients that may hold the lock at once: 1 for an exclusive lock, 0 for a shared lock with any number.
   */
  readonly permits: number;
  /** The time for which nobody gets the lock after its lease was lost. */
  readonly delayMs: number;
  readonly owner: Uint8Array | null;
}

export const takeLock: WriteKind<TakeLock> = {
  opcode: 50,
  level: 1,
  mode: "write",
  on: "anything",
  stepsMax: 10_000,
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  encoding: {
    ...keyFields,
    leaseMs: codec.varint,
    waitMs: codec.varint,
    permits: codec.varint,
    delayMs: codec.varint,
    owner: bytesOrNull,
  },
  apply(state, operation) {
    const { locks, limits } = state;
    const { database, key, leaseMs, waitMs, delayMs } = operation;
    if (!isValid(state, operation)) return failure("INVALID_ARGUMENT");
    const permits = operation.permits === 0 ? limits.lockHoldersMax : operation.permits;
    const lock = lockOfCommand(state, operation);
    const isFree = lock === undefined || (lock.waiters.length === 0 && hasPlace(lock, permits));
    if (!isFree && waitMs === 0) return nil;
    const isFull =
      locks.places >= limits.lockPlacesMax ||
      state.isExhausted("locks") ||
      (lock?.waiters.length ?? 0) >= limits.lockWaitersMax ||
      !state.hasRoomFor(key.length + (operation.owner?.length ?? 0));
    if (isFull) return failure("OVERLOADED");
    const token = state.failpoint === "token-given-twice" && !isFree ? lockToken(state, key) : nextToken(state, key);
    const owner = operation.owner?.slice() ?? null;
    const times = { leaseMs, untilMs: state.clockMs + waitMs, due: deadlineIn(limits.lockAbsenceMs, state) };
    locks.enter({ database, key }, { token, permits, owner, delayMs, ...times, answerTo: null }, state);
    return isFree ? integer(token) : array([integer(token)]);
  },
  isRefusal: (_, outcome) => outcome.type === "nil",
};

function nextToken({ fencingTokens }: State, key: Uint8Array): number {
  return fencingTokens.next(keySlot(key));
}

function lockToken({ fencingTokens }: State, key: Uint8Array): number {
  return fencingTokens.highest(keySlot(key));
}

function isValid({ limits }: State, { key, leaseMs, waitMs, permits, delayMs, owner }: TakeLock): boolean {
  return (
    key.length > 0 &&
    key.length <= limits.lockNameBytesMax &&
    (owner?.length ?? 0) <= limits.lockNameBytesMax &&
    leaseMs > 0 &&
    Math.max(leaseMs, waitMs, delayMs) <= limits.lockTimeMaxMs &&
    permits <= limits.lockHoldersMax
  );
}
