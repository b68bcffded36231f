/** Opens a hold: takes amounts of one or more counters, all or nothing. */
import { type Int64, int64FromBigInt, int64Max, int64Min } from "@quipu/core";
import { databaseCount } from "@quipu/tables/common/codec-fields";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import { ContentHash } from "@quipu/tables/common/hash";
import type { KeyName } from "@quipu/tables/common/keys";
import { bookLimits } from "@quipu/tables/common/limits";
import { array, failure, integer, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import { ownerPrefix, resourceBits } from "@quipu/tables/common/owners";
import { compareBytes } from "@quipu/tables/common/store-key";
import {
  type Amount,
  type FoundHold,
  type HeldAmount,
  holdOpen,
  openedWith,
  partMark,
  type SharedRequest,
  sharesOfHold,
} from "@quipu/tables/holds/hold";
import { endIn } from "@quipu/tables/holds/hold-ends";
import type { State } from "@quipu/tables/state";
import { refusalOfAdd } from "../access/apply-run.ts";
import { isOutside } from "../access/bounds.ts";
import { firstValueOf } from "../access/first-value.ts";
import { refusalOfAmount } from "../access/hold-refusal.ts";
import { ensureCounter, isInWindow, markOf } from "../access/windows.ts";
import type { Hold } from "./commands.ts";
import { endedHold, endedWindowMs, findHold, goneCounter, mismatchedHold, spendOnHold } from "./known-hold.ts";

/** Kind of the content hash of a request. */
const fingerprintKind = 0x68; // h

/** Approximate size of an amount's encoding besides its key. */
const amountBytes = 28;

/** An ended hold counts like an idempotency key. Its end cannot be refused, so its opening is. */
const resourcesOfHold = resourceBits.holds | resourceBits.idempotencyKeys | resourceBits.replyBytes;

interface FoundAmount extends Amount {
  /** The live counter, or -1. */
  readonly found: number;
}

export function openHold(state: State, operation: Hold): OutcomeValue {
  const admitted = admit(state, operation);
  return "type" in admitted ? admitted : add(state, operation, admitted);
}

/** True if the hold is new, and all that it asks for fits. Changes nothing. */
export function isAdmittedInFull(state: State, operation: Hold): boolean {
  const admitted = admit(state, operation);
  return !("type" in admitted) && admitted.every(({ delta }, at) => delta === operation.amounts[at]?.delta);
}

/** Opens a hold that was admitted in full when its transaction was prepared. It lasts from now. */
export function openDecidedHold(state: State, operation: Hold): OutcomeValue {
  const { database, key: name } = operation;
  // A split may have given an older hold a part of this name.
  state.holds.drop(database, name);
  const amounts = operation.amounts.map(({ key, delta }) => ({
    key,
    delta,
    found: state.counters.find(database, key),
  }));
  const lifetimeMs = Math.min(operation.lifetimeMs, Number.MAX_SAFE_INTEGER - state.clockMs);
  return add(state, operation, amounts, lifetimeMs);
}

/** Returns the amounts of a new hold, or else the reply: an error, or that of a repeated request. */
function admit(state: State, operation: Hold): readonly FoundAmount[] | OutcomeValue {
  const { key: name, owner } = operation;
  const { holds, counters, limits } = state;
  const end = endIn(operation.lifetimeMs, state);
  if (!isValid(state, operation) || !Number.isSafeInteger(end.clockMs)) return failure("INVALID_ARGUMENT");
  const known = findWhole(state, operation) ?? findHold(state, operation);
  if (known?.state === holdOpen) return answerAgain(state, known.id, operation, fingerprintOf(operation));
  if (known !== undefined) return endedHold(name, known);

  const amounts: FoundAmount[] = [];
  let newKeys = 0;
  let newBytes = name.length + (owner?.length ?? 0);
  for (const wanted of operation.amounts) {
    const { key } = wanted;
    const taken = tryAmount(state, operation, wanted);
    if ("type" in taken) return firstRefusal(state, operation) ?? taken;
    const { id, delta } = taken;
    const isNew = id < 0 || !counters.isPresent(id);
    if (isNew) newKeys++;
    newBytes += key.length * (isNew ? 2 : 1) + amountBytes;
    amounts.push({ key, delta, found: isNew ? -1 : id });
  }
  const isFull = holds.size >= limits.holdsMax || (state.context.exhausted & resourcesOfHold) !== 0;
  if (isFull || !state.hasRoomForKeys(newKeys) || !state.hasRoomFor(newBytes)) return failure("OVERLOADED");
  return state.context.takesOutcome(outcomeOf(amounts)) ? amounts : failure("VALUE_TOO_LARGE");
}

function add(
  state: State,
  operation: Hold,
  amounts: readonly FoundAmount[],
  lifetimeMs: number = operation.lifetimeMs,
): OutcomeValue {
  const { database, key: name, owner } = operation;
  const end = endIn(lifetimeMs, state);
  const fingerprint = fingerprintOf(operation);
  const ids = amounts.map(({ key, found }) => (found < 0 ? openWindow(state, database, key) : found));
  const held = amounts.map((amount, at) => marked(state, amount, ids[at] as number));
  const { spread } = operation;
  const user = ownerPrefix(operation.user);
  // By the clock, like its end. Otherwise it would soon look as old as the last stop, and be swept away as abandoned.
  const openedAtMs = state.context.doubtedMs || state.logTimeMs;
  state.holds.add(database, name, { owner, user, amounts: held, spread, openedAtMs, end, fingerprint }, ids);
  return outcomeOf(amounts);
}

function fingerprintOf(operation: Hold): SharedRequest {
  return operation.spread?.request ?? holdFingerprint(operation);
}

/** Returns the counter's entry id and the amount that can be held, or an error. */
function tryAmount(
  state: State,
  { database, upTo: isUpTo }: Hold,
  { key, delta: wanted }: Amount,
): { readonly id: number; readonly delta: Int64 } | OutcomeValue {
  const id = state.counters.lookup(database, key, 0, key.length);
  const delta = isUpTo ? upTo(state, { database, key }, id, wanted) : wanted;
  const refusal = delta === 0 ? "OUT_OF_BOUNDS" : refusalOfAdd(state, id, { database, key, delta });
  if (refusal !== null) return refusalOfAmount(state, id, { database, key, delta: wanted }, refusal);
  return refusalOfWindows(state, { database, key }, id) ?? { id, delta };
}

/** Each held window stays for as long as its holds do. So a key with very many closed windows gets no further held one. */
export function refusalOfWindows({ counters }: State, name: KeyName, id: number): OutcomeValue | undefined {
  if (!counters.rules.hasKeep || (id >= 0 && counters.isPresent(id) && counters.heldMark(id) !== null))
    return undefined;
  if (counters.windows.bytesOf(name) <= bookLimits.windowBytesMax) return undefined;
  return failure("INVALID_ARGUMENT", { type: "customer", key: refusedName(name.key), problem: "tooManyWindows" });
}

/**
 * Returns the first refusal in the order of shares. Several shards find refusals in this order, so a single shard must
 * report the same one. As in every command, lack of room counts only if nothing else is wrong.
 */
function firstRefusal(state: State, operation: Hold): OutcomeValue | undefined {
  if (operation.amounts.length === 1) return undefined;
  const inOrder = inOrderOfShares(operation.key, operation.amounts);
  const refusals = inOrder.map((amount) => tryAmount(state, operation, amount)).filter((tried) => "type" in tried);
  return refusals.find((refusal) => refusal.type === "error" && refusal.code !== "OVERLOADED") ?? refusals[0];
}

function inOrderOfShares<Each extends Amount>(id: Uint8Array, amounts: readonly Each[]): readonly Each[] {
  return sharesOfHold(id, amounts).flatMap((share) => share.amounts);
}

/** The reply: the amount held of each counter. With UPTO it may be less than was asked for. */
function outcomeOf(amounts: readonly Amount[]): OutcomeValue {
  return array(amounts.map(({ delta }) => integer(delta)));
}

/**
 * For a part, returns the open hold with its id if that is on this shard in one entry. A hold whose keys are on one
 * shard has parts only if a transaction over shards opened it, and its repetition may come in the other form.
 */
function findWhole({ holds }: State, { database, spread }: Hold): FoundHold | undefined {
  const id = spread?.type === "part" ? holds.find(database, spread.primary) : -1;
  return id >= 0 && holds.isWhole(id) ? holds.found(id) : undefined;
}

/**
 * Answers a repeated request. While the hold is open, the same request gets the same reply, unless a counter is gone
 * and its amount is no longer held.
 */
function answerAgain(state: State, id: number, operation: Hold, fingerprint: SharedRequest): OutcomeValue {
  const { holds } = state;
  if (!holds.isOf(id, fingerprint)) return mismatchedHold(holds.name(id));
  const held = heldFor(state, id, operation);
  if (held === undefined) return mismatchedHold(holds.name(id));
  const { database } = operation;
  const isGone = (amount: HeldAmount): boolean =>
    holds.isGone(database, amount.key, amount) &&
    endedWindowMs(state, { database, key: amount.key }, amount, holds.openedAtMs(id)) === 0;
  // Name the counter that several shards would find first.
  const gone = held.some(isGone) ? inOrderOfShares(operation.key, held).find(isGone) : undefined;
  if (gone !== undefined) return goneCounter("HOLD_ENDED", holds.name(id), gone.key);
  const outcome = array(held.map((amount) => integer(openedWith(amount))));
  return state.context.takesOutcome(outcome) ? outcome : failure("VALUE_TOO_LARGE");
}

/** Returns the amounts that a repeated operation names, in its order. Undefined if a part of the hold is not here. */
function heldFor(state: State, id: number, operation: Hold): readonly HeldAmount[] | undefined {
  const { holds } = state;
  const { amounts: own, spread } = holds.content(id);
  const isShare = operation.spread !== null;
  if (isShare && spread === null) {
    // Each share searches the whole hold, so the length of the request does not limit this work.
    spendOnHold(state, holds.found(id));
    return own.filter((amount) => operation.amounts.some(({ key }) => compareBytes(key, amount.key) === 0));
  }
  if (isShare || spread?.type !== "primary") return own;
  const all: HeldAmount[] = [];
  for (const { key, indexes } of [{ key: operation.key, indexes: spread.indexes }, ...spread.parts]) {
    const entry = holds.find(operation.database, key);
    if (entry < 0 || !holds.isPresent(entry) || !holds.isOpen(entry)) return undefined;
    for (const [at, amount] of holds.content(entry).amounts.entries()) all[indexes[at] as number] = amount;
  }
  return all;
}

function isValid({ limits }: State, { database, key: name, owner, lifetimeMs, amounts, spread }: Hold): boolean {
  const isPart = spread?.type === "part";
  return (
    database < databaseCount &&
    name.length > 0 &&
    (name[0] === partMark) === isPart &&
    (isPart ? spread.primary : name).length <= limits.holdNameBytesMax &&
    (owner?.length ?? 0) <= limits.holdNameBytesMax &&
    lifetimeMs > 0 &&
    lifetimeMs <= limits.holdLifetimeMaxMs &&
    (amounts.length > 0 || spread?.type === "primary") &&
    amounts.length <= limits.holdCountersMax &&
    amounts.reduce((sum, amount) => sum + amount.key.length, 0) <= limits.holdKeyBytesMax &&
    amounts.every(({ delta }) => delta !== 0) &&
    areDistinct(amounts)
  );
}

/** Up to this number, comparing all pairs is quicker than sorting. */
const fewAmountsMax = 8;

/** True if each counter is named once. */
export function areDistinct(amounts: readonly Amount[]): boolean {
  if (amounts.length <= fewAmountsMax) {
    const isFirst = ({ key }: Amount, at: number): boolean =>
      amounts.every(
        (other, index) => index >= at || other.key.length !== key.length || compareBytes(other.key, key) !== 0,
      );
    return amounts.every(isFirst);
  }
  const keys = amounts.map(({ key }) => key).sort(compareBytes);
  return keys.every((key, at) => at === 0 || compareBytes(keys[at - 1] as Uint8Array, key) !== 0);
}

/** Returns the fingerprint by which a repeated request for a hold is recognized. */
export function holdFingerprint({ lifetimeMs, owner, upTo: isUpTo, amounts }: Omit<Hold, "spread">): SharedRequest {
  const hash = new ContentHash();
  hash.start(fingerprintKind);
  hash.double(lifetimeMs);
  hash.word((isUpTo ? 1 : 0) + (owner === null ? 0 : 2));
  if (owner !== null) hash.bytes(owner);
  for (const { key, delta } of amounts) {
    hash.bytes(key);
    if (typeof delta === "bigint") hash.bigint(delta);
    else hash.double(delta);
  }
  hash.finish();
  return { low: hash.low, high: hash.high };
}

/** As much of `wanted` as the counter has left, perhaps 0. */
function upTo(state: State, { database, key }: KeyName, id: number, wanted: Int64): Int64 {
  const { counters } = state;
  const value = id >= 0 && counters.isPresent(id) ? counters.value(id) : firstValueOf(state, { database, key });
  if (typeof value === "object") return wanted; // Refused, because it is not an integer.
  const end = wanted > 0 ? maximumEnd : minimumEnd;
  const bound =
    id < 0 ? counters.rules.find(database, key)[end === minimumEnd ? "minimum" : "maximum"] : counters.limit(id, end);
  const limit = bound ?? (end === maximumEnd ? int64Max : int64Min);
  const room = BigInt(limit) - BigInt(value);
  if (wanted > 0 ? room >= wanted : room <= wanted) return wanted;
  return (wanted > 0 ? room <= 0n : room >= 0n) ? 0 : (int64FromBigInt(room) as Int64);
}

/**
 * Returns the amount with the mark of its counter. If the counter does not exist, or goes when it has drained, the mark
 * is null and the amount is held under the name.
 */
function marked(state: State, { key, delta }: Amount, id: number): HeldAmount {
  const { counters } = state;
  if (id < 0 || counters.rates.drains(id))
    return { key, delta, mark: null, windowEndMs: 0, afterGrant: 0, stream: null };
  const windowEndMs = isInWindow(state, id) ? Math.max(0, counters.expiresAt(id)) : 0;
  return { key, delta, mark: markOf(state, id), windowEndMs, afterGrant: counters.grants.lastClosed(id), stream: null };
}

/** Returns an amount that fits, in the form in which a hold takes it. */
export function reserve(state: State, database: number, amount: Amount): HeldAmount {
  const found = state.counters.find(database, amount.key);
  return marked(state, amount, found < 0 ? openWindow(state, database, amount.key) : found);
}

/** Creates a missing counter with its first value if its rule has windows, and allows that. Returns its id, or -1. */
function openWindow(state: State, database: number, key: Uint8Array): number {
  const { times, minimum, maximum } = state.counters.rules.find(database, key);
  const first = firstValueOf(state, { database, key });
  if (times === null || isOutside(first, minimum, maximum)) return -1;
  const id = ensureCounter(state, database, key);
  state.counters.write(id, first, state.lsn, state.index);
  return id;
}
