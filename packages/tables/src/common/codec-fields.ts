/**
 * The codecs of fields that many operations and entries have: databases, keys, expiry changes, positions and others.
 */
import {
  type ByteReader,
  type Codec,
  codec,
  DecodeError,
  type Int64,
  InvariantViolation,
  type Lsn,
  stringOfBytes,
} from "@quipu/core";
import { isCompanionDatabase, isFieldDatabase } from "./field-name.ts";
import type { Database, KeyName, Position } from "./keys.ts";

/** Redis' default number of databases, and one more for the entries of the cluster itself. */
export const databaseCount = 17;
/** Data of the cluster itself, such as its nodes. Clients cannot SELECT it, and FLUSHALL does not delete it. */
export const systemDatabase = 16;
/**
 * The most keys in a command, operations in a transaction, or items in any other list. Redis has the same limit for the
 * arguments of a command.
 */
export const itemsMax: number = 1024 * 1024;

/** True for a client database, the system database, and the databases that store fields and companions. */
export function isDatabase(database: number): boolean {
  return (
    Number.isInteger(database) &&
    database >= 0 &&
    (database < databaseCount || isFieldDatabase(database) || isCompanionDatabase(database))
  );
}

/** Written by hand, because each addition has a database. */
export const databaseCodec: Codec<Database> = {
  bytesMin: 1,
  write(writer, database) {
    if (!isDatabase(database)) throw new InvariantViolation(`no database ${database}`);
    writer.u8(database);
  },
  read(reader) {
    const database = reader.u8();
    if (!isDatabase(database)) throw new DecodeError(`no database ${database}`);
    return database;
  },
};

/** Stands for all databases, for FLUSHALL. */
const everyDatabase = 255;

/** A database, or null for all of them. */
export const databaseOrAll: Codec<Database | null> = codec.checked(
  codec.mapped(
    codec.u8,
    (database: Database | null) => database ?? everyDatabase,
    (byte) => (byte === everyDatabase ? null : byte),
  ),
  (database) => database !== null && database >= databaseCount && `no database ${database}`,
);

/** The database of an operation that is always for all of them. */
export const allDatabases = codec.checked(
  databaseOrAll,
  (database) => database !== null && `database ${database} instead of all`,
) as Codec<null>;

export function listOf<Item>(item: Codec<Item>): Codec<readonly Item[]> {
  return codec.list(item, itemsMax);
}

/** Several byte strings, such as keys. */
export const bytesList: Codec<readonly Uint8Array[]> = listOf(codec.bytes);
export const bytesOrNull: Codec<Uint8Array | null> = codec.nullable(codec.bytes);
export const int64OrNull: Codec<Int64 | null> = codec.nullable(codec.int64);

/** The fields of a key, for the start of a struct. The key is a view. */
export const keyFields: codec.Fields<KeyName> = { database: databaseCodec, key: codec.bytes };
export const copiedKeyFields: codec.Fields<KeyName> = { database: databaseCodec, key: codec.copiedBytes };

/** A varint is a safe integer >= 0, which is all that an Lsn requires. */
export const lsnCodec = codec.varint as unknown as Codec<Lsn>;
export const positionCodec: Codec<Position> = codec.struct<Position>({ lsn: lsnCodec, index: codec.varint });

/** The two halves of a 64-bit hash. */
export const fingerprintCodec: Codec<{ readonly low: number; readonly high: number }> = codec.struct({
  low: codec.i32,
  high: codec.i32,
});

/** The change that a write makes to the expiry of its key. */
export type ExpiryChange =
  | { readonly type: "clear" }
  | { readonly type: "keep" }
  | { readonly type: "in"; readonly ms: number }
  | { readonly type: "at"; readonly ms: number };

export type TimedExpiry = Extract<ExpiryChange, { readonly ms: number }>;

/** Times are signed: EXPIRE with a negative time deletes the key. */
const timed = { in: [2, { ms: codec.safeInteger }], at: [3, { ms: codec.safeInteger }] } as const;

export const timedExpiryCodec: Codec<TimedExpiry> = codec.union<TimedExpiry>("type", timed);
export const expiryCodec: Codec<ExpiryChange> = codec.union<ExpiryChange>("type", {
  clear: [0, {}],
  keep: [1, {}],
  ...timed,
});

/** A text with one byte for each character. */
export const asciiCodec: Codec<string> = {
  bytesMin: 1,
  write(writer, text) {
    writer.varint(text.length);
    for (let at = 0; at < text.length; at++) writer.u8(text.charCodeAt(at));
  },
  read: (reader) => stringOfBytes(reader.bytes()),
};

/** Printable ASCII, because a history prints names to terminals. */
const userNamePattern = /^[!-~]{1,63}$/;

export function readUserName(reader: ByteReader, pattern: RegExp = userNamePattern): string {
  const name = asciiCodec.read(reader);
  if (!pattern.test(name)) throw new DecodeError("not the name of a user");
  return name;
}

export const userNameCodec: Codec<string> = { ...asciiCodec, read: (reader) => readUserName(reader) };

const userMark = 2;

/** The name of a user, or no bytes at all. The next field must begin with a flag, which is never the mark. */
export const userBeforeFlag: Codec<string | undefined> = {
  bytesMin: 0,
  write(writer, user) {
    if (user === undefined) return;
    writer.u8(userMark);
    userNameCodec.write(writer, user);
  },
  read(reader) {
    if (reader.source[reader.position] !== userMark) return undefined;
    reader.u8();
    return readUserName(reader);
  },
};
