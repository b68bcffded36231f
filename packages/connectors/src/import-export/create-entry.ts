/** Creates counters, strings, fields and members in Quipu, unless they exist, and replaces fields and scores. */
import { randomUUID } from "node:crypto";
import { decodeUtf8, encodeUtf8 } from "@quipu/protocol";
import { hasCode, type QuipuError } from "@quipu/core";
import type { Client, CommandWords } from "quipudb-client";
import type { Bulk } from "quipudb-client/internal";
import { type Entry, integerOf, isEqual, noValue, scoreValue } from "./entry.ts";
import type { BoundedEntry, GrantRecord } from "./quipu-reader.ts";
import { different, isWrongType, problem, type Problem, refused, type Result } from "./report.ts";

/** The part of the SDK through which an import writes. */
export interface Target extends Pick<Client, "run"> {
  readonly bulk: Pick<Bulk, keyof Bulk>;
}

/** Returns the command that creates an entry unless its key exists. Its reply is null, or the existing value. */
export function creationOf({ key, value, expiresAtMs }: Entry): CommandWords {
  return expiresAtMs === null
    ? ["SET", key, value, "NX", "GET"]
    : ["SET", key, value, "NX", "GET", "PXAT", String(expiresAtMs)];
}

/**
 * Creates an entry. If `overwrites`, it replaces a different value in Quipu. Most changes of an import come here, so
 * this function creates few promises, which cost memory.
 */
export function create(target: Target, entry: Entry, overwrites: boolean): Promise<Result> {
  return target.run(creationOf(entry)).then(
    (present) => {
      if (present === null) return "created";
      const isSame = present instanceof Uint8Array && isEqual(present, entry.value);
      if (overwrites) return overwrite(target, entry, isSame);
      return isSame ? "unchanged" : different(entry, present);
    },
    (error: unknown) => {
      if (overwrites && isWrongType(error)) return overwrite(target, entry, false);
      return hasCode(error, "ONLY_UP", "KEPT") ? createByAdding(target, entry, error) : refused(entry, error);
    },
  );
}

export async function overwrite(target: Target, entry: Entry, isSame: boolean): Promise<Result> {
  const { key, value, expiresAtMs } = entry;
  try {
    await target.run(["SET", key, value, ...(expiresAtMs === null ? [] : ["PXAT", String(expiresAtMs)])]);
    return isSame ? "unchanged" : "replaced";
  } catch (error) {
    return refused(entry, error);
  }
}

/** Returns nil if it has created the value. After a restore, a new ONLYUP counter starts above the lost numbers instead. */
const addingScript = `
local present = redis.call('GET', KEYS[1])
if present then return present end
redis.call('INCRBY', KEYS[1], ARGV[1])
present = redis.call('GET', KEYS[1])
return present ~= ARGV[1] and present`;

/**
 * Creates a counter under ONLYUP or KEEP, which allow only additions to create one. Its rule decides when it ends. An
 * existing counter is never replaced.
 */
async function createByAdding(target: Target, entry: Entry, refusal: QuipuError): Promise<Result> {
  try {
    if (integerOf(entry.value) === undefined) throw refusal;
    const present = await target.bulk.runIdempotent(["EVAL", addingScript, "1", entry.key, entry.value]);
    if (!(present instanceof Uint8Array)) return "created";
    return isEqual(present, entry.value) ? "unchanged" : different(entry, present);
  } catch (error) {
    return refused(entry, error);
  }
}

/** Creates a counter together with those of its grants that have not ended. An existing counter keeps its own grants. */
async function createWithGrants(target: Target, entry: BoundedEntry, overwrites: boolean): Promise<Result> {
  const { key, grants: all = [], expiresAtMs } = entry;
  const grants = all.filter((grant) => endOf(grant) > Date.now());
  const started = grants.filter(hasStarted);
  const lasting = all.filter(hasStarted).reduce((rest, { left }) => rest - BigInt(left), integerOf(entry.value) ?? 0n);
  let value = 0n;
  const addGrant = (grant: GrantRecord): readonly Words[] => [
    grantWords(key, grant),
    ["SET", key, `${(value += BigInt(grant.left))}`],
  ];
  // Grants that are partly spent come first, while their full amount fits under the maximum. Among them the latest is
  // first, so that each SET spends the grant before it.
  const used = started.filter(({ amount, left }) => left < amount).sort((one, other) => endOf(other) - endOf(one));
  const operations = [...used, ...started.filter((grant) => !used.includes(grant))].flatMap(addGrant);
  operations.push(["SET", key, `${(value += lasting)}`]);
  // These come after the last SET, because their start may have passed since the export.
  operations.push(...grants.filter((grant) => !hasStarted(grant)).map((grant) => grantWords(key, grant)));
  if (expiresAtMs !== null) operations.push(expiryWords(entry));
  const words = ["Q.TRANSACTION", "IF", key, "ABSENT", ...operations.flatMap((each) => [`*${each.length}`, ...each])];
  try {
    const replies = (await target.bulk.runIdempotent(["Q.ONCE", randomUUID(), ...words])) as readonly unknown[];
    if (!replies.some((reply) => Array.isArray(reply) && reply[0] === 0)) return "created";
    return problem(
      entry,
      "it was created, but one of its grant ids was already used in Quipu, so that credit cannot start, expire or be revoked",
      "left alone",
    );
  } catch (error) {
    if (!hasCode(error, "PRECONDITION_FAILED")) return refused(entry, error);
    const result = await create(target, { ...entry, value: encodeUtf8(`${value}`) }, overwrites);
    if (result !== "replaced" || grants.length === 0) return result;
    return problem(entry, "its value was replaced, but grants from the file apply only to new counters", "left alone");
  }
}

type Words = readonly (string | Uint8Array)[];

const hasStarted = ({ startsAtMs }: GrantRecord): boolean => startsAtMs === undefined;
const endOf = ({ expiresAtMs = Number.MAX_SAFE_INTEGER }: GrantRecord): number => expiresAtMs;

function grantWords(key: Uint8Array, { id, amount, startsAtMs, expiresAtMs }: GrantRecord): Words {
  const starts = startsAtMs === undefined ? [] : ["STARTS", `${startsAtMs}`];
  return [
    "Q.GRANT",
    key,
    id,
    `${amount}`,
    ...starts,
    ...(expiresAtMs === undefined ? [] : ["EXPIRES", `${expiresAtMs}`]),
  ];
}

/** Creates an entry together with the bounds of its key's own rule. */
export async function createBounded(target: Target, entry: BoundedEntry, overwrites: boolean): Promise<Result> {
  const { key, value, min, max } = entry;
  const make = entry.grants === undefined ? create : createWithGrants;
  let result = await make(target, entry, overwrites);
  if (min === null && max === null) return result;
  const setBounds = (lowest: string | null, highest: string | null): Promise<unknown> =>
    target.run([
      "Q.BOUND",
      key,
      ...(lowest === null ? [] : ["MIN", lowest]),
      ...(highest === null ? [] : ["MAX", highest]),
    ]);
  try {
    if (typeof result !== "string") {
      if (result.next === "left alone" || integerOf(value) === undefined) return result;
      // The prefix excludes the value, or the key's own limit is below what is used. For a moment, it is the limit.
      await setBounds(min && decodeUtf8(value), max && decodeUtf8(value));
      result = await make(target, entry, overwrites);
    }
    await setBounds(min, max);
    return result;
  } catch (error) {
    return refused(entry, error);
  }
}

export function expiryWords({ key, expiresAtMs }: Entry): readonly [string, Uint8Array, ...(readonly string[])] {
  return expiresAtMs === null ? ["PERSIST", key] : ["PEXPIREAT", key, String(expiresAtMs)];
}

export interface FieldEntry extends Entry {
  readonly field: Uint8Array;
}

export function isField(entry: Entry): entry is FieldEntry {
  return entry.field !== undefined;
}

/**
 * The script that writes a field. It is atomic, so a new hash never exists without its expiry, and it is safe to run
 * twice. It returns the field's previous value. An existing hash keeps its expiry when it gets a new field.
 */
const script = `
local key, field, value, expiry, mode, from = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
local found = mode == 'overwrite' and redis.call('TYPE', key).ok or 'none'
if found ~= 'none' and found ~= 'hash' then redis.call('DEL', key) end
local present = redis.call('HGET', key, field)
if present and mode == 'create' or mode == 'replace' and present ~= from then return present end
local setsExpiry = mode == 'overwrite' or redis.call('EXISTS', key) == 0
redis.call(present and 'HSET' or ARGV[6], key, field, value)
if setsExpiry then
  if expiry == '' then redis.call('PERSIST', key) else redis.call('PEXPIREAT', key, expiry) end
elseif present and expiry ~= '' then redis.call('PEXPIREAT', key, expiry, 'GT') end
return present`;

/** The same for a member. A new one extends the expiry of its set, which would otherwise end it early. */
const memberScript = `
local key, member, score, expiry, mode, from = KEYS[1], ARGV[1], ARGV[2], ARGV[3], ARGV[4], ARGV[5]
local found = mode == 'overwrite' and redis.call('TYPE', key).ok or 'none'
if found ~= 'none' and found ~= (score == '' and 'set' or 'zset') then redis.call('DEL', key) end
local present
if score == '' then present = redis.call('SISMEMBER', key, member) == 1 and ''
else present = redis.call('ZSCORE', key, member) end
if present and mode == 'create' or mode == 'replace' and tonumber(present or '') ~= tonumber(from) then return present end
local setsExpiry = mode == 'overwrite' or redis.call('EXISTS', key) == 0
if score == '' then redis.call('SADD', key, member) else redis.call('ZADD', key, score, member) end
if setsExpiry then
  if expiry == '' then redis.call('PERSIST', key) else redis.call('PEXPIREAT', key, expiry) end
elseif expiry ~= '' then redis.call('PEXPIREAT', key, expiry, 'GT') end
return present`;

const expiryScript = `
if redis.call('TYPE', KEYS[1]).ok == ARGV[1] then redis.call(ARGV[2], KEYS[1], unpack(ARGV, 3)) end`;

/** Sets or removes the expiry of a key, if it has the type of `header`. Resolves to a problem if that is refused. */
export async function expireCollection(
  target: Target,
  header: Entry,
  keepsLater: boolean,
): Promise<Problem | undefined> {
  const [command, key, ...time] = expiryWords(header);
  const words = ["EVAL", expiryScript, "1", key, header.value, command, ...time, ...(keepsLater ? ["GT"] : [])];
  return await target.bulk.runIdempotent(words).then(
    () => undefined,
    (error: unknown) => refused(header, error),
  );
}

/** Creates a field or a member. If `overwrites`, it replaces a different value in Quipu, or a key of another type. */
export async function createField(target: Target, entry: FieldEntry, overwrites: boolean): Promise<Result> {
  try {
    const present = await write(target, entry, overwrites ? "overwrite" : "create", noValue);
    if (present === null) return "created";
    if (isEqual(present, entry.value)) return "unchanged";
    return overwrites ? "replaced" : different(entry, present);
  } catch (error) {
    return refused(entry, error);
  }
}

/** Replaces the value `from`. A field that has another value, or was deleted, stays as it is. */
export async function replaceField(target: Target, entry: FieldEntry, from: Uint8Array): Promise<Result> {
  const present = await write(target, entry, "replace", from);
  if (present === null) return different(entry, null);
  if (isEqual(present, from)) return "replaced";
  return isEqual(present, entry.value) ? "unchanged" : different(entry, present);
}

async function write(
  target: Target,
  { key, field, memberOf, value, expiresAtMs }: FieldEntry,
  mode: "create" | "overwrite" | "replace",
  from: Uint8Array,
): Promise<Uint8Array | null> {
  const expiry = expiresAtMs === null ? "" : String(expiresAtMs);
  // Under the rule ONLYUP, only an addition may create a counter.
  const command = integerOf(value) === undefined ? "HSET" : "HINCRBY";
  const words = [
    "EVAL",
    memberOf === undefined ? script : memberScript,
    "1",
    key,
    field,
    value,
    expiry,
    mode,
    from,
    command,
  ];
  const reply = await target.bulk.runIdempotent(words);
  if (!(reply instanceof Uint8Array)) return null;
  return memberOf === "zset" ? (scoreValue(decodeUtf8(reply)) ?? reply) : reply;
}
