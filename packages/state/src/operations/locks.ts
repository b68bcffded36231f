/** The operations on locks. */
import { codec, resultItems, tableWalkSteps } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { bytesOrNull, databaseCodec, databaseCount, keyFields } from "@quipu/tables/common/codec-fields";
import { deadlineIn, isReached } from "@quipu/tables/common/deadline";
import {
  array,
  bytes,
  failure,
  integer,
  nil,
  one,
  outcomeBytes,
  type OutcomeValue,
  textOutcome,
  unmet,
  zero,
} from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { hasFreePermit, type Holder, type Lock, type Waiter } from "@quipu/tables/locks/lock";
import type { State } from "@quipu/tables/state";
import { fenced, holderOf, lockOfCommand } from "../access/present-lock.ts";
import { FirstOf } from "../common/first-of.ts";
import { globMatches } from "../common/glob.ts";
import { define, oneKey, type OperationOf } from "./kind.ts";

/**
 * Q.LOCK: asks for a lock. integer: the fencing token, and the lock is held | array [token]: the request waits, see
 * {@link awaitLock} | nil: the lock is taken, and the client does not want to wait | error.
 *
 * `key` is the name of the lock. A lock is not a counter, and a counter may have the same name.
 */
const takeLock = define("lock", {
  ...keyFields,
  /** The lock is lost after this time, unless it is renewed. */
  leaseMs: codec.varint,
  /** The longest time to wait for the lock; 0 means not to wait. */
  waitMs: codec.varint,
  /**
   * The number of clients that may hold the lock at once: 1 for an exclusive lock, 0 for a shared lock with any number.
   */
  permits: codec.varint,
  /** The time for which nobody gets the lock after its lease was lost. */
  delayMs: codec.varint,
  owner: bytesOrNull,
}).writes({
  opcode: 50,
  on: "anything",
  stepsMax: 10_000,
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  apply(state, operation) {
    const { locks, limits } = state;
    const { database, key, leaseMs, waitMs, delayMs } = operation;
    if (!isValid(state, operation)) return failure("INVALID_ARGUMENT");
    const permits = operation.permits === 0 ? limits.lockHoldersMax : operation.permits;
    const lock = lockOfCommand(state, operation);
    const isFree = lock === undefined || (lock.waiters.length === 0 && hasFreePermit(lock, permits));
    if (!isFree && waitMs === 0) return unmet(nil);
    const isFull =
      locks.contenders >= limits.lockContendersMax ||
      state.context.isExhausted("locks") ||
      (lock?.waiters.length ?? 0) >= limits.lockWaitersMax ||
      !state.hasRoomFor(key.length + (operation.owner?.length ?? 0));
    if (isFull) return failure("OVERLOADED");
    const token = nextToken(state, key);
    const owner = operation.owner?.slice() ?? null;
    const times = { leaseMs, untilMs: state.clockMs + waitMs, due: deadlineIn(limits.lockAbsenceMs, state) };
    locks.enter({ database, key }, { token, permits, owner, delayMs, ...times, answerTo: null }, state);
    return isFree ? integer(token) : array([integer(token)]);
  },
});

type TakeLock = OperationOf<typeof takeLock>;

function nextToken({ fencingTokens }: State, key: Uint8Array): number {
  return fencingTokens.next(keySlot(key));
}

function isValid({ limits }: State, { database, key, leaseMs, waitMs, permits, delayMs, owner }: TakeLock): boolean {
  return (
    database < databaseCount &&
    key.length > 0 &&
    key.length <= limits.lockNameBytesMax &&
    (owner?.length ?? 0) <= limits.lockNameBytesMax &&
    leaseMs > 0 &&
    Math.max(leaseMs, waitMs, delayMs) <= limits.lockTimeMaxMs &&
    permits <= limits.lockHoldersMax
  );
}

/**
 * Asks if a waiting request has got its lock. integer 1: it holds the lock | integer 0: it waits | nil: neither,
 * because its wait or its lease has ended.
 *
 * As a standalone command it is answered when the lock is granted, or after a short time with 0 (see
 * {@link MachineLimits.lockAnswerMs}). The client's node then asks again. So a node that fails leaves no waiters
 * behind.
 */
const awaitLock = define("awaitLock", { ...keyFields, token: codec.varint }).writes({
  opcode: 53,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  apply(state, operation) {
    const lock = lockOfCommand(state, operation);
    if (holderOf(lock, operation.token) !== undefined) return one;
    return lock?.waiters.some(({ token }) => token === operation.token) === true ? zero : nil;
  },
});

export type AwaitLock = OperationOf<typeof awaitLock>;

/**
 * Q.RENEW: extends the lease of a lock, counted from now; never shortens it. integer, the new end of the lease | error
 * FENCED if the lock is lost.
 */
const renewLock = define("renewLock", { ...keyFields, token: codec.varint, leaseMs: codec.varint }).writes({
  opcode: 52,
  stepsMax: 10_000,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  apply(state, operation) {
    const { token, leaseMs } = operation;
    if (leaseMs === 0 || leaseMs > state.limits.lockTimeMaxMs) return failure("INVALID_ARGUMENT");
    const lock = lockOfCommand(state, operation);
    const holder = holderOf(lock, token);
    if (lock === undefined || holder === undefined) return fenced(operation, token);
    return integer(state.locks.renew(lock, holder, leaseMs, state));
  },
});

/**
 * Q.UNLOCK: releases a lock, or leaves its wait queue. integer 1; 0 if the token neither holds the lock nor waits for
 * it.
 */
const unlock = define("unlock", { ...keyFields, token: codec.varint }).writes({
  opcode: 51,
  stepsMax: 10_000,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  isFinal: true,
  apply(state, operation) {
    const lock = lockOfCommand(state, operation);
    if (lock === undefined) return zero;
    return state.locks.leave(lock, operation.token, state) === "nothing" ? zero : one;
  },
});

/**
 * Q.LOCKS: lists the holders and waiters of the locks of a database. array of arrays [name, token, "held" | "waiting" |
 * "lost", permits or 0 for a shared lock, owner | nil, since | nil, ends at], by name and token. It looks at every
 * lock.
 */
const locksList = define("locksList", {
  database: databaseCodec,
  /** If set, lists only locks whose names match this glob. */
  pattern: bytesOrNull,
  owner: bytesOrNull,
  /** The most holders and waiters in the reply. */
  count: codec.varint,
}).reads({
  opcode: 95,
  stepsMax: Infinity,
  keys: null,
  evaluate(state, operation, bytesMax) {
    const items: OutcomeValue[] = [];
    let bytesLeft = bytesMax;
    for (const lock of wanted(state, operation)) {
      for (const item of contendersOf(state, lock, operation.owner)) {
        if (items.length === operation.count) return array(items);
        state.budget.spend(contenderSteps);
        bytesLeft -= outcomeBytes(item);
        if (bytesLeft < 0) return failure("VALUE_TOO_LARGE");
        items.push(item);
      }
    }
    return array(items);
  },
});

type LocksList = OperationOf<typeof locksList>;

/** Steps to sort a holder or waiter into the reply. */
const contenderSteps = 40;

/** Returns the first `count` locks with a matching holder or waiter. */
function wanted({ locks, budget }: State, { database, pattern, owner, count }: LocksList): readonly Lock[] {
  budget.spend(tableWalkSteps);
  const first = new FirstOf<Lock>(count, (left, right) => compareBytes(left.name.key, right.name.key));
  const isWanted = (contender: Holder | Waiter): boolean => isOf(contender, owner);
  for (const lock of locks.entries.items()) {
    const { name, holders, waiters } = lock;
    budget.spend(2 + (name.key.length >> 5) + (owner === null ? 0 : holders.length + waiters.length));
    if (name.database !== database || (pattern !== null && !globMatches(pattern, name.key, budget))) continue;
    if (holders.some(isWanted) || waiters.some(isWanted)) first.add(lock);
  }
  return first.sorted();
}

/** True if the holder or waiter has this owner. A null `owner` matches all. */
function isOf(contender: Holder | Waiter, owner: Uint8Array | null): boolean {
  return owner === null || (contender.owner !== null && compareBytes(contender.owner, owner) === 0);
}

function* contendersOf(
  state: State,
  { name, holders, waiters }: Lock,
  owner: Uint8Array | null,
): Generator<OutcomeValue, void> {
  const isWanted = (contender: Holder | Waiter): boolean => isOf(contender, owner);
  const shown = (
    contender: Holder | Waiter,
    word: string,
    sinceMs: OutcomeValue,
    expiresAtMs: number,
  ): OutcomeValue => {
    const items = resultItems("listedLock", {
      name: bytes(name.key),
      token: integer(contender.token),
      state: textOutcome(word),
      permits: integer(contender.permits === state.limits.lockHoldersMax ? 0 : contender.permits),
      owner: contender.owner === null ? nil : bytes(contender.owner),
      sinceMs,
      expiresAtMs: integer(expiresAtMs),
    });
    return array(items);
  };
  for (const holder of holders.filter(isWanted)) {
    const isHeld = !holder.isLost && !isReached(holder.ends, state);
    yield shown(holder, isHeld ? "held" : "lost", integer(holder.sinceMs), holder.ends.clockMs);
  }
  for (const waiter of waiters.filter(isWanted)) yield shown(waiter, "waiting", nil, waiter.untilMs);
}

export const lockKinds = [takeLock, awaitLock, renewLock, unlock, locksList];
