/**
 * Applies runs of equal additions: the hot path. It works on the bytes of the record, without an object for each
 * command.
 */
import { type ByteReader, DecodeError, type ErrorCode, type Int64, int64Add } from "@quipu/core";
import { databaseCount } from "@quipu/tables/common/codec-fields";
import { maximumEnd, minimumEnd } from "@quipu/tables/common/counter-entry";
import {
  clientDatabaseOf,
  clientKeyOf,
  firstFieldDatabase,
  hashKeyEnd,
  hashKeyStart,
  isFieldDatabase,
} from "@quipu/tables/common/field-name";
import type { KeyName } from "@quipu/tables/common/keys";
import type { OutcomeValue, RunOutcome } from "@quipu/tables/common/outcome";
import { type EffectiveRule, keepsWindows } from "@quipu/tables/rules/rule-set";
import type { State } from "@quipu/tables/state";
import { admittedOf, afterSteps, refusalOf } from "../common/fold.ts";
import { isOutside } from "./bounds.ts";
import { firstValueOf } from "./first-value.ts";
import { detailOfRefusal } from "./hold-refusal.ts";
import { isKeyInDoubt, timeInDoubt } from "./time-in-doubt.ts";
import { createCounter } from "./windows.ts";

/** Applies the run whose opcode was just read. Takes `count` indexes from state.index + 1. Throws DecodeError. */
export function applyEncodedRun(state: State, reader: ByteReader, run: RunOutcome, hash?: number): void {
  const database = reader.u8();
  if (database >= databaseCount && !isFieldDatabase(database)) throw new DecodeError(`no database ${database}`);
  const count = reader.u32();
  if (count === 0) throw new DecodeError("an empty run");
  const delta = reader.int64();
  const length = reader.skipBytes();
  applyRun(state, database, reader.source, reader.position - length, reader.position, delta, count, run, hash);
}

/**
 * Applies `count` additions of `delta` to the key `bytes[start, end)`. `hash` is the hash code of the key, if known.
 */
export function applyRun(
  state: State,
  database: number,
  bytes: Uint8Array,
  start: number,
  end: number,
  delta: Int64,
  count: number,
  run: RunOutcome,
  hash?: number,
): void {
  const { counters } = state;
  const before = state.index;
  state.index += count;
  run.delta = delta;
  run.count = count;
  run.admitted = 0;
  run.first = 0;
  run.detail = undefined;
  if (end - start > state.limits.keyBytesMax) return refuse(run, "KEY_TOO_LARGE");
  if (state.context.doubtedMs !== 0 && isKeyInDoubt(state, { database, key: bytes.subarray(start, end) })) {
    run.detail = timeInDoubt.detail;
    return refuse(run, timeInDoubt.code);
  }
  if (database >= firstFieldDatabase && isOfKeptHash(state, database, bytes, start, end)) return refuse(run, "KEPT");
  if (database >= firstFieldDatabase && isFieldUnderRate(state, database, bytes, start, end)) {
    run.detail = notACounter.detail;
    return refuse(run, notACounter.code);
  }
  const found = counters.lookup(database, bytes, start, end, hash);
  const isPresent = found >= 0 && counters.isPresent(found);
  if (isPresent && !counters.isInteger(found)) return refuseValue(state, run, found);
  if (!isPresent && database >= firstFieldDatabase && !mayCreate(state, database, bytes, start, end)) {
    return refuse(run, "WRONG_TYPE");
  }
  let value = isPresent ? (counters.value(found) as Int64) : 0;
  if (!isPresent && counters.rules.floors.length > 0) {
    value = firstValueOf(state, { database, key: bytes.subarray(start, end) });
    // The table can insert only the key that it looked up last.
    counters.lookup(database, bytes, start, end, hash);
  }
  const isLimited = counters.rules.has(database) || (found >= 0 && counters.isLimitedItself(found));
  const admitted = isLimited
    ? admittedWithin(state, ruleAt(state, found, database, bytes, start, end), found, value, delta, count)
    : admittedOf(value, delta, count, null, null);
  if (admitted < count) {
    run.rejection = isLimited
      ? refusalWithin(state, ruleAt(state, found, database, bytes, start, end), found, delta, admitted)
      : "OVERFLOW";
  }
  if (admitted === 0) return explain(state, run, found, database, bytes.subarray(start, end));
  if (!isPresent && state.refusalOfStoring(-1, database, end - start, 0) !== null) {
    if (state.context.exhausted !== 0) run.detail = { type: "userLimit", resources: state.context.exhausted };
    return refuse(run, "OVERLOADED");
  }
  const id = isPresent ? found : createCounter(state, database, bytes, start, end, found);
  run.admitted = admitted;
  run.first = afterSteps(value, delta, 1);
  const last = admitted === 1 ? run.first : afterSteps(value, delta, admitted);
  // The version is the position of the last addition.
  counters.writeAlone(id, last, state.lsn, before + admitted);
  if (database >= firstFieldDatabase) {
    // A new hash is born with the first addition.
    if (!isPresent) counters.fields.written(id, state.lsn, before + 1);
    counters.fields.written(id, state.lsn, before + admitted);
  }
  if (admitted < count) explain(state, run, id, database, bytes.subarray(start, end));
}

/**
 * True if the field can be created. The table can insert only the key that it looked up last, so this looks the field
 * up again.
 */
function mayCreate(state: State, database: number, bytes: Uint8Array, start: number, end: number): boolean {
  if (!mayHaveField(state, database, bytes, start, end)) return false;
  state.counters.lookup(database, bytes, start, end);
  return true;
}

/** True for a field whose hash is under KEEP, and has no other type. A window has one number, so fields cannot be kept. */
function isOfKeptHash(state: State, database: number, bytes: Uint8Array, start: number, end: number): boolean {
  const { rules } = state.counters;
  if (!rules.hasKeep) return false;
  const rule = rules.inherited(clientDatabaseOf(database), clientKeyOf(database, bytes, start, end));
  return keepsWindows(rule) && mayHaveField(state, database, bytes, start, end);
}

/** The error for a hash or a set under a rule with a rate. */
export const notACounter: Extract<OutcomeValue, { readonly type: "error" }> = {
  type: "error",
  code: "WRONG_TYPE",
  detail: { type: "collection", problem: "rate" },
};

/** True for a field whose hash is under a rate. Only a key can drain, because it goes when it is empty. */
export function isFieldUnderRate(
  { counters: { rules } }: State,
  database: number,
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
): boolean {
  return (
    rules.hasRates &&
    rules.inherited(clientDatabaseOf(database), clientKeyOf(database, bytes, start, end)).rate !== null
  );
}

/** Returns the rule of a key. `id` is the id of the key, live or not, or -1 if it has none. */
function ruleAt(
  { counters }: State,
  id: number,
  database: number,
  bytes: Uint8Array,
  start: number,
  end: number,
): EffectiveRule {
  return id >= 0 ? counters.ruleOf(id) : counters.rules.find(database, bytes, start, end);
}

/** Returns how many of `count` additions fit the rule and the reservations. */
function admittedWithin(
  { counters, failpoint }: State,
  rule: EffectiveRule,
  id: number,
  value: Int64,
  delta: Int64,
  count: number,
): number {
  if (rule.onlyUp && delta < 0) return 0;
  let { minimum, maximum } = rule;
  if (id >= 0 && counters.isLimitedItself(id)) {
    const ignoresReserved = failpoint === "escrow-ignores-reservations";
    minimum = ignoresReserved ? counters.bound(id, minimumEnd) : counters.limit(id, minimumEnd);
    maximum = ignoresReserved ? counters.bound(id, maximumEnd) : counters.limit(id, maximumEnd);
  }
  // The first addition creates the counter, and a new counter must be within its bounds.
  if ((id < 0 || !counters.isPresent(id)) && isOutside(int64Add(value, delta) ?? delta, minimum, maximum)) return 0;
  return admittedOf(value, delta, count, minimum, maximum);
}

/** Adds a detail to a refusal at a bound. */
function explain(state: State, run: RunOutcome, id: number, database: number, key: Uint8Array): void {
  if (run.rejection === "OUT_OF_BOUNDS") run.detail = detailOfRefusal(state, id, { database, key, delta: run.delta });
}

/** Returns the error code for the additions that were not admitted. */
function refusalWithin({ counters }: State, rule: EffectiveRule, id: number, delta: Int64, admitted = 0): ErrorCode {
  if (rule.onlyUp && delta < 0) return "ONLY_UP";
  if (id < 0 || !counters.isPresent(id)) {
    if (admitted > 0) return refusalOf(delta, rule.minimum, rule.maximum);
    // The first addition creates the counter, and may be too small as well as too large.
    return rule.minimum === null && rule.maximum === null ? "OVERFLOW" : "OUT_OF_BOUNDS";
  }
  return refusalOf(delta, counters.bound(id, minimumEnd), counters.bound(id, maximumEnd));
}

/**
 * Returns the error code that a single addition would get, or null if it would succeed. `id` is the id of the key, live
 * or not, or -1.
 */
export function refusalOfAdd(
  state: State,
  id: number,
  { database, key, delta }: KeyName & { readonly delta: Int64 },
): ErrorCode | null {
  const { counters } = state;
  if (key.length > state.limits.keyBytesMax) return "KEY_TOO_LARGE";
  const isPresent = id >= 0 && counters.isPresent(id);
  if (isPresent && !counters.isInteger(id)) return counters.collections.has(id) ? "WRONG_TYPE" : "NOT_AN_INTEGER";
  const value = isPresent ? (counters.value(id) as Int64) : firstValueOf(state, { database, key });
  const rule = ruleAt(state, id, database, key, 0, key.length);
  if (admittedWithin(state, rule, id, value, delta, 1) === 0) return refusalWithin(state, rule, id, delta);
  return isPresent ? null : state.refusalOfStoring(-1, database, key.length, 0);
}

/** Refuses the additions to an entry that is no integer. A field with the name of a page of a set is none either. */
function refuseValue({ counters: { collections, fields } }: State, run: RunOutcome, id: number): void {
  const owner = fields.ownerOf(id);
  if (owner < 0 ? collections.has(id) : collections.typeOf(owner) !== "hash") return refuse(run, "WRONG_TYPE");
  if (owner >= 0) run.detail = { type: "collection", problem: "integer" };
  refuse(run, "NOT_AN_INTEGER");
}

function refuse(run: RunOutcome, code: ErrorCode): void {
  run.rejection = code;
}

/**
 * Checks that a field can be created: its hash must exist, or be possible to create. False if the key of the hash has
 * another type, or if a hold has reserved that name for a counter. `bytes[start, end)` is the key of the field.
 */
export function mayHaveField(
  { counters }: State,
  database: number,
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
): boolean {
  const keyEnd = hashKeyEnd(bytes, start, end);
  const entry = counters.lookup(
    clientDatabaseOf(database),
    bytes,
    Math.min(hashKeyStart(bytes, start), keyEnd),
    keyEnd,
  );
  if (entry < 0) return true;
  return counters.isPresent(entry) ? counters.collections.typeOf(entry) === "hash" : counters.held.holds(entry) === 0;
}
