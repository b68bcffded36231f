/**
 * The commands that scripts can call: their words, the operation that they stand for, and the value that the script
 * gets. A test compares them with the command table of the server. They are defined here because every replica must
 * parse them alike, whatever version of the server it runs.
 */
import { type Int64, int64Negate } from "@quipu/core";
import type { ExpiryChange } from "../common/codec-fields.ts";
import type { Database } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import { integer } from "../common/outcomes.ts";
import type { Operation } from "../operations/operations.ts";
import type { Call, Read, Row, Shape } from "./call.ts";
import { expiryAfter, expiryAt, expiryOptions, isUnit, readConditions } from "./expiry-words.ts";
import { hashRows } from "./hash-calls.ts";
import { CallError, type Words, wrongCount } from "./words.ts";

type SetValue = Extract<Operation, { readonly type: "set" }>;

const clear: ExpiryChange = { type: "clear" };
const plain = { condition: "always", returnPrevious: false, expiry: clear } as const;

function set(words: Words, database: Database): Call {
  let condition: SetValue["condition"] = "always";
  let returnPrevious = false;
  const rest: number[] = [];
  for (let at = 3; at < words.count; at++) {
    const option = words.keyword(at);
    if (option === "NX" && condition !== "ifPresent") condition = "ifAbsent";
    else if (option === "XX" && condition !== "ifAbsent") condition = "ifPresent";
    else if (option === "GET") returnPrevious = true;
    else {
      rest.push(at);
      if (isUnit(option)) at++;
    }
  }
  const expiry = expiryOptions(words, rest, "set", "KEEPTTL") ?? clear;
  const operation = {
    type: "set",
    database,
    key: words.key(1),
    value: words.bytes(2),
    condition,
    returnPrevious,
    expiry,
  } as const;
  return { operation, shape: "text" };
}

function plainSet(valueAt: number, options: (words: Words) => Partial<SetValue>, shape: Shape): Read {
  return (words, database) => ({
    operation: { type: "set", database, key: words.key(1), value: words.bytes(valueAt), ...plain, ...options(words) },
    shape,
  });
}

function add(deltaOf: (words: Words) => Int64): Read {
  return (words, database) => ({
    operation: { type: "add", database, key: words.key(1), delta: deltaOf(words) },
    shape: "integer",
  });
}

function negated(words: Words): Int64 {
  const delta = int64Negate(words.int64(2));
  if (delta === undefined) throw new CallError("ERR decrement would overflow");
  return delta;
}

function onKeys(type: "delete" | "exists"): Read {
  return (words, database) => ({ operation: { type, database, keys: words.keys(1) }, shape: "integer" });
}

function onKey(type: "get" | "getAndDelete" | "persist" | "typeOf", shape: Shape): Read {
  return (words, database) => ({ operation: { type, database, key: words.key(1) }, shape });
}

function setMany(ifNoneExists: boolean): Read {
  return (words, database) => {
    if (words.count % 2 === 0) throw new CallError(`ERR wrong number of arguments for '${words.name}' command`);
    const pairs: { readonly key: Uint8Array; readonly value: Uint8Array }[] = [];
    for (let at = 1; at < words.count; at += 2) pairs.push({ key: words.key(at), value: words.bytes(at + 1) });
    return { operation: { type: "setMany", database, pairs, ifNoneExists }, shape: "integer" };
  };
}

function getAndExpire(words: Words, database: Database): Call {
  const key = words.key(1);
  if (words.count === 2) return { operation: { type: "get", database, key }, shape: "text" };
  const places: number[] = [];
  for (let at = 2; at < words.count; at++) {
    places.push(at);
    if (isUnit(words.keyword(at))) at++;
  }
  const expiry = expiryOptions(words, places, "getex", "PERSIST") ?? { type: "keep" };
  return { operation: { type: "getAndExpire", database, key, expiry }, shape: "text" };
}

function expire(unit: "EX" | "PX" | "EXAT" | "PXAT"): Read {
  return (words, database) => {
    const conditions = readConditions(words, 3);
    const expiry = expiryAt(words, 2, unit, words.name);
    return { operation: { type: "expire", database, key: words.key(1), expiry, conditions }, shape: "integer" };
  };
}

function timeToLive(unit: "ms" | "s", absolute: boolean): Read {
  return (words, database) => ({
    operation: { type: "timeToLive", database, key: words.key(1), unit, absolute },
    shape: "integer",
  });
}

function rename(ifAbsent: boolean): Read {
  return (words, database) => ({
    operation: { type: "rename", database, key: words.key(1), target: words.key(2), ifAbsent },
    shape: "integer",
  });
}

function lengthOf(outcome: OutcomeValue): OutcomeValue {
  if (outcome.type === "bytes") return integer(outcome.value.length);
  if (outcome.type === "integer") return integer(outcome.value.toString().length);
  return outcome.type === "nil" ? integer(0) : outcome;
}

function throttle(words: Words, database: Database): Call {
  if (words.count > 6) throw wrongCount();
  const rate = { maxBurst: words.int64(2), count: words.int64(3), periodSeconds: words.int64(4) };
  const quantity = words.count === 6 ? words.int64(5) : 1;
  return { operation: { type: "throttle", database, key: words.key(1), ...rate, quantity }, shape: "integer" };
}

const rows: Readonly<Record<string, Row>> = {
  append: {
    arity: 3,
    read: (words, database) => ({
      operation: { type: "append", database, key: words.key(1), value: words.bytes(2) },
      shape: "integer",
    }),
  },
  "cl.throttle": { arity: -5, read: throttle },
  decr: { arity: 2, read: add(() => -1) },
  decrby: { arity: 3, read: add(negated) },
  del: { arity: -2, read: onKeys("delete") },
  exists: { arity: -2, read: onKeys("exists") },
  expire: { arity: -3, read: expire("EX") },
  expireat: { arity: -3, read: expire("EXAT") },
  expiretime: { arity: 2, read: timeToLive("s", true) },
  get: { arity: 2, read: onKey("get", "text") },
  getdel: { arity: 2, read: onKey("getAndDelete", "text") },
  getex: { arity: -2, read: getAndExpire },
  getset: { arity: 3, read: plainSet(2, () => ({ returnPrevious: true }), "text") },
  incr: { arity: 2, read: add(() => 1) },
  incrby: { arity: 3, read: add((words) => words.int64(2)) },
  incrbyfloat: {
    arity: 3,
    read: (words, database) => ({
      operation: { type: "addDecimal", database, key: words.key(1), increment: words.bytes(2) },
      shape: "text",
    }),
  },
  mget: {
    arity: -2,
    read: (words, database) => ({ operation: { type: "getMany", database, keys: words.keys(1) }, shape: "text" }),
  },
  mset: { arity: -3, read: setMany(false) },
  msetnx: { arity: -3, read: setMany(true) },
  persist: { arity: 2, read: onKey("persist", "integer") },
  pexpire: { arity: -3, read: expire("PX") },
  pexpireat: { arity: -3, read: expire("PXAT") },
  pexpiretime: { arity: 2, read: timeToLive("ms", true) },
  psetex: { arity: 4, read: plainSet(3, (words) => ({ expiry: expiryAfter(words, 2, "PX", "psetex") }), "text") },
  pttl: { arity: 2, read: timeToLive("ms", false) },
  rename: { arity: 3, read: rename(false) },
  renamenx: { arity: 3, read: rename(true) },
  set: { arity: -3, read: set },
  setex: { arity: 4, read: plainSet(3, (words) => ({ expiry: expiryAfter(words, 2, "EX", "setex") }), "text") },
  setnx: { arity: 3, read: plainSet(2, () => ({ condition: "ifAbsent" }), "wasSet") },
  strlen: { arity: 2, read: (words, database) => ({ ...onKey("get", "integer")(words, database), after: lengthOf }) },
  touch: { arity: -2, read: onKeys("exists") },
  ttl: { arity: 2, read: timeToLive("s", false) },
  type: { arity: 2, read: onKey("typeOf", "type") },
  unlink: { arity: -2, read: onKeys("delete") },
  ...hashRows,
};

/** Redis commands that scripts may not call, neither in Redis nor here. */
const refused: ReadonlySet<string> = new Set(
  (
    "acl auth client cluster config debug discard eval eval_ro evalsha evalsha_ro exec fcall flushall flushdb hello info " +
    "latency monitor multi psubscribe quit reset role script select shutdown slowlog subscribe unsubscribe unwatch wait watch"
  ).split(" "),
);

/** The call that the words stand for. Throws CallError. */
export function readCall(words: Words, database: Database): Call {
  const row = Object.hasOwn(rows, words.name) ? rows[words.name] : undefined;
  if (row === undefined) {
    const isRefused = refused.has(words.name) || words.name.startsWith("q.");
    throw new CallError(
      isRefused ? "ERR This Redis command is not allowed from script" : "ERR Unknown Redis command called from script",
    );
  }
  const hasArity = row.arity >= 0 ? words.count === row.arity : words.count >= -row.arity;
  if (!hasArity) throw wrongCount();
  return row.read(words, database);
}
