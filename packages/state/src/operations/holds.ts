/** The operations on holds. `holds/` has the work of opening and settling one. */
import { codec, resultItems, tableWalkSteps } from "@quipu/core";
import { bytesList, bytesOrNull, databaseCodec, keyFields } from "@quipu/tables/common/codec-fields";
import { version2Level } from "@quipu/tables/common/feature-level";
import {
  array,
  bytes,
  failure,
  integer,
  nil,
  ok,
  one,
  outcomeBytes,
  type OutcomeValue,
  textOutcome,
  zero,
} from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import {
  type Amount,
  bookedOf,
  grantReceipt,
  type HoldContent,
  type HeldAmount,
  holdExpired,
  holdOpen,
  holdReleased,
  idOfPart,
  partsOf,
  stillHeld,
} from "@quipu/tables/holds/hold";
import { endAt, endIn } from "@quipu/tables/holds/hold-ends";
import type { HoldStore } from "@quipu/tables/holds/hold-store";
import { planHoldOf } from "@quipu/tables/holds/pass";
import type { State } from "@quipu/tables/state";
import { isHoldInDoubt } from "../access/time-in-doubt.ts";
import { FirstOf } from "../common/first-of.ts";
import {
  expiryFields,
  holdFields,
  mayChangeAll,
  type Phase,
  type Settle,
  settleFields,
  writableFields,
} from "../holds/commands.ts";
import { joinListedHolds } from "../holds/listed-holds.ts";
import {
  endedHold,
  findHold,
  forbiddenHold,
  holdStepsMax,
  howEnded,
  isAsAssumed,
  isLargeHold,
  isTooWideForBatch,
  spendOnHold,
  spreadHold,
  unknownHold,
} from "../holds/known-hold.ts";
import { openHold } from "../holds/open-hold.ts";
import { bookAmount, settleHold } from "../holds/settle-hold.ts";
import { define, oneKey, type OperationOf, type TakeKey } from "./kind.ts";

/**
 * Q.HOLD: reserves amounts of counters for a limited time. array of the held amounts | error. While the hold is open,
 * the same request gets the same reply.
 */
const hold = define("hold", holdFields).writes({
  opcode: 40,
  on: "anything",
  dependsOnTime: isHoldInDoubt,
  keys({ key, amounts }, take) {
    take(key);
    takeAmounts(amounts, take);
  },
  growsOnly: () => true,
  apply: openHold,
});

/** Holds only add to their counters, so they wait for no other additions. */
export function takeAmounts(amounts: readonly Amount[], take: TakeKey): void {
  for (const { key } of amounts) take(key, "add");
}

/** The end of a hold changes what its counters have left, and may end their grants. */
function takeHeldCounters({ holds, budget }: State, { database, key, parts }: Settle | Release, take: TakeKey): void {
  const found = holds.lookUp(database, key);
  // Without steps, the command will not get to the counters of a large hold.
  if (found === undefined || found.contentBytes === 0 || (budget.isUsedUp && isLargeHold(found))) return;
  const { amounts, spread } = found.content();
  // Nor will it if it is refused, because it has not gone to all parts.
  if (partsOf(spread) === parts) for (const amount of amounts) take(amount.key);
}

/**
 * Q.SETTLE, Q.GROW: settles a hold, or lets it grow. The result `settle` of `resultFields` | error,
 * which leaves the hold unchanged.
 */
const settle = define("settle", settleFields).writes({
  opcode: 41,
  stepsMax: holdStepsMax,
  on: "anything",
  dependsOnTime: isHoldInDoubt,
  keys({ key, amounts, counters }, take) {
    take(key);
    takeAmounts(amounts ?? [], take);
    for (const counter of counters) take(counter, "add");
  },
  impliedKeys: takeHeldCounters,
  growsOnly: () => true,
  apply: settleHold,
});

/**
 * The share of a Q.SETTLE over shards for a counter that the hold did not name: integer, the new value | error. Unlike
 * an addition, it may overdraw where the rule says so, and an amount of 0 creates no counter.
 */
const book = define("book", { ...keyFields, delta: codec.int64 }).writes({
  opcode: 45,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  apply: (state, operation) => bookAmount(state, operation.database, operation),
});

const releaseFields = {
  ...keyFields,
  /** The counters of the hold, if a cross-shard transaction must put intents on them. */
  counters: codec.optional(bytesList),
  /** The number of parts of the hold that get the same command in the same transaction. */
  parts: codec.varint,
  ...expiryFields,
  ...writableFields,
};

/**
 * Q.RELEASE: gives back the amounts of a hold and ends it for good, so that an expired hold can no longer be settled
 * late. integer, the number of counters that got something back | error.
 *
 * `key` is the id of the hold.
 */
const release = define("release", releaseFields).writes({
  opcode: 42,
  stepsMax: holdStepsMax,
  on: "anything",
  dependsOnTime: isHoldInDoubt,
  keys({ key, counters = [] }, take) {
    take(key);
    for (const counter of counters) take(counter, "add");
  },
  impliedKeys: takeHeldCounters,
  growsOnly: () => true,
  apply: releaseHold,
});

type Release = { readonly type: "release" } & codec.ValueOf<typeof releaseFields>;

export function releaseHold(state: State, operation: Release, phase: Phase = "whole"): OutcomeValue {
  const { key } = operation;
  const { holds } = state;
  const found = findHold(state, operation);
  if (found === undefined) return unknownHold(key);
  const isOpen = found.state === holdOpen;
  if (!isOpen && found.state !== holdExpired) return endedHold(key, found);
  spendOnHold(state, found);
  if (!mayChangeAll(found, operation)) return forbiddenHold(key);
  const content = found.content();
  if (isTooWideForBatch(content, operation)) return failure("CROSS_SLOT");
  if (!isAsAssumed(found, content.spread, operation)) return spreadHold(key);
  if (phase === "check") return ok;
  const count = isOpen ? giveBackAll(state, found.id, content.amounts) : 0;
  holds.finish(operation, found, holdReleased, state.clockMs);
  return integer(count);
}

/** Returns the number of counters that still exist, and so get something back. Throws OutOfSteps. */
function giveBackAll(state: State, id: number, amounts: readonly HeldAmount[]): number {
  const { holds, counters, budget } = state;
  const database = holds.database(id);
  for (const amount of amounts) {
    const name = { database, key: amount.key };
    const size =
      state.featureLevel < version2Level
        ? counters.windows.bytesOf(name)
        : counters.windows.dueBytesOf(name, state.logTimeMs);
    if (size > 0 && holds.hasGonePortion(database, amount)) budget.spend(size >> 3);
  }
  holds.catchUpWindows(database, amounts, state);
  return holds.giveBack(id, amounts);
}

/**
 * Q.EXTEND: integer, the new end of the hold (Unix time in ms) | error. Never shortens the hold, so a retry is
 * harmless.
 *
 * `key` is the id of the hold.
 */
const extend = define("extend", {
  ...keyFields,
  /** The new lifetime, counted from the time at which the command is applied. */
  lifetimeMs: codec.safeInteger,
  ...writableFields,
}).writes({
  opcode: 43,
  stepsMax: holdStepsMax,
  on: "anything",
  dependsOnTime: isHoldInDoubt,
  keys: oneKey,
  growsOnly: () => true,
  apply(state, operation) {
    const { key, lifetimeMs } = operation;
    const { holds, limits } = state;
    const wanted = endIn(lifetimeMs, state);
    const isValid = lifetimeMs > 0 && lifetimeMs <= limits.holdLifetimeMaxMs && Number.isSafeInteger(wanted.clockMs);
    if (!isValid) return failure("INVALID_ARGUMENT");
    const found = findHold(state, operation);
    if (found === undefined) return unknownHold(key);
    if (found.state !== holdOpen) return endedHold(key, found);
    spendOnHold(state, found);
    if (!mayChangeAll(found, operation)) return forbiddenHold(key);
    if (isTooWideForBatch(found.content(), operation)) return failure("CROSS_SLOT");
    holds.extend(found.id, wanted);
    return integer(holds.expiresAtMs(found.id));
  },
});

/**
 * Applies to a part of a hold the answer of its primary shard: the hold has ended, or will end later. ok, even if the
 * part has ended meanwhile.
 *
 * `key` is the name of the part.
 */
const followPrimary = define("followPrimary", {
  ...keyFields,
  isOpen: codec.flag,
  /**
   * If the hold is open, the time to ask again. Otherwise the time at which it ended, so that the part is forgotten
   * together with its primary; 0 if the primary is forgotten already.
   */
  expiresAtMs: codec.varint,
}).writes({
  opcode: 44,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  apply(state, { database, key, isOpen, expiresAtMs }) {
    const { holds } = state;
    const id = holds.find(database, key);
    if (id < 0 || holds.state(id) !== holdOpen) return ok;
    if (!holds.isPart(id)) return failure("INVALID_ARGUMENT");
    if (isOpen) holds.extend(id, endAt(expiresAtMs));
    else holds.expire(id, Math.min(expiresAtMs, state.clockMs), state);
    return ok;
  },
});

function keysOutcome(keys: readonly Uint8Array[]): OutcomeValue {
  return array(keys.map(bytes));
}

/**
 * Reads the state of a hold on its primary shard, for other shards: nil if it is forgotten, or array [1 if it is open,
 * else 0; the log time before which it does not end; its counters; their indexes in the request, if it has parts; array
 * of its parts, each [name, counters, indexes]].
 *
 * `key` is the id of the hold.
 */
const holdHead = define("holdHead", keyFields).reads({
  opcode: 93,
  on: "anything",
  keys: oneKey,
  evaluate(state, { database, key }) {
    const { holds } = state;
    const found = holds.lookUp(database, key);
    if (found === undefined) return nil;
    const isLarge = isLargeHold(found);
    if (isLarge && state.budget.isUsedUp) return failure("TOO_MANY_STEPS");
    const { amounts, spread } = found.contentBytes > 0 ? found.content() : { amounts: [], spread: null };
    const { indexes, parts } = spread?.type === "primary" ? spread : { indexes: [], parts: [] };
    // The keys are not copied, so this is little beside the steps of the command that follows.
    if (isLarge)
      state.budget.spend(2 * amounts.length + parts.reduce((sum, part) => sum + 20 + 2 * part.counters.length, 0));
    return array([
      found.state === holdOpen ? one : zero,
      integer(found.state === holdOpen ? holds.dueAtMs(found.id) : found.expiresAtMs),
      keysOutcome(amounts.map((amount) => amount.key)),
      array(indexes.map(integer)),
      array(
        parts.map((part) =>
          array([bytes(part.key.slice()), keysOutcome(part.counters), array(part.indexes.map(integer))]),
        ),
      ),
    ]);
  },
});

/**
 * Reads one entry of a hold, for Q.HOLDINFO: nil if there is none, or the result `holdInfo` of `resultFields`.
 *
 * `key` is the id of the hold, or the name of a part.
 */
const holdInfo = define("holdInfo", keyFields).reads({
  opcode: 120,
  stepsMax: holdStepsMax,
  on: "anything",
  dependsOnTime: isHoldInDoubt,
  keys: oneKey,
  evaluate(state, { database, key }) {
    const found = state.holds.lookUp(database, key);
    if (found === undefined || found.state === grantReceipt) return nil;
    const isOpen = found.state === holdOpen && found.expiresAtMs > state.logTimeMs;
    const head = { state: textOutcome(isOpen ? "open" : howEnded(found)), expiresAtMs: integer(found.expiresAtMs) };
    if (found.contentBytes === 0) return array([head.state, head.expiresAtMs]);
    spendOnHold(state, found);
    const { owner, amounts, spread } = found.content();
    const items = resultItems("holdInfo", {
      ...head,
      openedAtMs: integer(found.openedAtMs),
      owner: owner === null ? nil : bytes(owner.slice()),
      parts: keysOutcome(spread?.type === "primary" ? spread.parts.map((part) => part.key.slice()) : []),
    });
    const described = amounts.map((each) =>
      array([bytes(each.key.slice()), integer(stillHeld(each)), integer(bookedOf(each))]),
    );
    return array([...items, ...described]);
  },
});

/**
 * Q.HOLDS: open holds of a database, the oldest first, then by id. array of arrays [id, owner | nil, opened at, ends
 * at, counter, amount, counter, amount, …], with the counters in the order of their keys. Each part of a hold over
 * shards has an array of its own. It looks at every hold.
 */
const holdsList = define("holdsList", {
  database: databaseCodec,
  /**
   * If set, lists only holds on this counter, and only their amount of it, because the part of a hold on one shard does
   * not know the other counters.
   */
  counter: bytesOrNull,
  owner: bytesOrNull,
  /** Lists only holds that have been open for at least this many ms. */
  olderThanMs: codec.varint,
  /** The most holds in the reply. */
  count: codec.varint,
}).reads({
  opcode: 92,
  stepsMax: Infinity,
  dependsOnTime: ({ holds }) => holds.ownSize > 0,
  keys: null,
  evaluate(state, operation, bytesMax, nowMs) {
    const items: OutcomeValue[] = [];
    const { counter } = operation;
    let bytesLeft = bytesMax;
    let hasSharedPart = false;
    for (const id of oldest(state, operation, nowMs())) {
      hasSharedPart ||= state.holds.isPart(id) && planHoldOf(state.holds.briefName(id)) !== undefined;
      const item = describeHold(state, id, (key) => counter === null || compareBytes(key, counter) === 0);
      const size = outcomeBytes(item);
      state.budget.spend(size >> 2);
      bytesLeft -= size;
      if (bytesLeft < 0) return failure("VALUE_TOO_LARGE");
      items.push(item);
    }
    // Shared limits have parts on a single shard too, where no router would join them.
    return hasSharedPart ? joinListedHolds(items, operation.count) : array(items);
  },
});

type HoldsList = OperationOf<typeof holdsList>;

/** Steps to sort a hold among the oldest, and to decode it. */
const candidateSteps = 20;

/**
 * Returns the `count` oldest holds that match. Decodes only the oldest candidates, and more if too few of them match.
 */
function oldest(state: State, operation: HoldsList, nowMs: number): readonly number[] {
  const { holds, budget } = state;
  const { count, counter, owner } = operation;
  const isAny = counter === null && owner === null;
  for (let most = count + (isAny ? 1 : 1_000); ; most *= 8) {
    budget.spend(tableWalkSteps + (holds.size >> 2) + Math.min(most, holds.size) * candidateSteps);
    const candidates = oldestCandidates(state, operation, nowMs, most);
    const found = candidates.filter((id) => {
      budget.spend(holds.contentBytes(id) >> 3);
      return isAny || isWanted(holds.content(id), operation);
    });
    // The parts of one hold come one after another, and count as one.
    let seen = 0;
    const end = found.findIndex(
      (id, at) => (at === 0 || compareIds(holds, found[at - 1] as number, id) !== 0) && ++seen > count,
    );
    if (end >= 0) return found.slice(0, end);
    const [last, lastCandidate] = [found.at(-1), candidates.at(-1) as number];
    const isComplete = seen === count && (last === undefined || compareIds(holds, last, lastCandidate) !== 0);
    if (candidates.length < most || isComplete) return found;
  }
}

function oldestCandidates(state: State, operation: HoldsList, nowMs: number, most: number): readonly number[] {
  const { holds } = state;
  const { database, olderThanMs } = operation;
  const mayBeWanted = holds.summaries.filter(operation.counter, operation.owner);
  const first = new FirstOf<number>(
    most,
    (left, right) =>
      holds.openedAtMs(left) - holds.openedAtMs(right) ||
      compareIds(holds, left, right) ||
      compareBytes(holds.name(left), holds.name(right)),
  );
  // Most holds are younger than all candidates, and cost only this comparison.
  let latestMs = olderThanMs === 0 ? Infinity : nowMs - olderThanMs;
  for (let id = 0, { idLimit } = holds; id < idLimit; id++) {
    if (holds.openedAtMs(id) > latestMs || !holds.isOpen(id) || !mayBeWanted(id)) continue;
    if (holds.database(id) !== database || holds.expiresAtMs(id) <= state.logTimeMs || holds.isImported(id)) continue;
    first.add(id);
    if (first.last !== undefined) latestMs = holds.openedAtMs(first.last);
  }
  return first.sorted();
}

/** Compares the ids that clients gave. */
function compareIds(holds: HoldStore, left: number, right: number): number {
  const [one, other] = [holds.name(left), holds.name(right)];
  return compareBytes(idOfPart(one) ?? one, idOfPart(other) ?? other);
}

function isWanted({ owner, amounts }: HoldContent, operation: HoldsList): boolean {
  const { counter } = operation;
  if (operation.owner !== null && (owner === null || compareBytes(owner, operation.owner) !== 0)) return false;
  return counter === null || amounts.some(({ key }) => compareBytes(key, counter) === 0);
}

/** Returns the item of the reply for one hold. It has the amounts of the counters that `isShown` accepts. */
export function describeHold({ holds }: State, id: number, isShown: (key: Uint8Array) => boolean): OutcomeValue {
  const { owner, amounts: all, spread } = holds.content(id);
  const amounts = all.filter(({ key }) => isShown(key)).sort((left, right) => compareBytes(left.key, right.key));
  const items = resultItems("listedHold", {
    id: bytes(
      spread?.type === "part"
        ? (idOfPart(spread.primary) ?? spread.primary).slice()
        : (idOfPart(holds.name(id)) ?? holds.name(id)),
    ),
    owner: owner === null ? nil : bytes(owner.slice()),
    openedAtMs: integer(holds.openedAtMs(id)),
    expiresAtMs: integer(holds.expiresAtMs(id)),
  });
  for (const amount of amounts) items.push(bytes(amount.key.slice()), integer(stillHeld(amount)));
  return array(items);
}

export const holdKinds = [hold, settle, book, release, extend, followPrimary, holdHead, holdInfo, holdsList];
