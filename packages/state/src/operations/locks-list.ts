/**
 * Q.LOCKS: lists the holders and waiters of the locks of a database. array of arrays [name, token, "held" | "waiting" |
 * "lost", permits or 0 for a shared lock, owner | nil, since | nil, ends at], by name and token. It looks at every
 * lock.
 */
import { codec, tableWalkSteps } from "@quipu/core";
import { bytesOrNull, databaseCodec } from "../common/codec-fields.ts";
import { isReached } from "../common/deadline.ts";
import { FirstOf } from "../common/first-of.ts";
import { globMatches } from "../common/glob.ts";
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { array, bytes, failure, integer, nil, outcomeBytes, textOutcome } from "../common/outcomes.ts";
import { compareBytes } from "../common/store-key.ts";
import type { Holder, Lock, Waiter } from "../tables/locks/lock.ts";
import type { State } from "../tables/state.ts";
import type { ReadKind } from "./kind.ts";

export interface LocksList {
  readonly type: "locksList";
  readonly database: Database;
  /** If set, lists only locks whose names match this glob. */
  readonly pattern: Uint8Array | null;
  readonly owner: Uint8Array | null;
  /** The most holders and waiters in the reply. */
  readonly count: number;
}

export const locksList: ReadKind<LocksList> = {
  opcode: 95,
  level: 1,
  mode: "read",
  stepsMax: Infinity,
  keys: null,
  encoding: { database: databaseCodec, pattern: bytesOrNull, owner: bytesOrNull, count: codec.varint },
  evaluate(state, operation, bytesMax) {
    const items: OutcomeValue[] = [];
    let bytesLeft = bytesMax;
    for (const lock of wanted(state, operation)) {
      for (const item of placesOf(state, lock, operation.owner)) {
        if (items.length === operation.count) return array(items);
        state.budget.spend(placeSteps);
        bytesLeft -= outcomeBytes(item);
        if (bytesLeft < 0) return failure("VALUE_TOO_LARGE");
        items.push(item);
      }
    }
    return array(items);
  },
};

/** Steps to sort a holder or waiter into the reply. */
const placeSteps = 40;

/** Returns the first `count` locks with a matching holder or waiter. */
function wanted({ locks, budget }: State, { database, pattern, owner, count }: LocksList): readonly Lock[] {
  budget.spend(tableWalkSteps);
  const first = new FirstOf<Lock>(count, (left, right) => compareBytes(left.name.key, right.name.key));
  const isWanted = (place: Holder | Waiter): boolean => isOf(place, owner);
  for (const lock of locks.entries.items()) {
    const { name, holders, waiters } = lock;
    budget.spend(2 + (name.key.length >> 5) + (owner === null ? 0 : holders.length + waiters.length));
    if (name.database !== database || (pattern !== null && !globMatches(pattern, name.key, budget))) continue;
    if (holders.some(isWanted) || waiters.some(isWanted)) first.add(lock);
  }
  return first.sorted();
}

/** True if the holder or waiter has this owner. A null `owner` matches all. */
function isOf(place: Holder | Waiter, owner: Uint8Array | null): boolean {
  return owner === null || (place.owner !== null && compareBytes(place.owner, owner) === 0);
}

function* placesOf(
  state: State,
  { name, holders, waiters }: Lock,
  owner: Uint8Array | null,
): Generator<OutcomeValue, void> {
  const isWanted = (place: Holder | Waiter): boolean => isOf(place, owner);
  const shown = (place: Holder | Waiter, word: string, times: readonly OutcomeValue[]): OutcomeValue => {
    const permits = place.permits === state.limits.lockHoldersMax ? 0 : place.permits;
    const shownOwner = place.owner === null ? nil : bytes(place.owner);
    const head = [bytes(name.key), integer(place.token), textOutcome(word), integer(permits)];
    return array([...head, shownOwner, ...times]);
  };
  for (const holder of holders.filter(isWanted)) {
    const isHeld = !holder.isLost && !isReached(holder.ends, state);
    yield shown(holder, isHeld ? "held" : "lost", [integer(holder.sinceMs), integer(holder.ends.clockMs)]);
  }
  for (const waiter of waiters.filter(isWanted)) yield shown(waiter, "waiting", [nil, integer(waiter.untilMs)]);
}
