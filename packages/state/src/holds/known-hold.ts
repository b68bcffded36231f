/** Finds the hold that a command names, and says why an ended one is refused. */
import { keySlot } from "@quipu/routing";
import type { KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { failure } from "../common/outcomes.ts";
import { holdReleased, holdSettled, partMark, partsOf } from "../tables/holds/hold.ts";
import type { State } from "../tables/state.ts";

/** The entry of a hold, open or ended, or -1. If many holds end at once, this one may still have to be ended. */
export function findHold(state: State, database: number, name: Uint8Array): number {
  const id = state.holds.find(database, name);
  return id >= 0 && state.holds.endIfDue(id, state) ? id : -1;
}

/** Holds with a few counters have no more content than this, and take no steps. */
const smallContentBytesMax = 256;
/** Steps for the counters of a hold, besides those for long keys. A full batch of the SDK has enough for each of its holds. */
const counterStepsMax = 600;

/** Call this before a command goes through the counters of a hold that it does not name. Throws OutOfSteps. */
export function spendOnHold({ holds, budget }: State, id: number): void {
  const bytes = holds.contentBytes(id);
  if (bytes > smallContentBytesMax) budget.spend(Math.min(bytes >> 1, counterStepsMax) + (bytes >> 5));
}

export interface MayBeInBatch {
  /** Set while the batch is applied, and not encoded. */
  readonly isInBatch?: true;
}

/**
 * A batch is no transaction over shards, so it takes a hold only if all its counters are in the slot of its id. That is so on one shard too,
 * where a split could part them. The hold must have its content.
 */
export function isTooWideForBatch({ holds }: State, id: number, { key, isInBatch }: KeyName & MayBeInBatch): boolean {
  if (isInBatch !== true) return false;
  const { amounts, spread } = holds.content(id);
  const slot = keySlot(key);
  return partsOf(spread) > 0 || amounts.some((amount) => keySlot(amount.key) !== slot);
}

/** A transaction over shards no longer claims this name. If it was the id of a hold whose time is over, that ends now. */
export function endHoldIfDue(state: State, { database, key }: KeyName): void {
  if (state.holds.size > 0) findHold(state, database, key);
}

/** The id that the client gave, also for the name of a part, which has a hash tag in front. */
export function idOf(name: Uint8Array): Uint8Array {
  return name.slice(name[0] === partMark ? name.indexOf(closingBrace) + 1 : 0);
}

const closingBrace = 0x7d;

/** The hold has parts on other shards, which did not get this command. */
export function spreadHold(name: Uint8Array): OutcomeValue {
  return failure("CONFLICT", { type: "spreadHold", id: idOf(name) });
}

export function mismatchedHold(name: Uint8Array): OutcomeValue {
  return failure("IDEMPOTENCY_MISMATCH", { type: "hold", id: idOf(name) });
}

/** The user may write the id, but not all counters of the hold. */
export function forbiddenHold(name: Uint8Array): OutcomeValue {
  return failure("NOT_PERMITTED", { type: "forbiddenHold", id: idOf(name) });
}

export function unknownHold(name: Uint8Array): OutcomeValue {
  return failure("NO_HOLD", { type: "hold", id: idOf(name) });
}

/** The hold is open, but holds nothing of this counter any more. */
export function goneCounter(name: Uint8Array, key: Uint8Array): OutcomeValue {
  return failure("HOLD_ENDED", { type: "goneCounter", id: idOf(name), key: key.slice() });
}

export function endedHold({ holds }: State, id: number): OutcomeValue {
  const state = holds.state(id);
  const how = state === holdSettled ? "settled" : state === holdReleased ? "released" : "expired";
  return failure("HOLD_ENDED", { type: "endedHold", id: idOf(holds.name(id)), how, atMs: holds.endsAtMs(id) });
}
