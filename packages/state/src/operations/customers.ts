/**
 * The operations on all keys of a customer (docs/design/books.md#customers). `key` is the customer's name. They find its
 * keys by walking their common slot, so they cannot be undone, and are in no transaction over shards.
 */
import { codec, resultItems, stringOfBytes } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { keyFields, systemDatabase, userNameCodec } from "@quipu/tables/common/codec-fields";
import { collectionValue, companionContent } from "@quipu/tables/common/counter-entry";
import {
  companionDatabasesOf,
  periodDatabaseOf,
  ruleDatabaseOf,
  windowDatabaseOf,
} from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { bookLimits, grantLimits } from "@quipu/tables/common/limits";
import {
  array,
  bytes,
  type CustomerProblem,
  failure,
  integer,
  nil,
  outcomeBytes,
  type OutcomeValue,
  refusedName,
  textOutcome,
} from "@quipu/tables/common/outcome";
import { ownerPrefix } from "@quipu/tables/common/owners";
import { beginsWith, compareBytes } from "@quipu/tables/common/store-key";
import { keptCountOf } from "@quipu/tables/counters/closed-windows";
import { usedUpMark } from "@quipu/tables/counters/held-counters";
import { emptyReceipt, receiptEndMs, receiptName } from "@quipu/tables/holds/receipt";
import {
  encodePeriod,
  isCustomerName,
  isOfCustomer,
  type Period,
  periodCodec,
  prefixOfCustomer,
  type StoredPeriod,
  tagOf,
  windowOfPeriod,
} from "@quipu/tables/rules/period";
import type { EffectiveRule } from "@quipu/tables/rules/rule-set";
import {
  anchorAt,
  encodeWindow,
  endAfterChange,
  type FirstWindow,
  lengthMsOf,
  type Span,
  type Window,
  WindowTimes,
} from "@quipu/tables/rules/window";
import { hasEnded } from "@quipu/tables/rules/window-entry";
import { zoneRulesOf } from "@quipu/tables/rules/zone-rules";
import type { State } from "@quipu/tables/state";
import { positionEnd } from "@quipu/tables/storage/slot-lists";
import { findForRead, removeExpiredKey } from "../access/overdue.ts";
import { entriesFrom } from "../access/slot-entries.ts";
import { describeWindows, holdsInClosed, rangeCodec, type WindowRange, windowsOf } from "../access/window-history.ts";
import { sortBytes } from "../common/sort-bytes.ts";
import { info } from "./counters.ts";
import { type Kinds, oneKey, type ReadKind, type WriteKind } from "./kind.ts";

const ofCustomer = {
  level: 1,
  on: "anything",
  stepsMax: Infinity,
  dependsOnTime: () => true,
  keys: oneKey,
  covers: (name: KeyName, { database, key }: KeyName) =>
    database === name.database && isCustomerName(name.key) && isOfCustomer(name.key, key),
} as const;

const isValid = ({ database, key }: KeyName): boolean => database < systemDatabase && isCustomerName(key);

function refusal(
  code: "INVALID_ARGUMENT" | "CONFLICT" | "ONLY_UP",
  key: Uint8Array,
  problem: CustomerProblem,
): OutcomeValue {
  return failure(code, { type: "customer", key: refusedName(key), problem });
}

/** Steps to check a key of the slot, to change an entry, and to close a window. */
const checkSteps = 3;
const changeSteps = 20;
const closingSteps = 100;
const closedAtOnceMax = 500;

let scratch = new Uint8Array(256);

/** Returns the customer's live entries in one database, in an order that differs between replicas. Throws OutOfSteps. */
function entriesOf({ counters, budget }: State, name: Uint8Array, database: number): readonly number[] {
  const [lists, slot] = [counters.slotLists(database), keySlot(name)];
  budget.spend(checkSteps * (1 + (lists?.sizeOf(slot) ?? 0)));
  const ids = lists?.idsOf(slot) ?? [];
  budget.spend(ids.reduce((sum, id) => sum + (counters.keyLength(id) >> 5), 0));
  return ids.filter((id) => {
    const length = counters.keyLength(id);
    if (length > scratch.length) scratch = new Uint8Array(2 * length);
    counters.copyKey(id, scratch);
    return isOfCustomer(name, scratch.subarray(0, length));
  });
}

/** Returns the sorted names that have a period, among the customer's own and its longer ones. Throws OutOfSteps. */
function namesWithPeriod(state: State, { database, key }: KeyName): readonly Uint8Array[] {
  return sortBytes(entriesOf(state, key, periodDatabaseOf(database)).map((id) => state.counters.key(id)));
}

/** True if a transaction over shards is in the way. The command has waited for those that were there when it came. */
function isBusy({ intents, budget }: State, name: KeyName, admitsAdditions: boolean): boolean {
  if (intents.size === 0) return false;
  budget.spend(checkSteps * intents.size);
  for (const intent of intents.all())
    if (intent.isOwned && ofCustomer.covers(name, intent) && !(admitsAdditions && intent.admits("add"))) return true;
  return false;
}

/** Returns the rules with windows that keys of the customer can have, the longest windows first. */
function rulesOf({ counters: { rules }, budget }: State, { database, key }: KeyName): readonly EffectiveRule[] {
  const [prefix, tag] = [prefixOfCustomer(key), tagOf(key) as Uint8Array];
  budget.spend(checkSteps * rules.list.rules.length);
  const longer = rules.list.rules
    .filter((rule) => rule.database === database && beginsWith(rule.prefix, prefix))
    .filter((rule) => compareBytes(tagOf(rule.prefix) ?? tag, tag) === 0);
  const lengthOf = ({ window }: EffectiveRule): number => lengthMsOf(window as Window);
  return [prefix, ...longer.map((rule) => rule.prefix)]
    .map((each) => rules.given.ruleFor(database, each))
    .filter(({ window }) => window !== null)
    .sort((left, right) => lengthOf(right) - lengthOf(left));
}

/** What a change of the period affects. */
interface Affected {
  /** The entry with the customer's own period, or -1. */
  readonly entry: number;
  /** The entry with the period that its keys have so far: its own, that of a shorter prefix, or -1. */
  readonly source: number;
  /** Its keys with windows, unless a longer prefix has a period. */
  readonly keys: readonly Uint8Array[];
  /** Its current window. Undefined if it has never had a period or a window. */
  readonly current: Span | undefined;
  /** The earliest start of the current windows of its keys. */
  readonly startMs: number;
}

/** Throws OutOfSteps. */
function affectedBy(state: State, { database, key: name }: KeyName): Affected {
  const [{ counters, budget, logTimeMs }, { length }] = [state, prefixOfCustomer(name)];
  const { periods } = counters;
  const entry = counters.find(periodDatabaseOf(database), name);
  const source = periods.idFor(database, name);
  const isOwn = (key: Uint8Array): boolean => {
    const id = periods.idFor(database, key);
    const isLonger = id >= 0 && prefixOfCustomer(counters.key(id)).length > length;
    return !isLonger && counters.rules.inherited(database, key).times !== null;
  };
  const keysIn = (each: number): Uint8Array[] => {
    const ids = entriesOf(state, name, each);
    const overdue = state.hasOverdue ? ids.filter((id) => hasEnded(state, id)) : [];
    budget.spend(ids.length * changeSteps + overdue.length * closingSteps);
    return ids.map((id) => counters.key(id)).filter(isOwn);
  };
  const keys = keysIn(database);
  const windowOf = (key: Uint8Array): Span => (periods.timesFor(database, key) as WindowTimes).at(logTimeMs);
  // Without a period, its keys may have different windows. The one that ends last stands for all.
  const spans =
    entry >= 0
      ? [spanOf(periods.get(entry), logTimeMs)]
      : [...keys, ...keysIn(windowDatabaseOf(database))].map(windowOf);
  const [current] = spans.sort((left, right) => right.endMs - left.endMs || left.startMs - right.startMs);
  const startMs = spans.reduce((earliestMs, span) => Math.min(earliestMs, span.startMs), Infinity);
  return { entry, source, keys, current, startMs };
}

function spanOf(stored: StoredPeriod, timeMs: number): Span {
  return new WindowTimes(windowOfPeriod(stored)).at(timeMs);
}

/** Stores the period, and moves the end of the customer's live counters to `endMs`. Returns false if there is no room. Throws OutOfSteps. */
function putPeriod(
  state: State,
  name: KeyName,
  { entry, keys }: Affected,
  stored: StoredPeriod,
  endMs: number,
): boolean {
  const [{ counters, lsn, index }, { database, key }, packed] = [state, name, encodePeriod(stored)];
  if (state.refusalOfStoring(entry, database, key.length, packed) !== null) return false;
  // More counters than this stay overdue, and close like those at the end of any window.
  const closesAtOnce = endMs <= state.logTimeMs && keys.length <= closedAtOnceMax;
  if (closesAtOnce) state.budget.spend(keys.length * closingSteps);
  // A window that has ended must close under the period that it had.
  const live = keys.filter((each) => removeExpiredKey(state, database, each) >= 0);
  const id = counters.ensure(periodDatabaseOf(database), key);
  counters.write(id, collectionValue, lsn, index);
  counters.setCollection(id, companionContent(packed));
  for (const each of live) {
    const counter = counters.find(database, each);
    counters.setExpiry(counter, endMs);
    counters.setVersion(counter, lsn, index);
    if (closesAtOnce && !state.hasIntent(counter)) counters.remove(counter, lsn, index);
  }
  state.noteOverdue();
  return true;
}

/** True if one of these keys has ended, and stays only for a transaction that adds to it. */
function hasKeptKey(state: State, database: number, keys: readonly Uint8Array[]): boolean {
  if (state.intents.size === 0) return false;
  const ids = keys.map((key) => state.counters.find(database, key));
  return ids.some((id) => state.hasIntent(id) && hasEnded(state, id));
}

function periodOutcome(isNew: boolean, { startMs, endMs }: Span): OutcomeValue {
  return array(resultItems("period", { isNew: Number(isNew), startMs, endMs }).map(integer));
}

export interface SetPeriod extends KeyName {
  readonly type: "setPeriod";
  readonly period: Period;
}

/**
 * Q.PERIOD: gives all keys of a customer that have windows these ones. The result `period` of `resultFields` | error. The
 * current window keeps its use, and ends as after a change of a rule (`endAfterChange`).
 */
export const setPeriod: WriteKind<SetPeriod> = {
  ...ofCustomer,
  opcode: 48,
  mode: "write",
  isFinal: true,
  growsOnly: () => true,
  encoding: { ...keyFields, period: periodCodec },
  apply(state, operation) {
    const [{ counters, logTimeMs }, { database, key, period }] = [state, operation];
    if (!isValid(operation)) return failure("INVALID_ARGUMENT");
    const rules = rulesOf(state, operation);
    if (rules.length === 0) return refusal("INVALID_ARGUMENT", key, "noWindows");
    if (rules.some((rule) => keptCountOf(rule, lengthMsOf(period)) > bookLimits.keepMax))
      return refusal("INVALID_ARGUMENT", key, "tooShort");
    // Numbers that may only grow must not start again more often than their rule says.
    if (rules.some(({ onlyUp, window }) => onlyUp && lengthMsOf(period) < lengthMsOf(window as Window)))
      return refusal("ONLY_UP", key, "onlyUp");
    const affected = affectedBy(state, operation);
    const [{ entry, current }, regular] = [affected, { period, first: null }];
    const before = entry < 0 ? undefined : counters.periods.get(entry);
    if (before !== undefined && compareBytes(encodePeriod({ ...before, first: null }), encodePeriod(regular)) === 0)
      return periodOutcome(false, current as Span);
    if (isBusy(state, operation, true) || hasKeptKey(state, database, affected.keys))
      return refusal("CONFLICT", key, "busy");
    const first: FirstWindow | undefined = current && {
      startMs: affected.startMs,
      endMs: endAfterChange(windowOfPeriod(regular), current, logTimeMs, before?.period),
      cutStartMs: before?.first?.startMs === current.startMs ? before.first.cutStartMs : null,
    };
    const span = first ?? spanOf(regular, logTimeMs);
    const isStored = putPeriod(state, operation, affected, { period, first: first ?? null }, span.endMs);
    return isStored ? periodOutcome(true, span) : failure("OVERLOADED");
  },
};

export interface NewPeriod extends KeyName {
  readonly type: "newPeriod";
  readonly id: Uint8Array;
  /** The user toward whose limit of idempotency keys the id counts. */
  readonly user?: string | undefined;
}

/**
 * Q.NEWPERIOD: closes the windows of a customer, and anchors its period at the current time, once for each id. The result
 * `period` of `resultFields` | error. A customer without a period gets the length and the zone of its rule.
 */
export const newPeriod: WriteKind<NewPeriod> = {
  ...ofCustomer,
  opcode: 49,
  mode: "write",
  isFinal: true,
  growsOnly: () => true,
  encoding: { ...keyFields, id: codec.bytes, user: codec.optional(userNameCodec) },
  apply(state, operation) {
    const [{ counters, holds, logTimeMs }, { database, key, id }] = [state, operation];
    if (!isValid(operation) || id.length === 0 || id.length > grantLimits.idBytesMax)
      return failure("INVALID_ARGUMENT");
    const [rule] = rulesOf(state, operation);
    if (rule === undefined) return refusal("INVALID_ARGUMENT", key, "noWindows");
    const affected = affectedBy(state, operation);
    const { source, keys } = affected;
    const before = {
      period: source < 0 ? periodOf(rule.window as Window) : counters.periods.get(source).period,
      first: null,
    };
    const current = affected.current ?? spanOf(before, logTimeMs);
    const receipt = { database, key: receiptName("period", key, id) };
    if (holds.receipt(receipt) !== undefined) return periodOutcome(false, current);
    // Q.CUSTOMER shows such a period for this name too, so the caller would believe that its windows have closed.
    const [longer] = affected.entry < 0 ? namesWithPeriod(state, operation) : [];
    if (longer !== undefined) return refusal("INVALID_ARGUMENT", longer, "longerName");
    const inOrder = sortBytes([...keys]);
    // Numbers that may only grow must not start again before their time.
    const growing = inOrder.find((each) => counters.rules.inherited(database, each).onlyUp);
    if (growing !== undefined) return refusal("ONLY_UP", growing, "onlyUp");
    const full = inOrder.find((each) => counters.windows.bytesOf({ database, key: each }) > bookLimits.windowBytesMax);
    if (full !== undefined) return refusal("INVALID_ARGUMENT", full, "tooManyWindows");
    const early = inOrder.find((each) => wouldCloseTwice(state, { database, key: each }));
    if (early !== undefined) return refusal("CONFLICT", early, "justClosed");
    if (isBusy(state, operation, true) || hasKeptKey(state, database, keys)) return refusal("CONFLICT", key, "busy");
    const period = { ...before.period, anchorMs: anchorAt(windowOfPeriod(before), logTimeMs) };
    const { endMs } = spanOf({ period, first: null }, logTimeMs);
    const first = { startMs: logTimeMs, endMs, cutStartMs: Math.min(affected.startMs, current.startMs) };
    if (
      state.context.isExhausted("idempotencyKeys") ||
      !putPeriod(state, operation, affected, { period, first }, logTimeMs)
    )
      return failure("OVERLOADED");
    holds.putReceipt(receipt, emptyReceipt, ownerPrefix(operation.user), receiptEndMs(logTimeMs, Infinity));
    return periodOutcome(true, first);
  },
};

/** True if the key has a live counter, and a window that has ended in this millisecond. Throws OutOfSteps. */
function wouldCloseTwice(state: State, name: KeyName): boolean {
  const { windows } = state.counters;
  state.budget.spend(windows.bytesOf(name) >> 3);
  return windows.of(name).at(-1)?.endMs === state.logTimeMs && findForRead(state, name.database, name.key) >= 0;
}

function periodOf({ unit, count, anchorMs, zone, offsets }: Window): Period {
  return { unit, count, anchorMs, zone, zoneRules: zoneRulesOf(offsets) };
}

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

/** Returns the sorted keys of the entries that are no periods. */
function keysOf({ counters }: State, ids: readonly number[], { database }: KeyName): readonly Uint8Array[] {
  const keys = ids.filter((id) => counters.database(id) !== periodDatabaseOf(database)).map((id) => counters.key(id));
  return sortBytes([...new Map(keys.map((key) => [stringOfBytes(key), key])).values()]);
}

/** False if all that the key has is due to be removed. */
function isKnown(state: State, { database, key }: KeyName): boolean {
  const { counters, logTimeMs } = state;
  if (findForRead(state, database, key) >= 0 || counters.keyRules.idOf(database, key) >= 0) return true;
  const id = counters.find(database, key);
  if (id >= 0 && counters.windows.isKept(id) && counters.value(id) !== 0) return true;
  return counters.windows
    .of({ database, key })
    .some(({ mark, used, untilMs }) => (mark === null ? untilMs > logTimeMs : used !== 0));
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

export interface Customer extends KeyName {
  readonly type: "customer";
  readonly range: WindowRange;
}

/** Q.CUSTOMER: the result `customer` of `resultFields`. Its period is a window that `decodeWindow` reads. */
export const customer: ReadKind<Customer> = {
  ...ofCustomer,
  opcode: 97,
  mode: "read",
  encoding: { ...keyFields, range: rangeCodec },
  evaluate(state, operation, bytesMax, nowMs) {
    const [{ counters }, { database, key: name, range }] = [state, operation];
    if (!isValid(operation)) return failure("INVALID_ARGUMENT");
    const ids = [database, ruleDatabaseOf(database), windowDatabaseOf(database)].flatMap((each) =>
      entriesOf(state, name, each),
    );
    state.budget.spend(ids.length * 2 * changeSteps);
    const all = keysOf(state, ids, operation)
      .map((key) => windowsOf(state, { database, key }, range, nowMs))
      .filter((each) => each.windows.length > 0 || isKnown(state, each));
    const holdIds = holdsInClosed(state, all);
    const keys = all.map((each) => {
      const id = findForRead(state, database, each.key);
      const type = id < 0 ? "none" : counters.collections.typeOf(id);
      const isCounter = id < 0 || counters.isInteger(id);
      const fields = {
        ...describeWindows(each, holdIds),
        type: textOutcome(type),
        info: isCounter ? info.evaluate(state, { type: "info", database, key: each.key }, bytesMax, nowMs) : nil,
      };
      return array(resultItems("customerKey", fields));
    });
    const outcome = array(resultItems("customer", { ...periodFields(state, operation, nowMs), keys: array(keys) }));
    return outcomeBytes(outcome) > bytesMax ? failure("VALUE_TOO_LARGE") : outcome;
  },
};

/** Describes the period that the customer has, or else the one of its first longer name. */
function periodFields(
  state: State,
  { database, key }: KeyName,
  nowMs: number,
): Readonly<Record<"periodOf" | "period" | "startMs" | "endMs", OutcomeValue>> {
  const { counters } = state;
  const longer = namesWithPeriod(state, { database, key });
  const [id = -1] = [key, ...longer].map((each) => counters.periods.idFor(database, each)).filter((each) => each >= 0);
  if (id < 0) return { periodOf: nil, period: nil, startMs: nil, endMs: nil };
  const stored = counters.periods.get(id);
  const { startMs, endMs } = spanOf(stored, nowMs);
  return {
    periodOf: bytes(counters.key(id)),
    period: shownPeriod(stored),
    startMs: integer(startMs),
    endMs: integer(endMs),
  };
}

/** Returns the period as a window that `decodeWindow` reads. It has only the first offset of its zone. */
export function shownPeriod(stored: StoredPeriod): OutcomeValue {
  const window = windowOfPeriod(stored);
  return bytes(encodeWindow({ ...window, offsets: window.offsets.slice(0, 1) }));
}

export type CustomerKind = typeof setPeriod | typeof newPeriod | typeof erase | typeof customer;

export const customerKinds: Kinds<CustomerKind> = { setPeriod, newPeriod, erase, customer };
