/** Types for databases, keys and versions. */
import { type Lsn, stringOfBytes } from "@quipu/core";

/** One of Redis' 16 numbered databases: a namespace, 0..15. */
export type Database = number;

export interface KeyName {
  readonly database: Database;
  readonly key: Uint8Array;
}

/**
 * Where an operation is in the log: its record, and its index in that record. Written `lsn-index`. The version of a
 * value is the position of its last change.
 */
export interface Position {
  readonly lsn: Lsn;
  readonly index: number;
}

export function samePosition(left: Position, right: Position): boolean {
  return left.lsn === right.lsn && left.index === right.index;
}

/** Formats a position as `lsn-index`. */
export function positionText(lsn: number, index: number): string {
  return `${lsn}-${index}`;
}

/** The key as text, for maps. */
export function keyText(database: Database, key: Uint8Array): string {
  return String.fromCharCode(database) + stringOfBytes(key);
}
