/** Finds the hold that a command names, and builds the errors of commands on holds. */
import { keySlot } from "@quipu/routing";
import type { KeyName } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue } from "@quipu/tables/common/outcome";
import { holdReleased, holdSettled, type HoldState, partMark, partsOf } from "@quipu/tables/holds/hold";
import type { State } from "@quipu/tables/state";

/**
 * Returns the entry id of a hold in memory, or -1. First ends the hold if it is due, which can be left over if
 * many holds expired at once.
 */
export function findHold(state: State, database: number, name: Uint8Array): number {
  const id = state.holds.find(database, name);
  return id >= 0 && state.holds.endIfDue(id, state) ? id : -1;
}

/** The content size in bytes up to which a hold costs no steps. Holds with a few counters are below it. */
const smallContentBytesMax = 256;
/**
 * The most steps charged for the counters of a hold, besides those for long keys. A full batch of the SDK has enough
 * steps for each of its holds.
 */
const counterStepsMax = 600;
/** The content of a full hold with keys of usual length. Longer keys cost more, because each is hashed several times. */
const usualContentBytesMax = 8_192;

/** True if commands on the hold cost steps. */
export function isLargeHold({ holds }: State, id: number): boolean {
  return holds.contentBytes(id) > smallContentBytesMax;
}

/** About the most steps that {@link spendOnHold} charges. */
export const holdStepsMax = 36_000;

/**
 * Charges the steps for a hold's counters. Call it before a command visits counters that it does not name. Throws
 * OutOfSteps.
 */
export function spendOnHold({ holds, budget }: State, id: number): void {
  const bytes = holds.contentBytes(id);
  if (bytes <= smallContentBytesMax) return;
  const ofLongKeys = Math.max(0, bytes - usualContentBytesMax) >> 2;
  budget.spend(Math.min(bytes >> 1, counterStepsMax) + (bytes >> 5) + ofLongKeys);
}

export interface MayBeInBatch {
  /** Set while the batch is applied, and not encoded. */
  readonly isInBatch?: true;
}

/**
 * True if a batch must refuse the hold. A batch is not a cross-shard transaction, so it accepts a hold only if all its
 * counters are in the slot of its id. This also applies on a single shard, where a split could separate them. The hold
 * must have its content.
 */
export function isTooWideForBatch({ holds }: State, id: number, { key, isInBatch }: KeyName & MayBeInBatch): boolean {
  if (isInBatch !== true) return false;
  const { amounts, spread } = holds.content(id);
  const slot = keySlot(key);
  return partsOf(spread) > 0 || amounts.some((amount) => keySlot(amount.key) !== slot);
}

/**
 * Ends the hold with this id if it is due. Call it after a cross-shard transaction has removed its intent from the
 * name.
 */
export function endHoldIfDue(state: State, { database, key }: KeyName): void {
  if (state.holds.size > 0) findHold(state, database, key);
}

/** Returns the id that the client gave. For the name of a part, strips the hash tag in front. */
export function idOf(name: Uint8Array): Uint8Array {
  return name.slice(name[0] === partMark ? name.indexOf(closingBrace) + 1 : 0);
}

const closingBrace = 0x7d;

/** Returns the error for a hold with parts on other shards that did not get this command. */
export function spreadHold(name: Uint8Array): OutcomeValue {
  return failure("CONFLICT", { type: "spreadHold", id: idOf(name) });
}

/** Returns the error for a request that reuses the id of an open hold with different arguments. */
export function mismatchedHold(name: Uint8Array): OutcomeValue {
  return failure("IDEMPOTENCY_MISMATCH", { type: "hold", id: idOf(name) });
}

/** Returns the error for a user who may write the id of a hold, but not all its counters. */
export function forbiddenHold(name: Uint8Array): OutcomeValue {
  return failure("NOT_PERMITTED", { type: "forbiddenHold", id: idOf(name) });
}

/** Returns HOLD_ENDED if a hold that {@link findHold} does not find was settled or released, otherwise undefined. */
export function closedHold({ holds }: State, { database, key }: KeyName): OutcomeValue | undefined {
  const closed = holds.closed.find(database, key);
  return closed && ended(key, closed.state, closed.endedAtMs);
}

/** Returns the error for a hold that {@link findHold} does not find. */
export function unknownHold(state: State, name: KeyName): OutcomeValue {
  return closedHold(state, name) ?? failure("NO_HOLD", { type: "hold", id: idOf(name.key) });
}

/** Returns the error for an open hold whose counter no longer exists. */
export function goneCounter(name: Uint8Array, key: Uint8Array): OutcomeValue {
  return failure("HOLD_ENDED", { type: "goneCounter", id: idOf(name), key: key.slice() });
}

/** Returns HOLD_ENDED for entry `id`, with how and when the hold has ended. */
export function endedHold({ holds }: State, id: number): OutcomeValue {
  return ended(holds.name(id), holds.state(id), holds.endsAtMs(id));
}

function ended(name: Uint8Array, state: HoldState, atMs: number): OutcomeValue {
  const how = state === holdSettled ? "settled" : state === holdReleased ? "released" : "expired";
  return failure("HOLD_ENDED", { type: "endedHold", id: idOf(name), how, atMs });
}
