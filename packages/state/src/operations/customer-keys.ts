/**
 * Finds the keys of a customer in their common slot (docs/design/books.md#customers). An operation that does so
 * has the customer's name as its `key`. It names no other keys, so it cannot be in a transaction over shards.
 */
import { stringOfBytes } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { systemDatabase } from "@quipu/tables/common/codec-fields";
import { isCustomerName } from "@quipu/tables/common/customer-name";
import type { CustomerProblem } from "@quipu/tables/common/error-detail";
import { version2Level } from "@quipu/tables/common/feature-level";
import { periodDatabaseOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { failure, type OutcomeValue, refusedName } from "@quipu/tables/common/outcome";
import { type StoredPeriod, windowOfPeriod } from "@quipu/tables/rules/period";
import { type Span, WindowTimes } from "@quipu/tables/rules/window";
import type { State } from "@quipu/tables/state";
import { listKeysMax } from "@quipu/tables/storage/slot-lists";
import { closedWindowsForRead, findForRead } from "../access/overdue.ts";
import { spendOnOthers } from "../access/steps.ts";
import { sortBytes } from "../common/sort-bytes.ts";
import { oneKey } from "./kind.ts";

export const ofCustomer = {
  on: "anything",
  stepsMax: Infinity,
  dependsOnTime: () => true,
  keys: oneKey,
  covers: "customer",
} as const;

export const isValid = ({ database, key }: KeyName): boolean => database < systemDatabase && isCustomerName(key);

export function refusal(
  code: "INVALID_ARGUMENT" | "ABORTED" | "ONLY_UP",
  key: Uint8Array,
  problem: CustomerProblem,
): OutcomeValue {
  return failure(code, { type: "customer", key: refusedName(key), problem });
}

/** Steps to check a key of the slot, and to change an entry. */
export const checkSteps = 3;
export const changeSteps = 20;

/** Returns the customer's live entries in one database, in an order that differs between replicas. Throws OutOfSteps. */
export function entriesOf(state: State, name: Uint8Array, database: number): readonly number[] {
  const { counters, budget } = state;
  // With one more entry than it has steps for, the search throws.
  if (state.featureLevel >= version2Level)
    return fewEntriesOf(state, name, database, Math.floor(budget.left / checkSteps)) as readonly number[];
  const [lists, slot] = [counters.slotLists(database), keySlot(name)];
  budget.spend(checkSteps * (1 + (lists?.sizeOf(slot) ?? 0)));
  budget.spend(stepsOfLengths(state, lists?.idsOf(slot) ?? []));
  return lists?.ofCustomer(name, Infinity) ?? [];
}

/** Like {@link entriesOf}, but returns undefined if there are more than `countMax`. */
export function fewEntriesOf(
  state: State,
  name: Uint8Array,
  database: number,
  countMax: number,
): readonly number[] | undefined {
  const lists = state.counters.slotLists(database);
  state.budget.spend(checkSteps * (1 + Math.min(lists?.sizeOf(keySlot(name)) ?? 0, listKeysMax)));
  const ids = lists === undefined ? [] : lists.ofCustomer(name, countMax);
  state.budget.spend(checkSteps * (ids?.length ?? countMax + 1) + stepsOfLengths(state, ids ?? []));
  return ids;
}

function stepsOfLengths({ counters }: State, ids: readonly number[]): number {
  return ids.reduce((sum, id) => sum + (counters.keyLength(id) >> 5), 0);
}

/** Returns the sorted names that have a period, among the customer's own and its longer ones. Throws OutOfSteps. */
export function namesWithPeriod(state: State, { database, key }: KeyName): readonly Uint8Array[] {
  return sortBytes(entriesOf(state, key, periodDatabaseOf(database)).map((id) => state.counters.key(id)));
}

/** True if a transaction over shards is in the way. The command has waited for those that were there when it came. */
export function isBusy(state: State, name: KeyName, admitsAdditions: boolean): boolean {
  const { intents } = state;
  if (intents.ownedCount === 0) return false;
  spendOnOthers(state, checkSteps * intents.ownedCount);
  return intents.ofCustomer(name).some((intent) => intent.isOwned && !(admitsAdditions && intent.admits("add")));
}

/** Returns the sorted keys of the entries that are no periods. */
export function keysOf({ counters }: State, ids: readonly number[], { database }: KeyName): readonly Uint8Array[] {
  const keys = ids.filter((id) => counters.database(id) !== periodDatabaseOf(database)).map((id) => counters.key(id));
  return sortBytes([...new Map(keys.map((key) => [stringOfBytes(key), key])).values()]);
}

/** False if all that the key has is due to be removed. */
export function isKnown(state: State, { database, key }: KeyName): boolean {
  if (findForRead(state, database, key) >= 0 || state.counters.keyRules.idOf(database, key) >= 0) return true;
  return closedWindowsForRead(state, { database, key }).some(({ used }) => used !== 0);
}

export function spanOf(stored: StoredPeriod, timeMs: number): Span {
  return new WindowTimes(windowOfPeriod(stored)).at(timeMs);
}
