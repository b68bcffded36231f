/**
 * Names of the fields of hashes. A field is a counter of its own, in a database that clients cannot select, under the key
 *
 *   `{` tag `}` length of the hash's key | the hash's key | field
 *
 * The tag has two bytes and puts the field into the slot of its hash. So everything that goes by slots (routing, splits,
 * idempotency keys, snapshots) treats fields like other counters.
 */
import { ByteWriter } from "@quipu/core";
import { keySlot, slotCount } from "@quipu/routing";
import type { KeyName, Position } from "./keys.ts";

/** Databases that clients can select. */
const clientDatabases = 16;
/** The fields of database `n` are in database 32 + n. */
export const firstFieldDatabase = 32;
/** What is left of deleted hashes of database `n` is in database 64 + n: see {@link HashFields}. */
const firstLeftoverDatabase = 64;
/** All databases of entries are below this. */
export const databaseEnd: number = firstLeftoverDatabase + clientDatabases;

const openBrace = 0x7b;
const closeBrace = 0x7d;
/** Braces, tag, and the longest form of the length. */
export const fieldNameBytes = 7;
/** In place of a length: two bytes with the length follow. */
const longLength = 255;

export function isFieldDatabase(database: number): boolean {
  return database >= firstFieldDatabase && database < firstFieldDatabase + clientDatabases;
}

export function isLeftoverDatabase(database: number): boolean {
  return database >= firstLeftoverDatabase && database < firstLeftoverDatabase + clientDatabases;
}

/** The database that clients see for an entry. */
export function clientDatabaseOf(database: number): number {
  return database < firstFieldDatabase ? database : database % clientDatabases;
}

/** The databases that have the entries of one that clients see. */
export function databasesBehind(database: number): readonly number[] {
  return [database, firstFieldDatabase + database, firstLeftoverDatabase + database];
}

/** By slot: two bytes that hash to it. */
let tags: Uint16Array | undefined;

/** Of the four pairs of bytes that hash to a slot, the last one that does not close the tag too early. */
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

/** Writes what comes before the hash's key, which has `length` bytes, and returns where that begins. */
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

/** The name under which the field of a hash is a counter. `database`: that of the hash. */
export function fieldName(database: number, key: Uint8Array, field: Uint8Array): KeyName {
  const target = new Uint8Array(fieldStartOf(key.length) + field.length);
  const start = writeHead(target, keySlot(key), key.length);
  target.set(key, start);
  target.set(field, start + key.length);
  return { database: firstFieldDatabase + database, key: target };
}

/** Where the key of the hash begins in that of a field. */
export function hashKeyStart(bytes: Uint8Array, start: number): number {
  return start + (bytes[start + 4] === longLength ? fieldNameBytes : 5);
}

/** Where it ends. Never past `end`, whatever the bytes are. */
export function hashKeyEnd(bytes: Uint8Array, start: number, end: number): number {
  const short = bytes[start + 4] ?? 0;
  const length = short === longLength ? ((bytes[start + 5] ?? 0) << 8) | (bytes[start + 6] ?? 0) : short;
  return Math.min(end, hashKeyStart(bytes, start) + length);
}

/** The key that clients know: for a field, that of its hash. A view. */
export function clientKeyOf(
  database: number,
  bytes: Uint8Array,
  start: number = 0,
  end: number = bytes.length,
): Uint8Array {
  if (database < firstFieldDatabase) return bytes.subarray(start, end);
  return bytes.subarray(Math.min(end, hashKeyStart(bytes, start)), hashKeyEnd(bytes, start, end));
}

/** The name of the hash to which a field, or a leftover, belongs. Its key is a view. */
export function hashNameOf({ database, key }: KeyName): KeyName {
  return { database: clientDatabaseOf(database), key: clientKeyOf(database, key) };
}

/** Where the field begins in its name, if the key of its hash has this length. */
export function fieldStartOf(hashKeyLength: number): number {
  return (hashKeyLength < longLength ? 5 : fieldNameBytes) + hashKeyLength;
}

/** The field in its name. A view. */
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

/** The name of what is left of a hash that began to exist at `birth`. */
export function leftoverName({ database, key }: KeyName, birth: Position): KeyName {
  const writer = new ByteWriter(16);
  writer.varint(birth.lsn);
  writer.varint(birth.index);
  return { database: firstLeftoverDatabase + database, key: fieldName(database, key, writer.copy()).key };
}
