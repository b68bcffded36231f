/**
 * Names of the fields of hashes. A field is a counter of its own, in a database that clients cannot select, under the
 * key
 *
 *   `{` tag `}` length of the hash's key | the hash's key | field
 *
 * The tag has two bytes and puts the field into the slot of its hash. So all code that works by slot (routing, splits,
 * idempotency keys, snapshots) treats fields like other counters.
 */
import { ByteWriter } from "@quipu/core";
import { keySlot, slotCount } from "@quipu/routing";
import type { KeyName, Position } from "./keys.ts";

/** Databases that clients can select. */
const clientDatabases = 16;
/** The fields of database `n` are in database 32 + n. */
export const firstFieldDatabase = 32;
/** The leftovers of deleted hashes of database `n` are in database 64 + n: see {@link HashFields}. */
const firstLeftoverDatabase = 64;
/** The rules for single keys of database `n` are in database 80 + n, under the same keys: see {@link KeyRules}. */
const firstRuleDatabase = 80;
/** Their closed windows are in database 96 + n: see {@link ClosedWindows}. */
const firstWindowDatabase = 96;
/** Those of them that holds can still add to are also in database 48 + n. */
const firstHeldWindowDatabase = 48;
/** The periods of its customers are in database 112 + n: see {@link Periods}. */
const firstPeriodDatabase = 112;
/** Their plans are in database 128 + n: see {@link CustomerPlans}. */
const firstPlanDatabase = 128;
/** Every database number in use is below this one. */
export const databaseEnd: number = firstPlanDatabase + clientDatabases;

const openBrace = 0x7b;
const closeBrace = 0x7d;
/** The most bytes before the hash's key in the name of a field: braces, tag, and the long form of the length. */
export const fieldNameBytes = 7;
/** A length byte with this value means that the length follows in two bytes. */
const longLength = 255;

export function isFieldDatabase(database: number): boolean {
  return database >= firstFieldDatabase && database < firstFieldDatabase + clientDatabases;
}

export function isLeftoverDatabase(database: number): boolean {
  return database >= firstLeftoverDatabase && database < firstLeftoverDatabase + clientDatabases;
}

export function isRuleDatabase(database: number): boolean {
  return database >= firstRuleDatabase && database < firstRuleDatabase + clientDatabases;
}

export function ruleDatabaseOf(clientDatabase: number): number {
  return firstRuleDatabase + clientDatabase;
}

export function isWindowDatabase(database: number): boolean {
  return database >= firstWindowDatabase && database < firstWindowDatabase + clientDatabases;
}

export function windowDatabaseOf(clientDatabase: number): number {
  return firstWindowDatabase + clientDatabase;
}

export function isHeldWindowDatabase(database: number): boolean {
  return database >= firstHeldWindowDatabase && database < firstHeldWindowDatabase + clientDatabases;
}

export function heldWindowDatabaseOf(clientDatabase: number): number {
  return firstHeldWindowDatabase + clientDatabase;
}

export function isPeriodDatabase(database: number): boolean {
  return database >= firstPeriodDatabase && database < firstPlanDatabase;
}

export function periodDatabaseOf(clientDatabase: number): number {
  return firstPeriodDatabase + clientDatabase;
}

export function planDatabaseOf(clientDatabase: number): number {
  return firstPlanDatabase + clientDatabase;
}

/** True for the hidden databases whose entries have the names that clients know: key rules, closed windows, periods and plans. */
export function isCompanionDatabase(database: number): boolean {
  return (database >= firstRuleDatabase && database < databaseEnd) || isHeldWindowDatabase(database);
}

export function companionDatabasesOf(clientDatabase: number): readonly number[] {
  return [ruleDatabaseOf, windowDatabaseOf, periodDatabaseOf, heldWindowDatabaseOf, planDatabaseOf].map((of) =>
    of(clientDatabase),
  );
}

/** True if the entries of the database are in the lists of their slots. */
export function isListedBySlot(database: number): boolean {
  return database < firstFieldDatabase || isCompanionDatabase(database);
}

/** The database that clients see for an entry. */
export function clientDatabaseOf(database: number): number {
  return database < firstFieldDatabase ? database : database % clientDatabases;
}

/** Returns the databases that store the entries of a client database: itself, its fields, leftovers and companions. */
export function databasesBehind(database: number): readonly number[] {
  return [database, firstFieldDatabase + database, firstLeftoverDatabase + database, ...companionDatabasesOf(database)];
}

/** For each slot, two bytes that hash to it. */
let tags: Uint16Array | undefined;

/** Builds the tags. Four pairs of bytes hash to each slot; this picks the last one without a closing brace. */
function makeTags(): Uint16Array {
  const made = new Uint16Array(slotCount);
  const pair = new Uint8Array(2);
  for (let tag = 0; tag <= 0xffff; tag++) {
    pair[0] = tag >>> 8;
    pair[1] = tag;
    if (pair[0] !== closeBrace && pair[1] !== closeBrace) made[keySlot(pair)] = tag;
  }
  return made;
}

/**
 * Writes the bytes before the hash's key, which has `length` bytes, and returns the offset at which that key begins.
 */
function writeHead(target: Uint8Array, slot: number, length: number): number {
  tags ??= makeTags();
  const tag = tags[slot] as number;
  target[0] = openBrace;
  target[1] = tag >>> 8;
  target[2] = tag;
  target[3] = closeBrace;
  target[4] = length < longLength ? length : longLength;
  if (length < longLength) return 5;
  target[5] = length >>> 8;
  target[6] = length;
  return fieldNameBytes;
}

/**
 * Writes the key of a field to the beginning of `target` and returns its length. Hash key and field are
 * `bytes[keyStart, keyEnd)` and `bytes[fieldStart, fieldEnd)`.
 */
export function writeFieldKey(
  target: Uint8Array,
  bytes: Uint8Array,
  keyStart: number,
  keyEnd: number,
  fieldStart: number,
  fieldEnd: number,
): number {
  let end = writeHead(target, keySlot(bytes, keyStart, keyEnd), keyEnd - keyStart);
  for (let at = keyStart; at < keyEnd; at++) target[end++] = bytes[at] as number;
  for (let at = fieldStart; at < fieldEnd; at++) target[end++] = bytes[at] as number;
  return end;
}

/** Returns the name under which the field of a hash is stored as a counter. `database` is that of the hash. */
export function fieldName(database: number, key: Uint8Array, field: Uint8Array): KeyName {
  const target = new Uint8Array(fieldStartOf(key.length) + field.length);
  const start = writeHead(target, keySlot(key), key.length);
  target.set(key, start);
  target.set(field, start + key.length);
  return { database: firstFieldDatabase + database, key: target };
}

/** Returns the offset at which the hash's key begins within the key of a field. */
export function hashKeyStart(bytes: Uint8Array, start: number): number {
  return start + (bytes[start + 4] === longLength ? fieldNameBytes : 5);
}

/**
 * Returns the offset at which the hash's key ends within the key of a field. Never past `end`, even for invalid bytes.
 */
export function hashKeyEnd(bytes: Uint8Array, start: number, end: number): number {
  const short = bytes[start + 4] ?? 0;
  const length = short === longLength ? ((bytes[start + 5] ?? 0) << 8) | (bytes[start + 6] ?? 0) : short;
  return Math.min(end, hashKeyStart(bytes, start) + length);
}

/** Returns a view of the key that clients know. For a field, this is the key of its hash. */
export function clientKeyOf(
  database: number,
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
): Uint8Array {
  if (database < firstFieldDatabase || isCompanionDatabase(database))
    return end - start === bytes.length ? bytes : bytes.subarray(start, end);
  return bytes.subarray(Math.min(end, hashKeyStart(bytes, start)), hashKeyEnd(bytes, start, end));
}

/** The name of the hash to which a field, or a leftover, belongs. Its key is a view. */
export function hashNameOf({ database, key }: KeyName): KeyName {
  return { database: clientDatabaseOf(database), key: clientKeyOf(database, key) };
}

/** Returns the offset at which the field begins in its name, given the length of its hash's key. */
export function fieldStartOf(hashKeyLength: number): number {
  return (hashKeyLength < longLength ? 5 : fieldNameBytes) + hashKeyLength;
}

/** Returns a view of the field within its name. */
export function fieldOf(key: Uint8Array): Uint8Array {
  return key.subarray(hashKeyEnd(key, 0, key.length));
}

/** For messages: the key of a counter, or hash and field with a space between them. */
export function shownKey({ database, key }: KeyName): Uint8Array {
  if (database < firstFieldDatabase) return key;
  const [hash, field] = [clientKeyOf(database, key), fieldOf(key)];
  const shown = new Uint8Array(hash.length + 1 + field.length).fill(0x20);
  shown.set(hash);
  shown.set(field, hash.length + 1);
  return shown;
}

/** Returns the name of the leftover of a deleted hash that was created at `birth`. */
export function leftoverName({ database, key }: KeyName, birth: Position): KeyName {
  const writer = new ByteWriter(16);
  writer.varint(birth.lsn);
  writer.varint(birth.index);
  return { database: firstLeftoverDatabase + database, key: fieldName(database, key, writer.copy()).key };
}
