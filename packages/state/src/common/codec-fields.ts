/**
 * Encodes the fields of operations: databases, expiry changes, positions and others. Each has its writer and reader
 * side by side.
 */
import {
  type ByteReader,
  type ByteWriter,
  DecodeError,
  type Int64,
  invariant,
  type Lsn,
  unreachable,
} from "@quipu/core";
import { isFieldDatabase } from "./field-name.ts";
import type { Database, Position } from "./keys.ts";

/** Redis' default number of databases, and one more for the entries of the cluster itself. */
export const databaseCount = 17;
/** Data of the cluster itself, such as its nodes. Clients cannot SELECT it, and FLUSHALL does not delete it. */
export const systemDatabase = 16;
/**
 * The most keys in a command, operations in a transaction, or items in any other list. Redis has the same limit for the
 * arguments of a command.
 */
export const itemsMax: number = 1024 * 1024;

/** True for a client database, the system database, and the databases that store the fields of hashes. */
export function isDatabase(database: number): boolean {
  return Number.isInteger(database) && database >= 0 && (database < databaseCount || isFieldDatabase(database));
}

export function writeDatabase(writer: ByteWriter, database: Database): void {
  invariant(isDatabase(database), `no database ${database}`);
  writer.u8(database);
}

export function readDatabase(reader: ByteReader): Database {
  const database = reader.u8();
  if (!isDatabase(database)) throw new DecodeError(`no database ${database}`);
  return database;
}

export function writeFlag(writer: ByteWriter, flag: boolean): void {
  writer.u8(flag ? 1 : 0);
}

export function readFlag(reader: ByteReader): boolean {
  const flag = reader.u8();
  if (flag > 1) throw new DecodeError(`flag is ${flag}`);
  return flag === 1;
}

export function writeOptionalInt64(writer: ByteWriter, value: Int64 | null): void {
  writeFlag(writer, value !== null);
  if (value !== null) writer.int64(value);
}

export function readOptionalInt64(reader: ByteReader): Int64 | null {
  return readFlag(reader) ? reader.int64() : null;
}

export function writeOptionalBytes(writer: ByteWriter, value: Uint8Array | null): void {
  writeFlag(writer, value !== null);
  if (value !== null) writer.bytesWithLength(value);
}

export function readOptionalBytes(reader: ByteReader): Uint8Array | null {
  return readFlag(reader) ? reader.bytes() : null;
}

export function writePosition(writer: ByteWriter, position: Position): void {
  writer.varint(position.lsn);
  writer.varint(position.index);
}

export function readPosition(reader: ByteReader): Position {
  const lsn = reader.varint() as Lsn; // A varint is a safe integer >= 0, which is all that an Lsn requires.
  return { lsn, index: reader.varint() };
}

/** The change that a write makes to the expiry of its key. */
export type ExpiryChange =
  | { readonly type: "clear" }
  | { readonly type: "keep" }
  | { readonly type: "in"; readonly ms: number }
  | { readonly type: "at"; readonly ms: number };

const expiryClear = 0;
const expiryKeep = 1;
const expiryIn = 2;
const expiryAt = 3;

/** Times are signed: EXPIRE with a negative time deletes the key. */
export function writeExpiry(writer: ByteWriter, expiry: ExpiryChange): void {
  switch (expiry.type) {
    case "clear":
      return writer.u8(expiryClear);
    case "keep":
      return writer.u8(expiryKeep);
    case "in":
      writer.u8(expiryIn);
      return writer.int64(expiry.ms);
    case "at":
      writer.u8(expiryAt);
      return writer.int64(expiry.ms);
    default:
      return unreachable(expiry);
  }
}

export function readExpiry(reader: ByteReader): ExpiryChange {
  const tag = reader.u8();
  switch (tag) {
    case expiryClear:
      return { type: "clear" };
    case expiryKeep:
      return { type: "keep" };
    case expiryIn:
      return { type: "in", ms: reader.safeInteger() };
    case expiryAt:
      return { type: "at", ms: reader.safeInteger() };
    default:
      throw new DecodeError(`unknown expiry tag ${tag}`);
  }
}

export function writeKeys(writer: ByteWriter, keys: readonly Uint8Array[]): void {
  writeItemCount(writer, keys.length);
  for (const key of keys) writer.bytesWithLength(key);
}

export function readKeys(reader: ByteReader): Uint8Array[] {
  const count = reader.itemCount(itemsMax, 1);
  const keys: Uint8Array[] = [];
  for (let index = 0; index < count; index++) keys.push(reader.bytes());
  return keys;
}

export function writeItemCount(writer: ByteWriter, count: number): void {
  invariant(count <= itemsMax, `${count} items, limit ${itemsMax}`); // Clients cannot send more.
  writer.varint(count);
}

/** Stands for all databases, for FLUSHALL. */
const everyDatabase = 255;

export function writeDatabaseOrAll(writer: ByteWriter, database: Database | null): void {
  if (database === null) writer.u8(everyDatabase);
  else writeDatabase(writer, database);
}

export function readDatabaseOrAll(reader: ByteReader): Database | null {
  const database = reader.u8();
  if (database === everyDatabase) return null;
  if (database >= databaseCount) throw new DecodeError(`no database ${database}`);
  return database;
}

/** Printable ASCII, because a history prints names to terminals. */
const userNamePattern = /^[!-~]{1,63}$/;

export function writeUserName(writer: ByteWriter, name: string): void {
  writer.varint(name.length);
  for (let at = 0; at < name.length; at++) writer.u8(name.charCodeAt(at));
}

export function readUserName(reader: ByteReader, pattern: RegExp = userNamePattern): string {
  const name = reader.bytes().reduce((text, byte) => text + String.fromCharCode(byte), "");
  if (!pattern.test(name)) throw new DecodeError("not the name of a user");
  return name;
}
