/** Sets a customer's period, renews its zone, and starts a new one (docs/design/books.md#customers). */
import { codec, resultItems } from "@quipu/core";
import { keyFields, userNameCodec } from "@quipu/tables/common/codec-fields";
import { collectionValue, companionContent } from "@quipu/tables/common/counter-entry";
import { prefixOfCustomer, tagOf } from "@quipu/tables/common/customer-name";
import { version2Level } from "@quipu/tables/common/feature-level";
import { periodDatabaseOf, windowDatabaseOf } from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import { bookLimits, grantLimits } from "@quipu/tables/common/limits";
import { array, failure, integer, type OutcomeValue } from "@quipu/tables/common/outcome";
import { ownerPrefix } from "@quipu/tables/common/owners";
import { beginsWith, compareBytes } from "@quipu/tables/common/store-key";
import { keptCountOf } from "@quipu/tables/counters/closed-windows";
import { emptyReceipt, receiptEndMs, receiptName } from "@quipu/tables/holds/receipt";
import { encodePeriod, type Period, periodCodec, type StoredPeriod, windowOfPeriod } from "@quipu/tables/rules/period";
import type { EffectiveRule } from "@quipu/tables/rules/rule-set";
import {
  anchorAt,
  endAfterChange,
  type FirstWindow,
  isSameWindow,
  lengthMsOf,
  type Span,
  type Window,
  WindowTimes,
} from "@quipu/tables/rules/window";
import { hasEnded } from "@quipu/tables/rules/window-entry";
import { zoneRulesOf } from "@quipu/tables/rules/zone-rules";
import type { State } from "@quipu/tables/state";
import { closedWindowsForRead, findForRead, removeExpiredKey } from "../access/overdue.ts";
import { sortBytes } from "../common/sort-bytes.ts";
import { define, type OperationOf } from "./kind.ts";
import {
  ofCustomer,
  isValid,
  refusal,
  checkSteps,
  changeSteps,
  entriesOf,
  namesWithPeriod,
  isBusy,
  spanOf,
} from "./customer-keys.ts";

/** Steps to close a window. */
const closingSteps = 100;
const closedAtOnceMax = 500;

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
    .filter(({ times }) => times?.followsPeriod !== false)
    .filter(({ window }) => window !== null && window.fromFirstUse !== true)
    .sort((left, right) => lengthOf(right) - lengthOf(left));
}

/** What a change of the period affects. */
interface Affected {
  /** The entry with the customer's own period, or -1. */
  readonly entry: number;
  /** The entry with the period that its keys have so far: its own, that of a shorter prefix, or -1. */
  readonly source: number;
  /** See `StoredPeriod.meantForMs`. It never grows, so that no key loses its period. */
  readonly meantForMs: number | undefined;
  /** The keys that follow its period: those with long enough windows, unless a longer prefix has a period. */
  readonly keys: readonly Uint8Array[];
  /** Those keys, and the ones that only have closed windows. Empty if it has its own period. */
  readonly known: readonly Uint8Array[];
  /** Its current window. Undefined if it has never had a period or a window. */
  readonly current: Span | undefined;
  /** The earliest start of the current windows of its keys. */
  readonly startMs: number;
}

/** `lengthMs` is the length of the new period or of the customer's longest rule, whichever is shorter. Throws OutOfSteps. */
function affectedBy(state: State, { database, key: name }: KeyName, lengthMs: number): Affected {
  const [{ counters, budget, logTimeMs }, { length }] = [state, prefixOfCustomer(name)];
  const { periods } = counters;
  const entry = counters.find(periodDatabaseOf(database), name);
  const source = periods.idFor(database, name);
  const earlierMs = source < 0 ? Infinity : periods.get(source).meantForMs;
  const isForAll = earlierMs === undefined || state.featureLevel < version2Level;
  const meantForMs = isForAll ? undefined : Math.min(earlierMs, lengthMs);
  const isOwn = (key: Uint8Array): boolean => {
    const id = periods.idFor(database, key);
    const isLonger = id >= 0 && prefixOfCustomer(counters.key(id)).length > length;
    const { times } = counters.rules.inherited(database, key);
    return !isLonger && times !== null && periods.follows(database, times, meantForMs, () => name);
  };
  const keysIn = (each: number): Uint8Array[] => {
    const ids = entriesOf(state, name, each);
    const overdue = state.hasOverdue ? ids.filter((id) => hasEnded(state, id)) : [];
    budget.spend(ids.length * changeSteps + overdue.length * closingSteps);
    return ids.map((id) => counters.key(id)).filter(isOwn);
  };
  const keys = keysIn(database);
  const windowOf = (key: Uint8Array): Span => (periods.timesFor(database, key) as WindowTimes).at(logTimeMs);
  const known = entry >= 0 ? [] : [...keys, ...keysIn(windowDatabaseOf(database))];
  // Without a period, its keys may have different windows. The one that ends last stands for all.
  const spans =
    entry >= 0
      ? [spanOf(periods.get(entry), logTimeMs)]
      : known.filter((key) => outlastsOverdue(state, { database, key })).map(windowOf);
  const [current] = spans.sort((left, right) => right.endMs - left.endMs || left.startMs - right.startMs);
  const startMs = spans.reduce((earliestMs, span) => Math.min(earliestMs, span.startMs), Infinity);
  return { entry, source, meantForMs, keys, known, current, startMs };
}

/**
 * True if a key that has an entry keeps its counter or a closed window once all that is overdue has been removed. Throws
 * OutOfSteps.
 */
function outlastsOverdue(state: State, name: KeyName): boolean {
  const { counters, logTimeMs } = state;
  if (!state.hasOverdue || findForRead(state, name.database, name.key) >= 0) return true;
  const list = counters.find(windowDatabaseOf(name.database), name.key);
  if (list >= 0 && counters.expiresAt(list) > logTimeMs) return true;
  state.budget.spend(counters.windows.bytesOf(name) >> 3);
  return closedWindowsForRead(state, name).length > 0;
}

/** Stores the period, and moves the end of the customer's live counters to `endMs`. Returns false if there is no room. Throws OutOfSteps. */
function putPeriod(
  state: State,
  name: KeyName,
  { entry, keys, meantForMs }: Affected,
  stored: StoredPeriod,
  endMs: number,
): boolean {
  const [{ counters, lsn, index }, { database, key }, packed] = [state, name, encodePeriod({ ...stored, meantForMs })];
  if (state.refusalOfStoring(entry, database, key.length, packed) !== null) return false;
  // More counters than this stay overdue, and close like those at the end of any window.
  const closesAtOnce = endMs <= state.logTimeMs && keys.length <= closedAtOnceMax;
  if (closesAtOnce) state.budget.spend(keys.length * closingSteps);
  const late = state.hasOverdue ? keysWithLateWindows(state, name, keys) : [];
  // A window that has ended must close under the period that it had, and one that is due must be checked under it.
  const live = keys.filter((each) => removeExpiredKey(state, database, each) >= 0);
  for (const each of late) counters.windows.checkIfDue({ database, key: each }, state);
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

/** Returns the customer's keys whose closed windows are due, or may be once their counter closes. Throws OutOfSteps. */
function keysWithLateWindows(
  state: State,
  { database, key: name }: KeyName,
  keys: readonly Uint8Array[],
): Uint8Array[] {
  const { counters, budget, logTimeMs } = state;
  const lists = entriesOf(state, name, windowDatabaseOf(database)).filter((id) => counters.expiresAt(id) <= logTimeMs);
  const late = [...lists.map((id) => counters.key(id)), ...keys.filter((key) => findForRead(state, database, key) < 0)];
  budget.spend(late.reduce((sum, key) => sum + (counters.windows.bytesOf({ database, key }) >> 3), 0));
  return late;
}

/** True if one of these keys has ended, and stays only for a transaction that adds to it. */
function hasKeptKey(state: State, database: number, keys: readonly Uint8Array[]): boolean {
  if (state.intents.size === 0) return false;
  const ids = keys.map((key) => state.counters.find(database, key));
  return ids.some((id) => state.hasIntent(id) && hasEnded(state, id));
}

/**
 * True if the period starts a subscription, and does not move the billing day of a customer who has had the rule's
 * windows so far. Throws OutOfSteps.
 */
function isSignUp(state: State, { database, period }: SetPeriod, { source, known, startMs }: Affected): boolean {
  if (source >= 0 || state.featureLevel < version2Level) return false;
  if (period.anchorMs >= anchorAt(windowOfPeriod({ period, first: null }), startMs)) return true;
  return known.every((key) => {
    state.budget.spend(state.counters.windows.bytesOf({ database, key }) >> 3);
    return closedWindowsForRead(state, { database, key }).every(({ used }) => used === 0);
  });
}

function periodOutcome(isNew: boolean, { startMs, endMs }: Span): OutcomeValue {
  return array(resultItems("period", { isNew: Number(isNew), startMs, endMs }).map(integer));
}

/**
 * Q.PERIOD: gives the keys of a customer that have windows these ones. The result `period` of `resultFields` | error. The
 * current window keeps its use, and ends as after a change of a rule (`endAfterChange`). After a sign-up, it lasts at least
 * as long as the first period, or a call that came just before would give that period's limit twice.
 */
export const setPeriod = define("setPeriod", { ...keyFields, period: periodCodec }).writes({
  ...ofCustomer,
  opcode: 48,
  isFinal: true,
  growsOnly: () => true,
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
    const longest = rules[0]?.window as Window;
    const affected = affectedBy(state, operation, Math.min(lengthMsOf(period), lengthMsOf(longest)));
    const [{ entry, current }, regular] = [affected, { period, first: null }];
    const before = entry < 0 ? undefined : counters.periods.get(entry);
    if (
      before !== undefined &&
      compareBytes(encodePeriod({ period: before.period, first: null }), encodePeriod(regular)) === 0
    )
      return periodOutcome(false, current as Span);
    if (isBusy(state, operation, true) || hasKeptKey(state, database, affected.keys))
      return refusal("ABORTED", key, "busy");
    const first: FirstWindow | undefined = current && {
      startMs: affected.startMs,
      endMs: Math.max(
        endAfterChange(windowOfPeriod(regular), current, logTimeMs, before?.period),
        isSignUp(state, operation, affected) ? spanOf(regular, logTimeMs).endMs : 0,
      ),
      cutStartMs: before?.first?.startMs === current.startMs ? before.first.cutStartMs : null,
    };
    const span = first ?? spanOf(regular, logTimeMs);
    const isStored = putPeriod(state, operation, affected, { period, first: first ?? null }, span.endMs);
    return isStored ? periodOutcome(true, span) : failure("OVERLOADED");
  },
});

type SetPeriod = OperationOf<typeof setPeriod>;

/**
 * Gives a customer's period newer rules of its zone, from its next window on. integer: 0 if the customer no longer has this
 * period, otherwise 1 | error.
 */
export const renewZone = define("renewZone", {
  ...keyFields,
  /** The customer's period, with the new rules of its zone. */
  period: periodCodec,
}).writes({
  ...ofCustomer,
  opcode: 39,
  level: version2Level,
  isFinal: true,
  growsOnly: () => true,
  apply(state, operation) {
    const { database, key, period } = operation;
    if (!isValid(operation)) return failure("INVALID_ARGUMENT");
    const entry = state.counters.find(periodDatabaseOf(database), key);
    const before = entry < 0 ? undefined : state.counters.periods.get(entry);
    if (before === undefined || !isSameWindow(before.period, period)) return integer(0);
    const affected = affectedBy(state, operation, Infinity);
    if (isBusy(state, operation, true) || hasKeptKey(state, database, affected.keys))
      return refusal("ABORTED", key, "busy");
    const { startMs, endMs } = spanOf(before, state.logTimeMs);
    const first = { startMs, endMs, cutStartMs: before.first?.startMs === startMs ? before.first.cutStartMs : null };
    return putPeriod(state, operation, affected, { period, first }, endMs) ? integer(1) : failure("OVERLOADED");
  },
});

/**
 * Q.NEWPERIOD: closes the windows of a customer, and anchors its period at the current time, once for each id. The result
 * `period` of `resultFields` | error. A customer without a period gets the length and the zone of its rule.
 */
export const newPeriod = define("newPeriod", {
  ...keyFields,
  id: codec.bytes,
  /** The user toward whose limit of idempotency keys the id counts. */
  user: codec.optional(userNameCodec),
}).writes({
  ...ofCustomer,
  opcode: 49,
  isFinal: true,
  growsOnly: () => true,
  apply(state, operation) {
    const [{ counters, holds, logTimeMs }, { database, key, id }] = [state, operation];
    if (!isValid(operation) || id.length === 0 || id.length > grantLimits.idBytesMax)
      return failure("INVALID_ARGUMENT");
    const [rule] = rulesOf(state, operation);
    if (rule === undefined) return refusal("INVALID_ARGUMENT", key, "noWindows");
    const affected = affectedBy(state, operation, lengthMsOf(rule.window as Window));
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
    if (early !== undefined) return refusal("ABORTED", early, "justClosed");
    if (isBusy(state, operation, true) || hasKeptKey(state, database, keys)) return refusal("ABORTED", key, "busy");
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
});

/** True if the key has a live counter, and a window that has ended in this millisecond. Throws OutOfSteps. */
function wouldCloseTwice(state: State, name: KeyName): boolean {
  const { windows } = state.counters;
  state.budget.spend(windows.bytesOf(name) >> 3);
  return windows.of(name).at(-1)?.endMs === state.logTimeMs && findForRead(state, name.database, name.key) >= 0;
}

function periodOf({ unit, count, anchorMs, zone, offsets }: Window): Period {
  return { unit, count, anchorMs, zone, zoneRules: zoneRulesOf(offsets) };
}
