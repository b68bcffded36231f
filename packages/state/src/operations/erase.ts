/** Erases a customer (docs/design/books.md#erasing). */
import { codec, resultItems } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { keyFields } from "@quipu/tables/common/codec-fields";
import {
  companionDatabasesOf,
  periodDatabaseOf,
  ruleDatabaseOf,
  windowDatabaseOf,
} from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { array, failure, integer, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import { usedUpMark } from "@quipu/tables/counters/held-counters";
import { isOfCustomer } from "@quipu/tables/rules/period";
import type { State } from "@quipu/tables/state";
import { positionEnd } from "@quipu/tables/storage/slot-lists";
import { findForRead } from "../access/overdue.ts";
import { entriesFrom } from "../access/slot-entries.ts";
import { sortBytes } from "../common/sort-bytes.ts";
import type { WriteKind } from "./kind.ts";
import { ofCustomer, isValid, refusal, changeSteps, entriesOf, isBusy, keysOf, isKnown } from "./customer-keys.ts";

/** One step of erasing a customer that is too large for one command (docs/design/books.md#erasing). */
export interface EraseStep {
  /** A position in the customer's slot. The first pass only checks; in the second, {@link positionEnd} is added. */
  readonly cursor: number;
  /** The number of keys that the earlier steps have erased. */
  readonly erased: number;
  /** About how many keys of the slot to look at. */
  readonly count: number;
}

export interface Erase extends KeyName {
  readonly type: "erase";
  /** Absent to erase all at once. */
  readonly step?: EraseStep | undefined;
}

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
export const erase: WriteKind<Erase> = {
  ...ofCustomer,
  opcode: 58,
  mode: "write",
  isFinal: true,
  // It checks the rule of each key, and is the one way to drop what KEEP has kept.
  growsOnly: () => true,
  encoding: {
    ...keyFields,
    step: codec.optional(codec.struct<EraseStep>({ cursor: varint, erased: varint, count: varint })),
  },
  apply(state, operation) {
    const { database, key: name, step } = operation;
    if (!isValid(operation)) return failure("INVALID_ARGUMENT");
    if (step !== undefined) return eraseInStep(state, operation, step);
    const ids = [database, ...companionDatabasesOf(database)].flatMap((each) => entriesOf(state, name, each));
    state.budget.spend(ids.length * changeSteps);
    const keys = keysOf(state, ids, operation);
    const refused = refusalOfErasing(state, operation, [...keys, ...heldNamesOf(state, operation)]);
    if (refused !== undefined) return refused;
    if (isBusy(state, operation, false)) return refusal("CONFLICT", name, "busy");
    return integer(removeAll(state, database, ids, keys));
  },
};

function eraseInStep(state: State, operation: Erase, step: EraseStep): OutcomeValue {
  const [{ counters, intents, budget }, { database, key: name }, { cursor, count }] = [state, operation, step];
  const start = cursor % positionEnd;
  const databases = [database, ruleDatabaseOf(database), windowDatabaseOf(database)];
  const page = entriesFrom(state, databases, keySlot(name), start, { keys: Math.max(1, count), bytes: stepBytesMax });
  const own = page.entries.filter(({ key }) => isOfCustomer(name, key));
  const after = (erased: number): OutcomeValue =>
    array(resultItems("eraseStep", { cursor: cursor - start + page.end, erased }).map(integer));
  budget.spend(own.length * changeSteps);
  const isLast = page.end === positionEnd;
  // The periods go last, because the keys that an interruption leaves still follow them.
  const ids = [...own.map(({ id }) => id), ...(isLast ? entriesOf(state, name, periodDatabaseOf(database)) : [])];
  const keys = keysOf(state, ids, operation);
  const heldNames = isLast ? heldNamesOf(state, operation) : [];
  // The second pass checks again, so that a hold that was opened meanwhile keeps its counters.
  const refused = refusalOfErasing(state, operation, [...keys, ...heldNames]);
  if (refused !== undefined || !isPastChecks(operation)) return refused ?? after(0);
  if (own.some(({ key }) => intents.find(database, key)?.isOwned === true)) return refusal("CONFLICT", name, "busy");
  budget.spend(keys.reduce((sum, key) => sum + (counters.windows.bytesOf({ database, key }) >> 2), 0));
  const erased = Math.min(step.erased + removeAll(state, database, ids, keys), Number.MAX_SAFE_INTEGER);
  return isLast ? integer(erased) : after(erased);
}

/** The size of the keys after which a step ends, whatever its count. */
const stepBytesMax = 256 * 1024;

/** Removes the entries. Returns how many of their keys a client could see. */
function removeAll(state: State, database: number, ids: readonly number[], keys: readonly Uint8Array[]): number {
  const { length } = keys.filter((key) => isKnown(state, { database, key }));
  for (const id of ids) state.counters.remove(id, state.lsn, state.index, true);
  return length;
}

function mayOnlyGrow(state: State, { database, key }: KeyName): boolean {
  return state.counters.rules.inherited(database, key).onlyUp && findForRead(state, database, key) >= 0;
}

function refusalOfErasing(state: State, { database }: KeyName, keys: readonly Uint8Array[]): OutcomeValue | undefined {
  const { counters, budget } = state;
  for (const key of keys) {
    const id = counters.lookup(database, key, 0, key.length);
    budget.spend(changeSteps + (counters.windows.bytesOf({ database, key }) >> 2));
    const count = counters.windows
      .of({ database, key })
      .reduce((sum, { mark }) => sum + (mark === null ? 0 : counters.outliving.count({ database, key }, mark)), 0);
    // A stream that holds nothing at the moment is still running.
    const streams = counters.outliving.count({ database, key }, usedUpMark);
    const running = streams > 0 && isKnown(state, { database, key }) ? streams : 0;
    const holds = count + running + (id < 0 ? 0 : counters.held.holds(id));
    if (holds > 0) return failure("HELD", { type: "openHolds", key: refusedName(key), count: holds });
  }
  const growing = keys.find((key) => mayOnlyGrow(state, { database, key }));
  return growing && refusal("ONLY_UP", growing, "onlyUp");
}

/** Returns the missing keys of the customer under whose names holds have reserved. They are in no list of a slot. */
function heldNamesOf({ counters, budget }: State, { database, key: name }: KeyName): readonly Uint8Array[] {
  const ids = counters.heldNames.idsIn(database, keySlot(name));
  budget.spend(ids.reduce((sum, id) => sum + changeSteps + (counters.keyLength(id) >> 5), 0));
  return sortBytes(ids.map((id) => counters.key(id)).filter((key) => isOfCustomer(name, key)));
}
