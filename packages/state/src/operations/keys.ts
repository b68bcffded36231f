/** The operations on keys with any value: existence, expiry, deletion, size. */
import { codec, int64Parse } from "@quipu/core";
import { keyFields, timedExpiryCodec } from "@quipu/tables/common/codec-fields";
import { keyTypes } from "@quipu/tables/common/counter-entry";
import { fieldOf } from "@quipu/tables/common/field-name";
import { positionText } from "@quipu/tables/common/keys";
import {
  array,
  failure,
  integer,
  isZero,
  nil,
  one,
  type OutcomeValue,
  textOutcome,
  unmet,
  zero,
} from "@quipu/tables/common/outcome";
import { compareBytes } from "@quipu/tables/common/store-key";
import { pageEndSteps, pageOf } from "@quipu/tables/counters/key-page";
import type { KeyStore } from "@quipu/tables/counters/key-store";
import { expiresAt } from "@quipu/tables/rules/window-entry";
import type { State } from "@quipu/tables/state";
import { changeExpiry, clearExpiry, refusalOfExpiry, resolveExpiry } from "../access/apply-expiry.ts";
import { refusalOfRemoval } from "../access/hold-refusal.ts";
import { listSteps, slotPageKeys } from "../access/key-search.ts";
import { findForRead } from "../access/overdue.ts";
import { isExpiryInDoubt } from "../access/time-in-doubt.ts";
import { versionAt } from "../access/version.ts";
import { pageBytesMax } from "./databases.ts";
import { allKeys, define, keysFields, oneKey } from "./kind.ts";

/** EXISTS, TOUCH: integer; a key named twice counts twice. */
export const exists = define("exists", keysFields).reads({
  opcode: 66,
  on: "anything",
  keys: allKeys,
  evaluate: (state, { database, keys }) => integer(keys.filter((key) => findForRead(state, database, key) >= 0).length),
  hits: (outcome) => (outcome.type === "integer" ? Number(outcome.value) : 0),
});

/** TYPE: integer 0 if the key does not exist, otherwise one more than the index in `keyTypes`. */
const typeOf = define("typeOf", keyFields).reads({
  opcode: 67,
  on: "anything",
  keys: oneKey,
  evaluate(state, { database, key }) {
    const id = findForRead(state, database, key);
    if (id < 0) return zero;
    return integer(1 + keyTypes.indexOf(state.counters.collections.typeOf(id)));
  },
  hits: (outcome) => (isZero(outcome) ? 0 : 1),
});

/**
 * Reads the version of a key for WATCH: bytes, `lsn-index`. The version of a missing key is the position of its last
 * removal (removals.ts).
 */
const versionOf = define("versionOf", keyFields).reads({
  opcode: 74,
  on: "anything",
  keys: oneKey,
  evaluate(state, name) {
    const { lsn, index } = versionAt(state, name);
    return textOutcome(positionText(lsn, index));
  },
});

const noKey = -2;
const noExpiry = -1;

/**
 * TTL, PTTL (remaining), EXPIRETIME, PEXPIRETIME (absolute): integer ms or s; -2 no key, -1 no expiry. Seconds round as
 * Redis rounds them: half up.
 */
const timeToLive = define("timeToLive", { ...keyFields, unit: codec.oneOf(["ms", "s"]), absolute: codec.flag }).reads({
  opcode: 68,
  on: "anything",
  dependsOnTime: (state, { database, key, absolute }) => !absolute && hasExpiry(state, database, key),
  keys: oneKey,
  evaluate(state, { database, key, unit, absolute }, _, nowMs) {
    const id = findForRead(state, database, key);
    if (id < 0) return integer(noKey);
    const timeMs = expiresAt(state, id);
    if (timeMs < 0) return integer(noExpiry);
    // An expired key may still exist until the next record, or while it has an intent. Its remaining time is then 0,
    // because negative numbers have other meanings.
    const ms = absolute ? timeMs : Math.max(0, timeMs - nowMs());
    return integer(unit === "ms" ? ms : Math.floor((ms + 500) / 1000));
  },
  hits: (outcome) => (outcome.type === "integer" && outcome.value === noKey ? 0 : 1),
});

/** True if the key exists and expires. */
export function hasExpiry(state: State, database: number, key: Uint8Array): boolean {
  const id = findForRead(state, database, key);
  return id >= 0 && expiresAt(state, id) >= 0;
}

/** Redis' NX, XX, GT and LT. XX can be combined with GT or LT. No expiry counts as infinite. */
export interface ExpireConditions {
  readonly ifNone: boolean;
  readonly ifSome: boolean;
  readonly ifLater: boolean;
  readonly ifEarlier: boolean;
}

/**
 * EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT: integer 1 or 0. If the time has come already, deletes the key and returns 1, as
 * in Redis.
 */
const expire = define("expire", {
  ...keyFields,
  expiry: timedExpiryCodec,
  conditions: codec.bits(["ifNone", "ifSome", "ifLater", "ifEarlier"]),
}).writes({
  opcode: 23,
  on: "anything",
  dependsOnTime: isExpiryInDoubt,
  keys: oneKey,
  // The end of a window belongs to its rule, so this changes nothing there.
  keepsUsage: () => true,
  apply(state, { database, key, expiry, conditions }) {
    const { counters } = state;
    const id = counters.find(database, key);
    if (id < 0) return zero;
    const timeMs = resolveExpiry(state, expiry);
    if (timeMs === undefined) return failure("INVALID_ARGUMENT");
    if (!conditionsHold(conditions, counters.expiresAt(id), timeMs)) return zero;
    const held = refusalOfExpiry(state, id, timeMs);
    if (held !== undefined) return held;
    counters.setVersion(id, state.lsn, state.index);
    changeExpiry(state, id, timeMs);
    return one;
  },
});

/**
 * True if the conditions allow the new expiry. `present` is -1 if the key does not expire, which counts as later than
 * any time.
 */
function conditionsHold(conditions: ExpireConditions, present: number, timeMs: number): boolean {
  if (conditions.ifNone && present >= 0) return false;
  if (conditions.ifSome && present < 0) return false;
  if (conditions.ifLater && (present < 0 || timeMs <= present)) return false;
  return !(conditions.ifEarlier && present >= 0 && timeMs >= present);
}

/** PERSIST: integer 1 or 0. */
const persist = define("persist", keyFields).writes({
  opcode: 24,
  on: "anything",
  keys: oneKey,
  growsOnly: () => true,
  apply(state, { database, key }) {
    const { counters } = state;
    const id = counters.find(database, key);
    if (id < 0 || counters.expiresAt(id) < 0) return zero;
    changeExpiry(state, id, clearExpiry);
    counters.setVersion(id, state.lsn, state.index);
    return one;
  },
});

/** DEL, UNLINK: integer, how many existed | error HELD. */
export const deleteKeys = define("delete", keysFields).writes({
  opcode: 22,
  on: "anything",
  keys: allKeys,
  apply(state, { database, keys }) {
    for (const key of keys) {
      const held = refusalOfRemoval(state.counters, state.counters.find(database, key));
      if (held !== undefined) return held;
    }
    let removed = 0;
    for (const key of keys) {
      const id = state.counters.find(database, key);
      if (id < 0) continue;
      state.counters.remove(id, state.lsn, state.index);
      removed++;
    }
    return integer(removed);
  },
});

/**
 * DELEX with a condition: integer 1 if the key was deleted, otherwise 0. A key that does not exist meets no condition.
 */
const deleteIf = define("deleteIf", {
  ...keyFields,
  value: codec.bytes,
  /** True if the key must have this value; false if it must have a different one. */
  isEqual: codec.flag,
}).writes({
  opcode: 31,
  keys: oneKey,
  apply({ counters, lsn, index }, { database, key, value, isEqual }) {
    const found = counters.find(database, key);
    if (found < 0) return unmet(zero);
    const held = counters.value(found);
    const isHeld = typeof held === "object" ? compareBytes(held, value) === 0 : held === int64Parse(value);
    if (isHeld !== isEqual) return unmet(zero);
    const refused = refusalOfRemoval(counters, found);
    if (refused !== undefined) return refused;
    counters.remove(found, lsn, index);
    return one;
  },
});

/**
 * Measures the size of a value, for tools that search for large keys: nil, or array [kind, fields, measured fields,
 * their bytes, the longest]. Kind 0 is an integer; the others are those of TYPE. The fields of a set are its pages. Only some
 * fields of a large hash are measured.
 */
const measure = define("measure", keyFields).reads({
  opcode: 103,
  on: "anything",
  stepsMax: pageEndSteps + slotPageKeys * listSteps,
  keys: oneKey,
  evaluate(state, { database, key }) {
    const { counters } = state;
    const id = findForRead(state, database, key);
    if (id < 0) return nil;
    const kind = counters.isInteger(id) ? 0 : 1 + keyTypes.indexOf(counters.collections.typeOf(id));
    if (!counters.fields.hasFields(id)) {
      const bytes = valueBytes(counters, id);
      return numbers(kind, 0, 0, bytes, bytes);
    }
    const { fields } = counters;
    const room = { keys: slotPageKeys, bytes: pageBytesMax, isEmpty: true };
    const { ids } = pageOf(state, fields.lists, fields.listOf(id), 0, room);
    state.budget.spend(ids.length * listSteps);
    let [bytes, longest] = [0, 0];
    for (const each of ids) {
      const [name, value] = [fieldOf(counters.key(each)).length, valueBytes(counters, each)];
      bytes += name + value;
      longest = Math.max(longest, name, value);
    }
    return numbers(kind, fields.count(id), ids.length, bytes, longest);
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
});

/** Integers are stored in the entry itself. */
function valueBytes(counters: KeyStore, id: number): number {
  return counters.isInteger(id) ? 0 : counters.textBytes(id);
}

function numbers(...values: readonly number[]): OutcomeValue {
  return array(values.map(integer));
}

export const keyKinds = [exists, typeOf, versionOf, timeToLive, expire, persist, deleteKeys, deleteIf, measure];
