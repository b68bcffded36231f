/** Encodes the content of one counter, for snapshots and checkpoints. */
import { type ByteReader, type ByteWriter, codec, type Int64 } from "@quipu/core";
import { positionCodec } from "./codec-fields.ts";
import type { Position } from "./keys.ts";

/**
 * The placeholder value of a collection. It is compared by identity, so no byte string of a client can be mistaken for it.
 */
export const collectionValue: Uint8Array = new Uint8Array(0);

/** The types of keys, as TYPE names them. A counter is a string. */
export const keyTypes = ["string", "hash", "set", "zset"] as const;
export type KeyType = (typeof keyTypes)[number];
export type SetType = "set" | "zset";

/** A hash, set or sorted set. Its type, and whether it is packed, stay the same until its key is removed. */
export interface Collection {
  readonly type: "hash" | SetType;
  /** The whole content of a small set or sorted set. Empty if the content is in fields, which are separate entries. */
  readonly packed: Uint8Array;
}

export const inFields: Uint8Array = new Uint8Array(0);

/** Returns the content of a list of closed windows, or of a period. Stored like a small set, it costs no object. */
export function companionContent(packed: Uint8Array): Collection {
  return { type: "zset", packed };
}

/** One end of the bounds, and its field in a column of bounds. */
export type BoundEnd = 0 | 1;
export const minimumEnd = 0;
export const maximumEnd = 1;

/** The grants of a counter (counters/grants.ts). */
export interface StoredGrants {
  /** The encoded grants, as they were when the last one was added or ended. */
  readonly list: Uint8Array;
  /** What is left now of those that have not ended. */
  readonly spendable: number;
}

/** What a counter with a rate stores besides its value (counters/draining-counters.ts). */
export interface Drain {
  /** The log time at which it had that value. */
  readonly changedAtMs: number;
  /** The fraction of a unit that had drained by then, times the rate's `intervalMs`. */
  readonly remainder: number;
}

export interface CounterContent {
  /** The value at the last change, or `collectionValue`. */
  readonly value: Int64 | Uint8Array;
  readonly collection: Collection | null;
  /** The index of a field in the order of insertion. 0 for other entries, and for fields that came to a large hash. */
  readonly ordinal: number;
  readonly versionLsn: number;
  readonly versionIndex: number;
  /** The expiry time, or -1 if the key does not expire. */
  readonly expiresAtMs: number;
  /**
   * The mark by which holds and grants identify the counter (held-counters.ts), or null if it never had one. For a hash, the
   * position at which it was created, by which it recognizes its fields.
   */
  readonly heldMark: Position | null;
  /** The warning marks of the counter (watch/crossing-watch.ts); 0 if it has none. */
  readonly warned: number;
  readonly grants: StoredGrants | null;
  readonly drain?: Drain | undefined;
}

/** The first byte of an integer that has nothing but its version. */
export const plainContent = 0;
const isBytes = 1;
const hasExpiry = 2;
const hasDrain = 4;
const hasGrants = 8;
const hasHeldMark = 16;
/** The type follows, and then the packed content of a collection, or the ordinal of a field. */
const hasType = 32;
const typeCodec = codec.oneOf(keyTypes);
const drainCodec = codec.struct<Drain>({ changedAtMs: codec.varint, remainder: codec.varint });
/** The warning marks use the two bits above the other flags. */
const warnedShift = 6;

export function writeContent(writer: ByteWriter, content: CounterContent): void {
  const { value, collection, ordinal, expiresAtMs, heldMark, grants, drain } = content;
  const isTyped = collection !== null || ordinal > 0;
  const bytes = typeof value === "object" && collection === null;
  writer.u8(
    (bytes ? isBytes : 0) |
      (isTyped ? hasType : 0) |
      (expiresAtMs >= 0 ? hasExpiry : 0) |
      (heldMark === null ? 0 : hasHeldMark) |
      (drain === undefined ? 0 : hasDrain) |
      (grants === null ? 0 : hasGrants) |
      (content.warned << warnedShift),
  );
  if (isTyped) typeCodec.write(writer, collection?.type ?? "string");
  if (collection !== null) writer.bytesWithLength(collection.packed);
  else if (isTyped) writer.varint(ordinal);
  if (bytes) writer.bytesWithLength(value);
  else if (typeof value !== "object") writer.int64(value);
  writer.varint(content.versionLsn);
  writer.varint(content.versionIndex);
  if (expiresAtMs >= 0) writer.varint(expiresAtMs);
  if (heldMark !== null) positionCodec.write(writer, heldMark);
  if (drain !== undefined) drainCodec.write(writer, drain);
  if (grants === null) return;
  writer.bytesWithLength(grants.list);
  writer.varint(grants.spendable);
}

/** Byte strings are copied. Throws DecodeError. */
export function readContent(reader: ByteReader): CounterContent {
  const flags = reader.u8();
  const type = (flags & hasType) === 0 ? undefined : typeCodec.read(reader);
  const collection = type === undefined || type === "string" ? null : { type, packed: reader.bytes().slice() };
  const ordinal = type === "string" ? reader.varint() : 0;
  return {
    value: collection === null ? readValue(reader, flags) : collectionValue,
    collection,
    ordinal,
    versionLsn: reader.varint(),
    versionIndex: reader.varint(),
    expiresAtMs: (flags & hasExpiry) === 0 ? -1 : reader.varint(),
    heldMark: (flags & hasHeldMark) === 0 ? null : positionCodec.read(reader),
    warned: (flags >>> warnedShift) & 3,
    drain: (flags & hasDrain) === 0 ? undefined : drainCodec.read(reader),
    grants: (flags & hasGrants) === 0 ? null : { list: reader.bytes().slice(), spendable: reader.varint() },
  };
}

function readValue(reader: ByteReader, flags: number): Int64 | Uint8Array {
  return (flags & isBytes) === 0 ? reader.int64() : reader.bytes().slice();
}
