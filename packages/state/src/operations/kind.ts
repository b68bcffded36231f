/**
 * What the file of an operation has to define. Everything else (encoding, claims, slots and shards, the feature level
 * of a record) follows from the table in `../operations.ts`.
 */
import type { ByteReader, ByteWriter } from "@quipu/core";
import { readDatabase, readKeys, writeDatabase, writeKeys } from "../common/codec-fields.ts";
import type { Database, KeyName } from "../common/keys.ts";
import type { OutcomeValue } from "../common/outcome.ts";
import type { IntentMode } from "../storage/intents.ts";
import type { State } from "../tables/state.ts";

/** `mode`: how the operation uses this key, if not as its kind says. */
export type TakeKey = (key: Uint8Array, mode?: IntentMode) => void;

interface Kind<Operation extends { readonly type: string }> {
  readonly type: Operation["type"];
  /** First byte of the encoding. Never reused, because new code replays old logs. */
  readonly opcode: number;
  /** The feature level that a reader needs (decision 0012). A new operation raises `featureLevelMax`. */
  readonly level: number;
  /**
   * What its keys may be, if they exist. Others get WRONG_TYPE. Default: counters and strings. "anything" is also for operations whose keys
   * are names of holds and locks.
   */
  readonly on?: "hashes" | "anything";
  /**
   * Set if the length of the operation does not limit its work: the most steps that it spends of `state.budget`, before it
   * changes anything. Infinity: all that a request has. Protocol servers pace such operations.
   */
  readonly stepsMax?: number;
  /** Calls `take` with each key of the operation. Null: it is on a whole database. */
  readonly keys: ((operation: Operation, take: TakeKey) => void) | null;
  /** Writes everything after the opcode. */
  write(writer: ByteWriter, operation: Operation): void;
  /** Reads what `write` has written. Byte strings are views. Throws DecodeError. */
  read(reader: ByteReader): Operation;
}

export interface WriteKind<Operation extends { readonly type: string }> extends Kind<Operation> {
  /** "add": it only adds to its key, so it waits for other additions only if it does not fit. */
  readonly mode: "add" | "write";
  /** `state.index` is the index of this operation. After an error, nothing may be changed. */
  apply(state: State, operation: Operation): OutcomeValue;
  /** Calls `take` with each key that the operation changes and does not name. */
  impliedKeys?(state: State, operation: Operation, take: (key: Uint8Array) => void): void;
  /**
   * True: the operation is possible where a rule says that counters may only grow. Its value is checked where it is written.
   * Without this function, it is refused.
   */
  growsOnly?(operation: Operation): boolean;
  /**
   * True: it cannot be taken back, because others may have heard of it. So it is in no transaction that is all or nothing, or over several
   * shards.
   */
  readonly isFinal?: true;
  /** True if a condition was not met, so that nothing was done. Not called for errors. */
  isRefusal?(operation: Operation, outcome: OutcomeValue): boolean;
}

/** Reads are in records only inside transactions, sessions and idempotent commands. */
export interface ReadKind<Operation extends { readonly type: string }> extends Kind<Operation> {
  readonly mode: "read";
  /**
   * Returns VALUE_TOO_LARGE, and no other error but that of steps, if the outcome would have more than `bytesMax` bytes; this must be
   * known before it is built. The outcome must not depend on the order or layout of tables. `nowMs`: the present, for
   * the remaining time of keys.
   */
  evaluate(state: State, operation: Operation, bytesMax: number, nowMs: number): OutcomeValue;
  /**
   * The number of its keys that exist, for INFO's hits and misses. Without this function, the operation does not count
   * there.
   */
  hits?(outcome: OutcomeValue): number;
}

export const oneKey = ({ key }: KeyName, take: (key: Uint8Array) => void): void => take(key);

export function writeName(writer: ByteWriter, { database, key }: KeyName): void {
  writeDatabase(writer, database);
  writer.bytesWithLength(key);
}

export function readName(reader: ByteReader): KeyName {
  const database = readDatabase(reader);
  return { database, key: reader.bytes() };
}

/** Several keys of one database. */
export interface KeyNames {
  readonly database: Database;
  readonly keys: readonly Uint8Array[];
}

export const allKeys = ({ keys }: KeyNames, take: (key: Uint8Array) => void): void => keys.forEach((key) => take(key));

export function writeNames(writer: ByteWriter, { database, keys }: KeyNames): void {
  writeDatabase(writer, database);
  writeKeys(writer, keys);
}

export function readNames(reader: ByteReader): KeyNames {
  const database = readDatabase(reader);
  return { database, keys: readKeys(reader) };
}
