/** The operations that read and write whole values. */
import { codec, stringOfBytes } from "@quipu/core";
import { databaseCodec, expiryCodec, keyFields, listOf } from "@quipu/tables/common/codec-fields";
import { collectionValue } from "@quipu/tables/common/counter-entry";
import {
  array,
  failure,
  integer,
  nil,
  ok,
  one,
  outcomeBytes,
  type OutcomeValue,
  textOutcome,
  unmet,
  valueOutcome,
  zero,
} from "@quipu/tables/common/outcome";
import { entriesOfNew, type State } from "@quipu/tables/state";
import { changeExpiry, clearExpiry, keepExpiry, refusalOfExpiry, resolveExpiry } from "../access/apply-expiry.ts";
import { refusalOfStep, refusalOfWrite } from "../access/bounds.ts";
import { refusalOfRemoval, refusalOfValue } from "../access/hold-refusal.ts";
import { valueForRead } from "../access/grant-ends.ts";
import { findForRead } from "../access/overdue.ts";
import { renewKey } from "../access/put-content.ts";
import { storedForm } from "../access/steps.ts";
import { isExpiryInDoubt } from "../access/time-in-doubt.ts";
import { ensureCounter, refusalOfRules } from "../access/windows.ts";
import { formatDecimal } from "../common/decimal.ts";
import { allKeys, define, keysFields, oneKey, type OperationOf } from "./kind.ts";

/** GET: bytes | integer | nil. */
export const get = define("get", keyFields).reads({
  opcode: 64,
  returnsValues: () => true,
  keys: oneKey,
  evaluate(state, { database, key }) {
    const id = findForRead(state, database, key);
    return id < 0 ? nil : valueOutcome(valueForRead(state, id));
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
});

/** STRLEN, HSTRLEN: integer, the bytes of the value as text | nil. */
const lengthOf = define("lengthOf", keyFields).reads({
  opcode: 77,
  keys: oneKey,
  evaluate(state, { database, key }) {
    const id = findForRead(state, database, key);
    if (id < 0) return nil;
    const value = valueForRead(state, id);
    return integer((typeof value === "object" ? value : value.toString()).length);
  },
  hits: (outcome) => (outcome.type === "nil" ? 0 : 1),
});

/** GETRANGE: bytes. A key that does not exist counts as empty. */
const getRange = define("getRange", {
  ...keyFields,
  /** Both offsets are included. Negative ones count from the end. */
  start: codec.safeInteger,
  end: codec.safeInteger,
}).reads({
  opcode: 78,
  returnsValues: () => true,
  keys: oneKey,
  evaluate(state, { database, key, start, end }) {
    const id = findForRead(state, database, key);
    if (id < 0 || (start < 0 && start > end)) return textOutcome("");
    const value = valueForRead(state, id);
    const text = typeof value === "object" ? value : textOutcome(value.toString()).value;
    return valueOutcome(text.subarray(start, 1 + (end < 0 ? Math.max(0, text.length + end) : end)));
  },
});

/** MGET: array of bytes | integer | nil. */
export const getMany = define("getMany", keysFields).reads({
  opcode: 65,
  returnsValues: () => true,
  on: "anything",
  keys: allKeys,
  evaluate(state, { database, keys }, bytesMax, nowMs) {
    const items: OutcomeValue[] = [];
    let bytesLeft = bytesMax;
    for (const key of keys) {
      const found = get.evaluate(state, { type: "get", database, key }, bytesLeft, nowMs);
      // As in Redis, MGET returns nil for a collection.
      const item = found.type === "bytes" && found.value === collectionValue ? nil : found;
      bytesLeft -= outcomeBytes(item);
      if (bytesLeft < 0) return failure("VALUE_TOO_LARGE");
      items.push(item);
    }
    return array(items);
  },
  hits: (outcome) => (outcome.type === "array" ? outcome.items.filter(({ type }) => type !== "nil").length : 0),
});

/** GETDEL: value | nil | error HELD. */
const getAndDelete = define("getAndDelete", keyFields).writes({
  opcode: 20,
  returnsValues: () => true,
  keys: oneKey,
  apply(state, { database, key }) {
    const id = state.counters.find(database, key);
    if (id < 0) return nil;
    const held = refusalOfRemoval(state.counters, id);
    if (held !== undefined) return held;
    const value = valueOutcome(valueForRead(state, id));
    if (!state.context.takesOutcome(value)) return failure("VALUE_TOO_LARGE");
    state.counters.remove(id, state.lsn, state.index);
    return value;
  },
});

/** GETEX: value | nil. */
const getAndExpire = define("getAndExpire", { ...keyFields, expiry: expiryCodec }).writes({
  opcode: 21,
  returnsValues: () => true,
  dependsOnTime: isExpiryInDoubt,
  keys: oneKey,
  // The end of a window belongs to its rule, so this changes nothing there.
  keepsUsage: () => true,
  apply(state, { database, key, expiry }) {
    const { counters } = state;
    const id = counters.find(database, key);
    if (id < 0) return nil;
    const resolved = resolveExpiry(state, expiry);
    if (resolved === undefined) return failure("INVALID_ARGUMENT");
    const held = refusalOfExpiry(state, id, resolved);
    if (held !== undefined) return held;
    const value = valueOutcome(counters.value(id));
    if (!state.context.takesOutcome(value)) return failure("VALUE_TOO_LARGE");
    if (resolved === clearExpiry ? counters.expiresAt(id) >= 0 : resolved !== keepExpiry) {
      counters.setVersion(id, state.lsn, state.index);
      changeExpiry(state, id, resolved);
    }
    return value;
  },
});

/**
 * SET with all options, SETNX, SETEX, GETSET. returnPrevious: bytes/integer | nil; else ok | nil (condition failed).
 */
const set = define("set", {
  ...keyFields,
  value: codec.bytes,
  condition: codec.oneOf(["always", "ifAbsent", "ifPresent"]),
  returnPrevious: codec.flag,
  expiry: expiryCodec,
}).writes({
  opcode: 18,
  returnsValues: ({ returnPrevious }) => returnPrevious,
  on: ({ returnPrevious }) => (returnPrevious ? "string" : "anything"),
  dependsOnTime: isExpiryInDoubt,
  keys: oneKey,
  apply(state, { database, key, value: text, condition, returnPrevious, expiry }) {
    const { counters } = state;
    const tooLarge = state.refusalOfLength(key, text);
    if (tooLarge !== null) return failure(tooLarge);
    const found = counters.find(database, key);
    const previous = returnPrevious && found >= 0 ? valueOutcome(counters.value(found)) : nil;
    if (returnPrevious && !state.context.takesOutcome(previous)) return failure("VALUE_TOO_LARGE");
    if (condition === (found >= 0 ? "ifAbsent" : "ifPresent")) return unmet(previous);
    const value = storedForm(text);
    const expiresAtMs = resolveExpiry(state, expiry);
    if (expiresAtMs === undefined) return failure("INVALID_ARGUMENT");
    const refusal = refusalOfWrite(state, { database, key }, found, value);
    if (refusal !== null) return refusalOfValue(state, { database, key }, value, refusal);
    const held = refusalOfExpiry(state, found, expiresAtMs);
    if (held !== undefined) return held;
    const id = found >= 0 ? asString(state, found) : ensureCounter(state, database, key);
    counters.write(id, value, state.lsn, state.index);
    if (state.failpoint === "bounds-lost-on-set") {
      const rule = counters.keyRules.idOf(database, key);
      if (rule >= 0) counters.drop(rule);
    }
    changeExpiry(state, id, expiresAtMs);
    return returnPrevious ? previous : ok;
  },
});

/** Returns the entry that takes the new value of a key. A collection is replaced. */
function asString(state: State, id: number): number {
  return state.counters.collections.has(id) ? renewKey(state, id, "type") : id;
}

/** MSET: ok. MSETNX (ifNoneExists): integer 1 or 0. All or nothing: if a bound refuses one value, none is set. */
export const setMany = define("setMany", {
  database: databaseCodec,
  ifNoneExists: codec.flag,
  pairs: listOf(codec.struct({ key: codec.bytes, value: codec.bytes })),
}).writes({
  opcode: 19,
  on: "anything",
  keys: ({ pairs }, take) => pairs.forEach(({ key }) => take(key)),
  // MSETNX checks ONLYUP and KEEP itself, after it has checked that the keys are missing, because that is the order on several
  // shards.
  growsOnly: ({ ifNoneExists }) => ifNoneExists,
  apply(state, operation) {
    const { counters } = state;
    const { database, pairs, ifNoneExists } = operation;
    if (ifNoneExists && pairs.some(({ key }) => counters.find(database, key) >= 0)) return unmet(zero);
    const ruled = ifNoneExists
      ? refusalOfRules(
          state,
          pairs.map(({ key }) => ({ database, key })),
        )
      : undefined;
    if (ruled !== undefined) return failure(ruled);
    const refusal = refusalOf(state, operation);
    // Several shards check key by key, so the error is that of the refused key that is named first.
    if (refusal !== null) return refusalOf(state, { ...operation, pairs: pairsByKey(pairs).flat() }) ?? refusal;
    // Each pair was checked against the key's old value. If a key appears twice, the last value counts.
    for (const { key, value } of pairs) {
      const id = asString(state, ensureCounter(state, database, key));
      counters.write(id, storedForm(value), state.lsn, state.index);
      changeExpiry(state, id, clearExpiry);
    }
    return ifNoneExists ? one : ok;
  },
});

export type SetMany = OperationOf<typeof setMany>;

/** Groups the pairs by their key, in the order in which the keys first appear. */
export function pairsByKey(pairs: SetMany["pairs"]): readonly SetMany["pairs"][] {
  const byKey = new Map<string, SetMany["pairs"][number][]>();
  for (const pair of pairs) {
    const text = stringOfBytes(pair.key);
    if (byKey.get(text)?.push(pair) === undefined) byKey.set(text, [pair]);
  }
  return [...byKey.values()];
}

/** Checks each pair separately. Memory that other pairs free is not counted. */
function refusalOf(state: State, { database, pairs }: SetMany): OutcomeValue | null {
  const { counters } = state;
  let created = 0;
  let grownBytes = 0;
  for (const { key, value } of pairs) {
    const id = counters.find(database, key);
    const next = storedForm(value);
    const refusal = state.refusalOfLength(key, value) ?? refusalOfStep(counters, { database, key }, id, next);
    if (refusal !== null) return refusalOfValue(state, { database, key }, next, refusal);
    const valueBytes = typeof next === "object" ? next.length : 0;
    const entries = id < 0 ? entriesOfNew(database) : 0;
    created += entries;
    grownBytes += id < 0 ? entries * key.length + valueBytes : Math.max(0, valueBytes - counters.textBytes(id));
  }
  return state.hasRoomForKeys(created) && state.hasRoomFor(grownBytes) ? null : failure("OVERLOADED");
}

/**
 * The length in bytes up to which copying the current value costs no steps, so that no transaction is refused for a
 * short value.
 */
const shortBytesMax = 4_096;

/**
 * APPEND: integer, the new length. A key that does not exist counts as empty. Keeps the expiry. Text that is an integer
 * is stored as one, as by SET.
 */
const append = define("append", { ...keyFields, value: codec.bytes }).writes({
  opcode: 30,
  stepsMax: 32_768,
  keys: oneKey,
  apply(state, { database, key, value }) {
    const { counters } = state;
    const found = counters.find(database, key);
    const present = found < 0 ? new Uint8Array(0) : counters.value(found);
    const before = typeof present === "object" ? present : formatDecimal({ digits: BigInt(present), scale: 0 });
    if (before.length > shortBytesMax) state.budget.spend(before.length >> 5);
    const text = new Uint8Array(before.length + value.length);
    text.set(before);
    text.set(value, before.length);
    const next = storedForm(text);
    const refusal = state.refusalOfLength(key, text) ?? refusalOfWrite(state, { database, key }, found, next);
    if (refusal !== null) return refusalOfValue(state, { database, key }, next, refusal);
    counters.write(found >= 0 ? found : ensureCounter(state, database, key), next, state.lsn, state.index);
    return integer(text.length);
  },
});

export const stringKinds = [get, lengthOf, getRange, getMany, getAndDelete, getAndExpire, set, setMany, append];
