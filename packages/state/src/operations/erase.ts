/** Erases a customer (docs/design/books.md#erasing). */
import { codec, resultItems } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { keyFields } from "@quipu/tables/common/codec-fields";
import { isOfCustomer } from "@quipu/tables/common/customer-name";
import { version2Level } from "@quipu/tables/common/feature-level";
import { periodDatabaseOf, planDatabaseOf, ruleDatabaseOf, windowDatabaseOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { array, failure, integer, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import type { State } from "@quipu/tables/state";
import { positionEnd } from "@quipu/tables/storage/slot-lists";
import { findForRead } from "../access/overdue.ts";
import { entriesFrom } from "../access/slot-entries.ts";
import { spendOnOthers } from "../access/steps.ts";
import { changeSteps, fewEntriesOf, isBusy, isKnown, isValid, keysOf, ofCustomer, refusal } from "./customer-keys.ts";
import { define, type OperationOf } from "./kind.ts";

/** Says where erasing goes on. Each command handles one page of the customer's keys. */
export interface EraseStep {
  /**
   * A position in the slot, plus {@link positionEnd} for each pass that is done. The first pass checks the keys, the second
   * removes them, and the third removes the periods.
   */
  readonly cursor: number;
  /** The number of keys that the earlier steps have erased. */
  readonly erased: number;
  /** About how many keys to look at. Below feature level 3, those of others in the slot count too. */
  readonly count: number;
}

/** The first page is large, because a customer that fits into it is erased atomically. */
export const firstEraseStep: EraseStep = { cursor: 0, erased: 0, count: 2_048 };
/** The size of the keys after which a page ends, whatever its count. */
const pageBytesMax = 256 * 1024;
const periodsCursor = 2 * positionEnd;

/** True if the customer has passed all checks, so that earlier steps may have erased some of it. */
export const isPastChecks = ({ step }: Erase): boolean => step !== undefined && step.cursor >= positionEnd;

/** True if the outcome is no reply to the request, which goes on. An idempotency key does not store it. */
export function isStillErasing(operation: Erase, outcome: OutcomeValue): boolean {
  if (outcome.type !== "error") return outcome.type === "array";
  return outcome.code === "TOO_MANY_STEPS" || isPastChecks(operation);
}

const { varint } = codec;

/**
 * Q.ERASE: removes the keys of a customer with their grants, rules and closed windows, and its period. integer, the number
 * of keys that had any of that | the result `eraseStep` of `resultFields`, for all steps but the last | error HELD, ONLY_UP.
 * The ids of grants, new periods and requests stay.
 */
export const erase = define("erase", {
  ...keyFields,
  /** Default: {@link firstEraseStep}. */
  step: codec.optional(codec.struct<EraseStep>({ cursor: varint, erased: varint, count: varint })),
}).writes({
  ...ofCustomer,
  opcode: 58,
  isFinal: true,
  // It checks the rule of each key, and is the one way to drop what KEEP has kept.
  growsOnly: () => true,
  apply(state, operation) {
    if (!isValid(operation)) return failure("INVALID_ARGUMENT");
    const [{ counters, budget }, { database, step = firstEraseStep }] = [state, operation];
    const [{ cursor }, start] = [step, step.cursor % positionEnd];
    const databases = cursor < periodsCursor ? [database, ruleDatabaseOf(database), windowDatabaseOf(database)] : [];
    const page = pageOf(state, operation, databases, start);
    const keys = keysOf(state, page.ids, operation);
    // The second pass checks again, so that a hold that was opened meanwhile keeps its counters.
    const refused = refusalOfErasing(state, operation, keys);
    if (refused !== undefined) return refused;
    const isLast = page.end === positionEnd;
    // If the first page is the only one, all is checked.
    if (!isPastChecks(operation) && !(cursor === 0 && isLast)) return goOnAt(page.end, 0);
    // The periods go last, because the keys that an interruption leaves still follow them.
    const periodDatabases = isLast ? [periodDatabaseOf(database), planDatabaseOf(database)] : [];
    const periods = pageOf(state, operation, periodDatabases, cursor < periodsCursor ? 0 : start);
    budget.spend(keys.reduce((sum, key) => sum + (counters.windows.bytesOf({ database, key }) >> 2), 0));
    const known = keys.filter((key) => isKnown(state, { database, key }));
    const erased = Math.min(step.erased + known.length, Number.MAX_SAFE_INTEGER);
    for (const id of [...page.ids, ...periods.ids]) counters.remove(id, state.lsn, state.index, true);
    for (const key of keys) counters.windows.eraseHeld({ database, key });
    if (!isLast) return goOnAt(positionEnd + page.end, erased);
    return periods.end < positionEnd ? goOnAt(periodsCursor + periods.end, erased) : integer(erased);
  },
});

export type Erase = OperationOf<typeof erase>;

function goOnAt(cursor: number, erased: number): OutcomeValue {
  return array(resultItems("eraseStep", { cursor, erased }).map(integer));
}

/** Returns one page of the customer's entries, or all if they are few, and the position after that. Throws OutOfSteps. */
function pageOf(
  state: State,
  { key: name, step = firstEraseStep }: Erase,
  databases: readonly number[],
  start: number,
): { readonly ids: readonly number[]; readonly end: number } {
  const room = { keys: Math.max(1, step.count), bytes: pageBytesMax };
  const usesIndex = state.featureLevel >= version2Level;
  if (start === 0 && usesIndex) {
    const own = databases.map((database) => fewEntriesOf(state, name, database, room.keys));
    if (own.every((ids) => ids !== undefined)) {
      const ids = own.flat();
      state.budget.spend(3 * changeSteps * ids.length);
      return { ids, end: positionEnd };
    }
  }
  const { entries, end } = entriesFrom(state, databases, keySlot(name), start, room, usesIndex ? name : undefined);
  const ids = entries.filter(({ key }) => isOfCustomer(name, key)).map(({ id }) => id);
  state.budget.spend(2 * changeSteps * ids.length);
  return { ids, end };
}

/** `keys` are the sorted keys of a page. Throws OutOfSteps. */
function refusalOfErasing(state: State, operation: Erase, keys: readonly Uint8Array[]): OutcomeValue | undefined {
  const [{ counters, intents }, { database, key: name, step = firstEraseStep }] = [state, operation];
  const held = refusalOfHolds(state, operation, keys);
  if (held !== undefined) return held;
  const growing = keys.find(
    (key) => counters.rules.inherited(database, key).onlyUp && findForRead(state, database, key) >= 0,
  );
  if (growing !== undefined) return refusal("ONLY_UP", growing, "onlyUp");
  // Later steps mind only their own keys, or they would hardly all find a moment without a transaction.
  const isInUse =
    step.cursor === 0
      ? isBusy(state, operation, false)
      : keys.some((key) => intents.find(database, key)?.isOwned === true);
  return isInUse ? refusal("ABORTED", name, "busy") : undefined;
}

/** Names the first key with open holds, among `keys` and those that no page has, because their counters are missing. */
function refusalOfHolds(state: State, customer: KeyName, keys: readonly Uint8Array[]): OutcomeValue | undefined {
  const { counters } = state;
  const holdsOn = (key: Uint8Array): number => {
    const id = counters.lookup(customer.database, key, 0, key.length);
    return id < 0 ? 0 : counters.held.holds(id);
  };
  const outliving = counters.outlivingOf(customer);
  const sizes = [counters.heldNames.sizeOfSlot(customer), counters.outliving.sizeOfSlot(customer)];
  spendOnOthers(
    state,
    sizes.reduce((sum, size) => sum + changeSteps * size.keys + size.keyBlocks, 0),
  );
  const missing = [...counters.heldNames.ofCustomer(customer), ...outliving.map(({ key }) => key)];
  const held = [...missing, ...keys.filter((key) => holdsOn(key) > 0)];
  if (held.length === 0) return undefined;
  const first = held.reduce((least, key) => (compareBytes(key, least) < 0 ? key : least));
  const own = outliving.filter(({ key }) => compareBytes(key, first) === 0);
  const count = own.reduce((sum, { holds }) => sum + holds, holdsOn(first));
  return failure("HELD", { type: "openHolds", key: refusedName(first), count });
}
