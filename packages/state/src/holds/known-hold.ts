/** Finds the hold that a command names, and builds the errors of commands on holds. */
import { keySlot } from "@quipu/routing";
import { version2Level } from "@quipu/tables/common/feature-level";
import type { KeyName } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import {
  type FoundHold,
  type HoldContent,
  holdExpired,
  holdReleased,
  holdSettled,
  partMark,
  partsOf,
  type Portion,
  type Spread,
} from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";

export interface MayHaveExpired {
  /**
   * Set in all shares of a command if the coordinator has found the primary entry expired. The primary entry checks
   * that ({@link isAsAssumed}), and a part that has not heard of it yet expires first.
   */
  readonly hasExpired?: true | undefined;
}

/**
 * Finds a hold that is about to change, open or ended. First ends it if it is due, which can be left over if many holds
 * expired at once. Throws OutOfSteps.
 */
export function findHold(state: State, name: KeyName & MayHaveExpired): FoundHold | undefined {
  const { holds } = state;
  const { mayCostSteps } = state.counters.grants;
  const id = mayCostSteps || name.hasExpired ? holds.find(name.database, name.key) : -1;
  if (id >= 0 && mayCostSteps) state.budget.spend(holds.grantStepsOf(id));
  if (id >= 0 && name.hasExpired && holds.isOpen(id) && holds.isPart(id)) holds.expire(id, state.clockMs, state);
  return holds.lookUp(name.database, name.key, endHoldIfDue(state, name));
}

/** True if the command goes to all parts of the hold, and tells them correctly whether it has expired. */
export function isAsAssumed(
  { state }: FoundHold,
  spread: Spread | null,
  { parts, hasExpired }: MayHaveExpired & { readonly parts: number },
): boolean {
  return partsOf(spread) === parts && (parts === 0 || (state === holdExpired) === (hasExpired === true));
}

/** The content size in bytes up to which a hold costs no steps. Holds with a few counters are below it. */
const smallContentBytesMax = 256;
/** The most steps charged for the counters of a hold, besides those for long keys: the time for the most counters. */
const counterStepsMax = 6_000;
const counterStepsMaxOfVersion1 = 600;
/** The content of a full hold with keys of usual length. Longer keys cost more, because each is hashed several times. */
const usualContentBytesMax = 8_192;

/** True if commands on the hold cost steps. */
export function isLargeHold({ contentBytes }: FoundHold): boolean {
  return contentBytes > smallContentBytesMax;
}

/** About the most steps that {@link spendOnHold} charges. */
export const holdStepsMax = 42_000;

/**
 * Charges the steps for a hold's counters. Call it before a command visits counters that it does not name. Throws
 * OutOfSteps.
 */
export function spendOnHold(state: State, hold: FoundHold): void {
  state.budget.spend(stepsOfHold(state, hold));
}

export function stepsOfHold({ featureLevel }: State, { contentBytes: bytes }: FoundHold): number {
  if (bytes <= smallContentBytesMax) return 0;
  const ofLongKeys = Math.max(0, bytes - usualContentBytesMax) >> 2;
  const ofCounters =
    featureLevel < version2Level
      ? Math.min(bytes >> 1, counterStepsMaxOfVersion1)
      : Math.min(2 * bytes, counterStepsMax);
  return ofCounters + (bytes >> 5) + ofLongKeys;
}

export interface MayBeInBatch {
  /** Set while the batch is applied, and not encoded. */
  readonly isInBatch?: true;
}

/**
 * True if a batch must refuse the hold. A batch is not a cross-shard transaction, so it accepts a hold only if all its
 * counters are in the slot of its id. This also applies on a single shard, where a split could separate them.
 */
export function isTooWideForBatch(
  { amounts, spread }: HoldContent,
  { key, isInBatch }: KeyName & MayBeInBatch,
): boolean {
  if (isInBatch !== true) return false;
  const slot = keySlot(key);
  return partsOf(spread) > 0 || amounts.some((amount) => keySlot(amount.key) !== slot);
}

/**
 * Ends the hold with this id if it is due. Call it after a cross-shard transaction has removed its intent from the
 * name. Returns its entry in memory, or -1.
 */
export function endHoldIfDue(state: State, { database, key }: KeyName): number {
  const id = state.holds.size > 0 ? state.holds.find(database, key) : -1;
  return id >= 0 && state.holds.endIfDue(id, state) ? id : -1;
}

/** Returns the id that the client gave. For the name of a part, strips the hash tag in front. */
export function idOf(name: Uint8Array): Uint8Array {
  return name.slice(name[0] === partMark ? name.indexOf(closingBrace) + 1 : 0);
}

const closingBrace = 0x7d;

/** Returns the error for a hold with parts on other shards that did not get this command in the right form. */
export function spreadHold(name: Uint8Array): OutcomeValue {
  return failure("ABORTED", { type: "spreadHold", id: idOf(name) });
}

/** Returns the error for a request that reuses the id of an open hold with different arguments. */
export function mismatchedHold(name: Uint8Array): OutcomeValue {
  return failure("IDEMPOTENCY_MISMATCH", { type: "hold", id: idOf(name) });
}

/** Returns the error for a user who may write the id of a hold, but not all its counters. */
export function forbiddenHold(name: Uint8Array): OutcomeValue {
  return failure("NOT_PERMITTED", { type: "forbiddenHold", id: idOf(name) });
}

/** Returns the error for a hold that {@link findHold} does not find. */
export function unknownHold(name: Uint8Array): OutcomeValue {
  return failure("NO_HOLD", { type: "hold", id: idOf(name) });
}

/** Returns the error for a hold whose counter no longer exists. */
export function goneCounter(code: "HOLD_ENDED" | "GONE", name: Uint8Array, key: Uint8Array): OutcomeValue {
  return failure(code, { type: "goneCounter", id: idOf(name), key: refusedName(key) });
}

/**
 * Returns the end of the window that admitted an amount, if that has passed; otherwise 0. A newer rule or period may have ended
 * the window early, or have brought the first one.
 */
export function endedWindowMs(state: State, { database, key }: KeyName, portion: Portion, openedAtMs: number): number {
  const { windowEndMs } = portion;
  if (windowEndMs > 0 && windowEndMs <= state.logTimeMs) return windowEndMs;
  const times = state.counters.periods.timesFor(database, key);
  const first = times?.window.first;
  // A new period may have begun in the same millisecond as the hold.
  if (first?.startMs === openedAtMs && first.cutStartMs !== null) return openedAtMs;
  const endMs = times?.at(openedAtMs).endMs ?? 0;
  return endMs <= state.logTimeMs ? endMs : 0;
}

/** Returns HOLD_ENDED, with how and when the hold has ended. */
export function endedHold(name: Uint8Array, hold: FoundHold): OutcomeValue {
  return failure("HOLD_ENDED", { type: "endedHold", id: idOf(name), how: howEnded(hold), atMs: hold.expiresAtMs });
}

export function howEnded({ state }: FoundHold): "settled" | "released" | "expired" {
  return state === holdSettled ? "settled" : state === holdReleased ? "released" : "expired";
}
