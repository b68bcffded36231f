/** The effect and the reply of each write, one function per operation, as simply as possible. */
import type { KeyRule } from "@quipu/tables/rules/key-rule";
import { type ErrorCode, int64Max, int64Min, unreachable } from "@quipu/core";
import type { ExpiryChange } from "@quipu/tables/common/codec-fields";
import { fieldName, fieldOf } from "@quipu/tables/common/field-name";
import type { WriteOperation } from "../operations/operations.ts";
import {
  add as addDecimals,
  type DecimalError,
  format,
  isBelow,
  type ModelDecimal,
  negated,
  parse,
} from "./decimals.ts";
import { adoptRules } from "./model-adopt-rules.ts";
import { erase, newPeriod, renewZone, setPeriod } from "./model-customers.ts";
import { endGrantsOf, grant, revoke } from "./model-grants.ts";
import { book, extend, followPrimary, hold, release, settle } from "./model-holds.ts";
import { awaitLock, lock, renewLock, unlock } from "./model-locks.ts";
import { decide, setPlan } from "./model-passes.ts";
import { plannedRule } from "./model-plans.ts";
import { drainingRate, keepEnd, rateFor, withNewRates } from "./model-rates.ts";
import { answerRead } from "./model-reads.ts";
import { boundsOf, isOutside, isUsable, ruled } from "./model-rules.ts";
import { callScript, loadModelScript } from "./model-scripts.ts";
import { refusedValue } from "./model-refusals.ts";
import type { Counter } from "./model-counter.ts";
import { counterName, fits, hasGrants, type ModelState, valueOf } from "./model-state.ts";
import { writeSet } from "./model-sets.ts";
import { throttle } from "./model-throttle.ts";
import { hasWrongType } from "./model-types.ts";
import { array, error, type Expected, integer, nil, ok, text, type Value, valueReply } from "./replies.ts";
import { bytesOf, hashOf, keysOf, textOf } from "./text.ts";

type Variant<Type extends WriteOperation["type"]> = Extract<WriteOperation, { readonly type: Type }>;

const freeTypes: readonly string[] = [
  ...["add", "addDecimal", "setKeyRule", "deleteKeyRule", "persist", "enterWindows", "runScript", "loadScript"],
  // These operations check the additions that they make.
  ...["hold", "settle", "release", "extend", "followPrimary", "book", "grant"],
  ...["lock", "unlock", "renewLock", "awaitLock", "deliverWarnings", "publish"],
  ...["setPeriod", "renewZone", "newPeriod", "erase", "admit", "report", "setPlan"],
];

/** True if KEEP forbids the operation. It allows additions of integers to keys, and what changes no value. */
function dropsUsage(state: ModelState, operation: WriteOperation): boolean {
  const { database, type } = operation;
  const isOfHash = (database ?? 0) >= 32;
  const isFree = freeTypes.includes(type) || ["expire", "getAndExpire", "revoke"].includes(type);
  if ((isFree && type !== "addDecimal" && !isOfHash) || (type === "addWithin" && operation.by.type === "integer"))
    return false;
  const exists = (key: Uint8Array): boolean => state.get(database as number, textOf(key)) !== undefined;
  if (type === "setMany" && operation.ifNoneExists && keysOf(operation).some(exists)) return false;
  return keysOf(operation).some((bytes) => {
    const name = isOfHash
      ? hashOf(database as number, textOf(bytes))
      : { database: database as number, key: textOf(bytes) };
    return state.keepOf(name.database, name.key) !== undefined;
  });
}

/** True if ONLYUP forbids the operation. Additions without an expiry, changes of rules, and PERSIST are allowed. */
function isForbidden(state: ModelState, operation: WriteOperation): boolean {
  if (freeTypes.includes(operation.type)) return false;
  if (operation.type === "addWithin" && operation.expiry.type === "keep") return false;
  const { database } = operation;
  const exists = (key: Uint8Array): boolean => state.get(database as number, textOf(key)) !== undefined;
  if (operation.type === "setMany" && operation.ifNoneExists && keysOf(operation).some(exists)) return false;
  return keysOf(operation).some((key) => ruled(state.rules, database as number, textOf(key), "onlyUp") === true);
}

function writesFieldUnderRate(state: ModelState, operation: WriteOperation): boolean {
  const { database, type } = operation;
  if (database === null || database < 32 || type === "delete") return false;
  return keysOf(operation).some((key) => rateFor(state, database - 32, hashOf(database, textOf(key)).key));
}

export function applyWrite(state: ModelState, operation: WriteOperation): Expected {
  endGrantsOf(state, operation);
  if (hasWrongType(state, operation)) return error("WRONG_TYPE");
  if (writesFieldUnderRate(state, operation)) return error("WRONG_TYPE");
  if (isForbidden(state, operation)) return error("ONLY_UP");
  if (dropsUsage(state, operation)) return error("KEPT");
  switch (operation.type) {
    case "add":
      return add(state, operation);
    case "addDecimal":
      return addDecimal(state, operation);
    case "addWithin":
      return operation.by.type === "integer"
        ? addWithinInteger(state, operation, operation.by)
        : addWithinDecimal(state, operation, operation.by);
    case "throttle":
      return throttle(state, operation, (change, old) => refusalOfExpiry(state, change, old));
    case "append":
      return append(state, operation);
    case "set":
      return set(state, operation);
    case "setMany":
      return setMany(state, operation);
    case "setFields": {
      const { database, pairs } = operation;
      const isNew = (key: string): boolean => state.get(database, key) === undefined;
      const created = new Set(pairs.map(({ key }) => textOf(key)).filter(isNew)).size;
      const reply = setMany(state, { type: "setMany", database, pairs, ifNoneExists: false });
      return reply.type === "error" ? reply : integer(created);
    }
    case "getAndDelete": {
      const { database, key } = operation;
      const found = state.get(database, textOf(key));
      const refused = state.refusalOfRemoval(found);
      if (refused !== undefined) return refused;
      state.remove(database, textOf(key));
      return found === undefined ? nil : valueReply(found.value);
    }
    case "getAndExpire":
      return getAndExpire(state, operation);
    case "delete": {
      const keys = operation.keys.map(textOf);
      const refused = keys.map((key) => state.refusalOfRemoval(state.get(operation.database, key))).find(Boolean);
      if (refused !== undefined) return refused;
      return integer(keys.filter((key) => state.remove(operation.database, key)).length);
    }
    case "deleteIf": {
      const name = textOf(operation.key);
      const held = state.get(operation.database, name)?.value.toString();
      const isMet = held !== undefined && (held === textOf(operation.value)) === operation.isEqual;
      const refused = isMet ? state.refusalOfRemoval(state.get(operation.database, name)) : undefined;
      if (refused !== undefined) return refused;
      return integer(isMet && state.remove(operation.database, name) ? 1 : 0);
    }
    case "expire":
      return expire(state, operation);
    case "persist": {
      const found = state.get(operation.database, textOf(operation.key));
      if (found?.expiresAtMs === undefined) return integer(0);
      state.change(found.database, found.key, { ...found, expiresAtMs: undefined });
      return integer(1);
    }
    case "setKeyRule":
      return setKeyRule(state, operation);
    case "deleteKeyRule":
      if (!state.keyRules.has(counterName(operation.database, operation.key))) return integer(0);
      putKeyRule(state, operation.database, textOf(operation.key), {});
      return integer(1);
    case "compareAndSet":
      return compareAndSet(state, operation);
    case "rename":
      return rename(state, operation);
    case "putEntry":
      return putEntry(state, operation);
    case "addMembers":
    case "addToScore":
    case "removeMembers":
    case "removeRange":
      return writeSet(state, operation);
    case "grant":
      return grant(state, operation);
    case "revoke":
      return revoke(state, operation);
    case "setPeriod":
      return setPeriod(state, operation);
    case "renewZone":
      return renewZone(state, operation);
    case "newPeriod":
      return newPeriod(state, operation);
    case "erase":
      return erase(state, operation);
    case "hold":
      return hold(state, operation);
    case "settle":
      return settle(state, operation);
    case "release":
      return release(state, operation);
    case "extend":
      return extend(state, operation);
    case "book":
      return book(state, operation);
    case "followPrimary":
      return followPrimary(state, operation);
    case "lock":
      return lock(state, operation);
    case "unlock":
      return unlock(state, operation);
    case "renewLock":
      return renewLock(state, operation);
    case "awaitLock":
      return awaitLock(state, operation);
    case "runScript":
      return callScript(state, operation, false, (each) =>
        each.type === "get" ? answerRead(state, each) : applyWrite(state, each as WriteOperation),
      );
    case "publish":
      return integer(0n);
    case "swapImage":
      throw new Error("the model has no images: tests compare scripts over shards with those on one shard");
    case "loadScript":
      return loadModelScript(state, operation.script);
    case "flush":
      state.removeAll(operation.database);
      return ok;
    case "enterWindows":
      return integer(operation.keys.filter((key) => state.get(operation.database, textOf(key)) !== undefined).length);
    // The model revokes the sessions itself.
    case "endSessions":
    case "deliverWarnings":
      return ok;
    case "settleWindows":
      if (operation.version === state.rules.version) state.areWindowsSettled = true;
      return ok;
    case "adoptRules":
      if (operation.list.version <= state.rules.version) return integer(0);
      if (!isUsable(operation.list)) return error("INVALID_ARGUMENT");
      return withNewRates(state, () => adoptRules(state, operation.list));
    case "admit":
    case "report":
      return decide(state, operation);
    case "setPlan":
      return setPlan(state, operation);
    case "importSlot":
    case "importShared":
      throw new Error("the model has no imports: tests compare an imported state with the exported one");
    case "takeTicket":
    case "followPass":
      throw new Error("the model has no tickets: it decides under the shared limits at once");
    default:
      return unreachable(operation);
  }
}

/** Returns the expiry of a counter after a change. */
function expiryAfter(state: ModelState, change: ExpiryChange, old: Counter | undefined): number | undefined {
  switch (change.type) {
    case "clear":
      return undefined;
    case "keep":
      return old?.expiresAtMs;
    case "in":
      return (change.ms > 0 ? state.clockMs : state.logTimeMs) + change.ms;
    case "at":
      return change.ms;
    default:
      return unreachable(change);
  }
}

/** A time in the past deletes the counter, which is refused while it is held. */
function refusalOfExpiry(state: ModelState, change: ExpiryChange, old: Counter | undefined): Expected | undefined {
  if (change.type === "clear" || change.type === "keep") return undefined;
  if (old !== undefined && (state.windowEndMs(old.database, old.key) ?? drainingRate(state, old)) !== undefined)
    return undefined;
  return (expiryAfter(state, change, old) as number) <= state.logTimeMs ? state.refusalOfRemoval(old) : undefined;
}

function add(state: ModelState, { database, key, delta }: Variant<"add">): Expected {
  const name = textOf(key);
  const old = state.get(database, name);
  const value = state.valueOrFirst(database, name);
  if (typeof value === "string")
    return error("NOT_AN_INTEGER", database < 32 ? undefined : { type: "collection", problem: "integer" });
  const next = value + BigInt(delta);
  const refused = state.refusalOfAdd(database, name, next);
  if (refused !== undefined) return refusedValue(state, refused, database, name, next);
  state.put(database, name, next, old?.expiresAtMs);
  return integer(next);
}

/** Parses several decimals. NOT_A_FLOAT takes precedence over NOT_FINITE. */
function decimals(...texts: (Value | Uint8Array)[]): ModelDecimal[] | DecimalError {
  const all = texts.map((text) => parse(text instanceof Uint8Array ? textOf(text) : `${text}`));
  return (["NOT_A_FLOAT", "NOT_FINITE"] as const).find((code) => all.includes(code)) ?? (all as ModelDecimal[]);
}

function addDecimal(state: ModelState, { database, key, increment }: Variant<"addDecimal">): Expected {
  const name = textOf(key);
  const old = state.get(database, name);
  const parsed = decimals(state.valueOrFirst(database, name), increment);
  if (typeof parsed === "string") return error(parsed);
  const sum = addDecimals(...(parsed as [ModelDecimal, ModelDecimal]));
  if (typeof sum === "string") return error(sum);
  const next = valueOf(format(sum));
  const refused = state.refusal(database, name, next);
  if (refused !== undefined) return refusedValue(state, refused, database, name, next);
  state.put(database, name, next, old?.expiresAtMs);
  return text(next.toString());
}

function append(state: ModelState, { database, key, value }: Variant<"append">): Expected {
  const name = textOf(key);
  const old = state.get(database, name);
  const whole = `${old?.value ?? ""}${textOf(value)}`;
  const next = valueOf(whole);
  const refused = state.refusal(database, name, next);
  if (refused !== undefined) return refusedValue(state, refused, database, name, next);
  state.put(database, name, next, old?.expiresAtMs);
  return integer(BigInt(whole.length));
}

/** Completes INCREX of either kind: writes the new value, unless the counter's bounds refuse it. */
function finishAddWithin(state: ModelState, operation: Variant<"addWithin">, next: Value, reply: Expected): Expected {
  const name = textOf(operation.key);
  const old = state.get(operation.database, name);
  const refused = state.refusal(operation.database, name, next);
  if (refused !== undefined) return refusedValue(state, refused, operation.database, name, next);
  const leaveExpiry = operation.expiryOnlyIfNone && old?.expiresAtMs !== undefined;
  const change: ExpiryChange = leaveExpiry ? { type: "keep" } : operation.expiry;
  const held = refusalOfExpiry(state, change, old);
  if (held !== undefined) return held;
  state.put(operation.database, name, next, expiryAfter(state, change, old));
  return reply;
}

function addWithinInteger(
  state: ModelState,
  operation: Variant<"addWithin">,
  by: Extract<Variant<"addWithin">["by"], { readonly type: "integer" }>,
): Expected {
  const old = state.valueOrFirst(operation.database, textOf(operation.key));
  if (typeof old === "string") return error("NOT_AN_INTEGER");
  const lower = by.lower === null ? int64Min : BigInt(by.lower);
  const upper = by.upper === null ? int64Max : BigInt(by.upper);
  let next = old + BigInt(by.delta);
  if (next < lower || next > upper) {
    if (!operation.saturate) return (state.outOfRange = array(integer(old), integer(0)));
    next = next > upper ? upper : lower;
  }
  if (!fits(next - old)) return error("OVERFLOW");
  return finishAddWithin(state, operation, next, array(integer(next), integer(next - old)));
}

function addWithinDecimal(
  state: ModelState,
  operation: Variant<"addWithin">,
  by: Extract<Variant<"addWithin">["by"], { readonly type: "decimal" }>,
): Expected {
  const old = state.valueOrFirst(operation.database, textOf(operation.key));
  const parsed = decimals(old, by.increment, by.lower ?? 0n, by.upper ?? 0n);
  if (typeof parsed === "string") return error(parsed);
  const [before, increment, lower, upper] = parsed as [ModelDecimal, ModelDecimal, ModelDecimal, ModelDecimal];
  const sum = addDecimals(before, increment);
  if (typeof sum === "string") return error(sum);
  let next = sum;
  const above = by.upper !== null && isBelow(upper, sum);
  const below = by.lower !== null && isBelow(sum, lower);
  if (above || below) {
    if (!operation.saturate) return (state.outOfRange = array(text(format(before)), text("0")));
    next = above ? upper : lower;
  }
  const applied = addDecimals(next, negated(before));
  if (typeof applied === "string") return error(applied);
  return finishAddWithin(state, operation, valueOf(format(next)), array(text(format(next)), text(format(applied))));
}

function set(state: ModelState, operation: Variant<"set">): Expected {
  const name = textOf(operation.key);
  const old = state.get(operation.database, name);
  const previous = old === undefined ? nil : valueReply(old.value);
  const wanted = { always: true, ifAbsent: old === undefined, ifPresent: old !== undefined }[operation.condition];
  if (!wanted) return operation.returnPrevious ? previous : nil;
  const value = valueOf(textOf(operation.value));
  const refused = state.refusal(operation.database, name, value);
  if (refused !== undefined) return refusedValue(state, refused, operation.database, name, value);
  const held = refusalOfExpiry(state, operation.expiry, old);
  if (held !== undefined) return held;
  state.put(operation.database, name, value, expiryAfter(state, operation.expiry, old));
  return operation.returnPrevious ? previous : ok;
}

function setMany(state: ModelState, { database, pairs, ifNoneExists }: Variant<"setMany">): Expected {
  if (ifNoneExists && pairs.some(({ key }) => state.get(database, textOf(key)) !== undefined)) return integer(0);
  // Each pair is checked against the key's old value. If a key appears twice, its last value counts, but neither may be
  // refused. The error is that of the refused key that is named first.
  const indexOf = (key: Uint8Array): number => pairs.findIndex((pair) => textOf(pair.key) === textOf(key));
  for (const { key, value } of pairs.toSorted((left, right) => indexOf(left.key) - indexOf(right.key))) {
    const refused = state.refusal(database, textOf(key), valueOf(textOf(value)));
    if (refused !== undefined) return refusedValue(state, refused, database, textOf(key), valueOf(textOf(value)));
  }
  for (const { key, value } of pairs) state.put(database, textOf(key), valueOf(textOf(value)), undefined);
  return ifNoneExists ? integer(1) : ok;
}

function getAndExpire(state: ModelState, { database, key, expiry }: Variant<"getAndExpire">): Expected {
  const found = state.get(database, textOf(key));
  if (found === undefined) return nil;
  const held = refusalOfExpiry(state, expiry, found);
  if (held !== undefined) return held;
  const changes = expiry.type === "clear" ? found.expiresAtMs !== undefined : expiry.type !== "keep";
  if (changes) state.change(database, found.key, { ...found, expiresAtMs: expiryAfter(state, expiry, found) });
  return valueReply(found.value);
}

function expire(state: ModelState, { database, key, expiry, conditions }: Variant<"expire">): Expected {
  const found = state.get(database, textOf(key));
  if (found === undefined) return integer(0);
  const old = found.expiresAtMs;
  const next = expiryAfter(state, expiry, found) as number;
  const refused =
    (conditions.ifNone && old !== undefined) ||
    (conditions.ifSome && old === undefined) ||
    (conditions.ifLater && (old === undefined || next <= old)) ||
    (conditions.ifEarlier && old !== undefined && next >= old);
  if (refused) return integer(0);
  const held = refusalOfExpiry(state, expiry, found);
  if (held !== undefined) return held;
  state.change(database, found.key, { ...found, expiresAtMs: next });
  return integer(1);
}

function setKeyRule(state: ModelState, { database, key, change }: Variant<"setKeyRule">): Expected {
  const name = textOf(key);
  const old = state.get(database, name);
  const value = old?.value ?? 0n;
  if (typeof value === "string") return error("NOT_AN_INTEGER");
  if (database >= 16) return error("INVALID_ARGUMENT");
  const asked = Object.entries(change).filter(([, each]) => each !== undefined);
  const all = Object.entries({ ...state.keyRule(database, name), ...Object.fromEntries(asked) });
  const own: KeyRule = Object.fromEntries(all.filter(([, each]) => (each as unknown) !== "rule"));
  const { minimum, maximum } = boundsOf(state.rules, database, name, { ...plannedRule(state, database, name), ...own });
  if (typeof change.rate === "object" && rateFor(state, database, name) === undefined) return error("INVALID_ARGUMENT");
  if (asked.length > 0) {
    if (minimum !== undefined && maximum !== undefined && minimum > maximum) return error("INVALID_ARGUMENT");
    putKeyRule(state, database, name, own);
  }
  const windowEndMs = state.windowEndMs(database, name);
  const endMs = old === undefined || windowEndMs === undefined ? windowEndMs : old.expiresAtMs;
  return array(...[minimum, maximum, value, endMs].map((each) => (each === undefined ? nil : integer(each))));
}

function putKeyRule(state: ModelState, database: number, key: string, own: KeyRule): void {
  const [name, old] = [`${database}/${key}`, state.get(database, key)];
  if (old !== undefined) {
    const warned = state.warns(database, key) ? (old.warned ?? []) : [];
    state.counters.set(name, { ...old, version: state.position, warned });
    state.changed.add(name);
  }
  withNewRates(state, () =>
    Object.keys(own).length === 0 ? state.keyRules.delete(name) : state.keyRules.set(name, own),
  );
}

function compareAndSet(state: ModelState, operation: Variant<"compareAndSet">): Expected {
  const name = textOf(operation.key);
  const old = state.get(operation.database, name);
  const expected = operation.expected;
  const met =
    expected.type === "absent"
      ? old === undefined
      : expected.type === "value"
        ? old?.value === BigInt(expected.value)
        : state.version(operation.database, name) === `${expected.version.lsn}-${expected.version.index}`;
  if (!met) return array(integer(0), old === undefined ? nil : valueReply(old.value));
  const value = BigInt(operation.value);
  const refused = state.refusal(operation.database, name, value);
  if (refused !== undefined) return refusedValue(state, refused, operation.database, name, value);
  state.put(operation.database, name, value, old?.expiresAtMs);
  return array(integer(1), integer(value));
}

function rename(state: ModelState, { database, key, target, ifAbsent }: Variant<"rename">): Expected {
  const [from, to] = [textOf(key), textOf(target)];
  const found = state.get(database, from);
  if ([found, state.get(database, to)].some(hasGrants)) return error("WRONG_TYPE");
  if (found === undefined) return error("NOT_FOUND");
  if (ifAbsent && state.get(database, to) !== undefined) return integer(0);
  if (from === to) return ok;
  const held = state.refusalOfRemoval(found) ?? state.refusalOfReplacement(database, to);
  if (held !== undefined) return held;
  const { value, expiresAtMs, type, members } = found;
  if (type !== undefined && rateFor(state, database, to) !== undefined) return error("WRONG_TYPE");
  const fields = state
    .fieldsOf(database, from)
    .map((field) => ({ ...field, key: textOf(fieldName(database, target, fieldOf(bytesOf(field.key))).key) }));
  for (const each of type === "hash" ? fields : [{ database, key: to, value }]) {
    const refused = refusalOfEntry(state, each.database, each.key, each.value);
    if (refused !== undefined)
      return members ? error("WRONG_TYPE") : refusedValue(state, refused, each.database, each.key, each.value);
  }
  state.remove(database, from);
  if ((type ?? state.get(database, to)?.type) !== undefined) state.remove(database, to);
  state.replace(database, to);
  for (const field of fields) state.put(field.database, field.key, field.value, undefined);
  state.change(database, to, { value, expiresAtMs, type, members });
  keepEnd(state, database, to, expiresAtMs);
  return ifAbsent ? integer(1) : ok;
}

function putEntry(state: ModelState, operation: Variant<"putEntry">): Expected {
  const { database } = operation;
  const name = textOf(operation.key);
  const held = state.refusalOfReplacement(database, name);
  const value = typeof operation.value === "object" ? valueOf(textOf(operation.value)) : BigInt(operation.value);
  if (hasGrants(state.get(database, name))) return error("WRONG_TYPE");
  if (held !== undefined) return held;
  const expiresAtMs = operation.expiresAtMs < 0 ? undefined : operation.expiresAtMs;
  const isInWindow = (state.windowEndMs(database, name) ?? rateFor(state, database, name)) !== undefined;
  if (expiresAtMs !== undefined && expiresAtMs <= state.logTimeMs && !isInWindow) {
    state.remove(database, name);
    return ok;
  }
  const refused = refusalOfEntry(state, database, name, value);
  if (refused !== undefined) return refusedValue(state, refused, database, name, value);
  if (state.get(database, name)?.type !== undefined) state.remove(database, name);
  state.replace(database, name);
  state.change(database, name, { value, expiresAtMs });
  keepEnd(state, database, name, expiresAtMs);
  return ok;
}

/** Returns the error if a value breaks the rule of its new key. */
function refusalOfEntry(state: ModelState, database: number, key: string, value: Value): ErrorCode | undefined {
  const bounds = state.boundsOf(database, key);
  if ((bounds.minimum ?? bounds.maximum ?? rateFor(state, database, key)) === undefined) return undefined;
  if (typeof value === "string") return "NOT_AN_INTEGER";
  return isOutside(value, bounds) ? "OUT_OF_BOUNDS" : undefined;
}
