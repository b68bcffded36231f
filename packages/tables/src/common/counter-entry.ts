/** Encodes the content of one counter, for snapshots and checkpoints. */
import { type ByteReader, type ByteWriter, type Int64, int64Max, int64Min } from "@quipu/core";
import { positionCodec } from "./codec-fields.ts";
import type { Position } from "./keys.ts";

/**
 * The placeholder value of a hash. It is compared by identity, so no byte string of a client can be mistaken for it.
 */
export const hashValue: Uint8Array = new Uint8Array(0);

/** One end of the bounds, and its field in a column of bounds. */
export type BoundEnd = 0 | 1;
export const minimumEnd = 0;
export const maximumEnd = 1;

/** Stored as a counter's own bound: no bound at this end, whatever the rule says. */
export const unbounded: readonly [minimum: Int64, maximum: Int64] = [int64Min, int64Max];

/** True if a counter's own bound is the {@link unbounded} value for this end. */
export function isUnbounded(bound: Int64 | null, end: BoundEnd): boolean {
  return bound === unbounded[end];
}

/** The grants of a counter (counters/grants.ts). */
export interface StoredGrants {
  /** The encoded grants, as they were when the last one was added or ended. */
  readonly list: Uint8Array;
  /** What is left now of those that have not ended. */
  readonly spendable: number;
}

export interface CounterContent {
  /** The value, or `hashValue` for a hash, whose fields are separate counters. */
  readonly value: Int64 | Uint8Array;
  readonly versionLsn: number;
  readonly versionIndex: number;
  /** The expiry time, or -1 if the key does not expire. */
  readonly expiresAtMs: number;
  /** The counter's own bounds. Null if the rule's bound applies. */
  readonly minimum: Int64 | null;
  readonly maximum: Int64 | null;
  /**
   * The mark by which holds identify the counter (held-counters.ts), or null if it was never held. For a hash, the
   * position at which it was created, by which it recognizes its fields.
   */
  readonly heldMark: Position | null;
  /** The warning marks of the counter (watch/crossing-watch.ts); 0 if it has none. */
  readonly warned: number;
  readonly grants: StoredGrants | null;
}

/** The first byte of an integer that has nothing but its version. */
export const plainContent = 0;
const isBytes = 1;
const hasExpiry = 2;
const hasMinimum = 4;
const hasMaximum = 8;
const hasHeldMark = 16;
const isHash = 32;
/** The warning marks use the two bits above the other flags. */
const warnedShift = 6;
const hasGrants = 256;

export function writeContent(writer: ByteWriter, content: CounterContent): void {
  const { value, minimum, maximum, expiresAtMs, heldMark, grants } = content;
  const bytes = typeof value === "object" && value !== hashValue;
  writer.varint(
    (bytes ? isBytes : 0) |
      (value === hashValue ? isHash : 0) |
      (expiresAtMs >= 0 ? hasExpiry : 0) |
      (minimum === null ? 0 : hasMinimum) |
      (maximum === null ? 0 : hasMaximum) |
      (heldMark === null ? 0 : hasHeldMark) |
      (grants === null ? 0 : hasGrants) |
      (content.warned << warnedShift),
  );
  if (bytes) writer.bytesWithLength(value);
  else if (typeof value !== "object") writer.int64(value);
  writer.varint(content.versionLsn);
  writer.varint(content.versionIndex);
  if (expiresAtMs >= 0) writer.varint(expiresAtMs);
  if (minimum !== null) writer.int64(minimum);
  if (maximum !== null) writer.int64(maximum);
  if (heldMark !== null) positionCodec.write(writer, heldMark);
  if (grants === null) return;
  writer.bytesWithLength(grants.list);
  writer.varint(grants.spendable);
}

/** Byte strings are copied. Throws DecodeError. */
export function readContent(reader: ByteReader): CounterContent {
  const flags = reader.varint();
  return {
    value: readValue(reader, flags),
    versionLsn: reader.varint(),
    versionIndex: reader.varint(),
    expiresAtMs: (flags & hasExpiry) === 0 ? -1 : reader.varint(),
    minimum: (flags & hasMinimum) === 0 ? null : reader.int64(),
    maximum: (flags & hasMaximum) === 0 ? null : reader.int64(),
    heldMark: (flags & hasHeldMark) === 0 ? null : positionCodec.read(reader),
    warned: (flags >>> warnedShift) & 3,
    grants: (flags & hasGrants) === 0 ? null : { list: reader.bytes().slice(), spendable: reader.varint() },
  };
}

function readValue(reader: ByteReader, flags: number): Int64 | Uint8Array {
  if ((flags & isHash) !== 0) return hashValue;
  return (flags & isBytes) === 0 ? reader.int64() : reader.bytes().slice();
}
