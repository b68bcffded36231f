/**
 * The meta entry of a store or snapshot: the fields of the state outside its tables, and the position up to which it is
 * applied.
 */
import { type ByteReader, ByteWriter, codec, DecodeError, type Lsn, versionError } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import { noFeatureLevel } from "./common/feature-level.ts";
import { ContentHash } from "./common/hash.ts";
import type { ShortageEnds } from "./common/shortage.ts";
import { slotSetCodec } from "./common/split-command.ts";
import { makeStoreKey } from "./common/store-key.ts";
import type { RetainedMeta } from "./retained/retained-table.ts";
import { ScriptClock } from "./scripts/script-clock.ts";

export interface Meta {
  logTimeMs: number;
  /** See `State.keyLagMs`. */
  keyLagMs: number;
  scriptClock: ScriptClock;
  readonly retained: { readonly meta: RetainedMeta };
  readonly shortageEnds: ShortageEnds;
  readonly flushes: number[];
  expiredKeys: number;
  featureLevel: number;
  /** The epoch of the shard's slots. Records of another epoch are void (docs/design/sharding.md#splits). */
  epoch: number;
  /** The slots of the shard. Undefined if it still has those that it got when the cluster was bootstrapped. */
  slots: SlotSet | undefined;
}

/** The header of a record has 8 bits for the level. */
const featureLevelEnd = 0xff;

/** First byte of the key. */
export const metaPrefix = 0x6d; // m
/** First byte of the value. A later format must also change the layout or the checksum: see {@link loadMeta}. */
const storeFormat = 6;
const checksumBytes = 4;

export function metaEntry(meta: Meta, position: number): { readonly key: Uint8Array; readonly value: Uint8Array } {
  const writer = new ByteWriter(64);
  writer.u8(storeFormat);
  writer.varint(position);
  writer.varint(meta.logTimeMs);
  codec.flag.write(writer, meta.keyLagMs !== Infinity);
  if (meta.keyLagMs !== Infinity) writer.varint(meta.keyLagMs);
  const retained = meta.retained.meta;
  writer.varint(retained.postponedMs);
  writer.varint(retained.floorMs);
  writer.varint(retained.added);
  writer.u32(retained.sumLow);
  writer.u32(retained.sumHigh);
  writer.varint(meta.shortageEnds.memoryMs);
  writer.varint(meta.shortageEnds.diskMs);
  writer.varint(meta.expiredKeys);
  writer.varint(meta.featureLevel);
  writer.varint(meta.epoch);
  codec.flag.write(writer, meta.slots !== undefined);
  if (meta.slots !== undefined) slotSetCodec.write(writer, meta.slots);
  meta.scriptClock.write(writer, meta.logTimeMs);
  for (const count of flushesOf(meta.flushes)) writer.varint(count);
  writer.u32(checkOf(meta, position));
  return { key: makeStoreKey(metaPrefix, 0, 0, 0), value: writer.copy() };
}

/** Reads the entry into `meta`. Returns the position. Throws DecodeError, VERSION_TOO_OLD or VERSION_TOO_NEW. */
export function loadMeta(meta: Meta, reader: ByteReader): Lsn {
  const format = reader.u8();
  const unsupported = versionError("the state has format", format, storeFormat);
  let position: Lsn;
  try {
    position = readFields(meta, reader);
  } catch (error) {
    throw (error instanceof DecodeError && unsupported) || error;
  }
  // The checksum shows that the entry has our format, so its first byte is damaged.
  if (unsupported !== undefined) throw new DecodeError(`format ${format}, ours is ${storeFormat}`);
  return position;
}

function readFields(meta: Meta, reader: ByteReader): Lsn {
  const position = reader.varint() as Lsn; // A varint is a safe integer >= 0, which is all that an Lsn requires.
  meta.logTimeMs = reader.varint();
  meta.keyLagMs = codec.flag.read(reader) ? reader.varint() : Infinity;
  const retained = meta.retained.meta;
  retained.postponedMs = reader.varint();
  retained.floorMs = reader.varint();
  retained.added = reader.varint();
  retained.sumLow = reader.u32() | 0;
  retained.sumHigh = reader.u32() | 0;
  meta.shortageEnds.memoryMs = reader.varint();
  meta.shortageEnds.diskMs = reader.varint();
  meta.expiredKeys = reader.varint();
  meta.featureLevel = readLevel(reader);
  meta.epoch = reader.varint();
  meta.slots = codec.flag.read(reader) ? slotSetCodec.read(reader) : undefined;
  meta.scriptClock = ScriptClock.read(reader);
  for (const at of meta.flushes.keys()) meta.flushes[at] = reader.remaining > checksumBytes ? reader.varint() : 0;
  if (reader.u32() !== checkOf(meta, position)) throw new DecodeError("wrong checksum");
  return position;
}

/** Takes the fields that outlive a shard from the stored meta entry of a merge's source. Throws DecodeError. */
export function importMeta(meta: Meta, reader: ByteReader): void {
  const { retained, shortageEnds, flushes } = meta;
  const other = {
    ...meta,
    retained: { meta: { ...retained.meta } },
    shortageEnds: { ...shortageEnds },
    flushes: [...flushes],
  };
  loadMeta(other, reader);
  meta.keyLagMs = Math.min(meta.keyLagMs, other.keyLagMs);
  meta.featureLevel = Math.max(meta.featureLevel, other.featureLevel);
  meta.scriptClock.merge(other.scriptClock);
  meta.expiredKeys += other.expiredKeys;
}

/** Leaves out the zeros at the end, which are usually all. */
function flushesOf(flushes: readonly number[]): readonly number[] {
  return flushes.slice(0, flushes.findLastIndex((count) => count > 0) + 1);
}

function readLevel(reader: ByteReader): number {
  const level = reader.varint();
  if (level < noFeatureLevel || level > featureLevelEnd) throw new DecodeError(`feature level ${level}`);
  return level;
}

/**
 * Returns the checksum of the entry. Without it, a damaged feature level would look like the state of a later version,
 * and would not be repaired.
 */
function checkOf(meta: Meta, position: number): number {
  const hash = new ContentHash();
  hash.start(metaPrefix);
  hash.double(position);
  hash.double(meta.expiredKeys);
  hashMeta(hash, meta);
  hash.finish();
  return hash.low >>> 0;
}

/** Adds the fields that replicas compare to `hash`. */
export function hashMeta(
  hash: ContentHash,
  { logTimeMs, keyLagMs, featureLevel, epoch, slots, retained, shortageEnds, flushes, scriptClock }: Meta,
): void {
  for (const value of Object.values(retained.meta)) hash.double(value as number);
  hash.double(shortageEnds.memoryMs);
  hash.double(shortageEnds.diskMs);
  hash.double(logTimeMs);
  if (keyLagMs !== Infinity) hash.double(keyLagMs);
  for (const value of scriptClock.entries(logTimeMs).flat()) hash.double(value);
  hash.word(featureLevel);
  hash.double(epoch);
  for (const count of flushesOf(flushes)) hash.double(count);
  for (const [first, last] of slots?.ranges ?? []) hash.word((first << 16) | last);
}
