/**
 * The encoding of one batch. Little-endian; varints as in @quipu/core:
 *
 * ```text
 * "QLB" u8 version   u32 CRC-32 of what follows   16 bytes id   varint number   varint first position   varint records
 *     varint length of each record   the records, one after another
 * ```
 *
 * The checksum covers the name of the log, so that a batch of another log is detected. Each batch gets a new random id,
 * by which a writer that got no answer recognizes its own batch.
 *
 * A later version must include its number in the checksum: if the checksum of version 1 is right, another number is damage.
 */
import { ByteReader, ByteWriter, DecodeError, type QuipuError, type Random, versionError } from "@quipu/core";
import { crc32 } from "node:zlib";

/** 128 random bits, so ids do not repeat. The first word is the same in all batches of a writer. */
type BatchId = readonly [writer: number, number, number, number];

/** One batch, stored in the log or about to be written. */
export interface Batch {
  readonly id: BatchId;
  /** Counts the batches of a log, from 1. */
  readonly number: number;
  /** Position of `records[0]`. */
  readonly first: number;
  /** At least one. */
  readonly records: readonly Uint8Array[];
}

const version = 1;
/** "QLB". */
const letters = 0x42_4c_51;
const magic = (version << 24) | letters;
/** Magic, checksum, id and the three numbers at their maximum length. */
const headerBytesMax = 4 + 4 + 16 + 3 * 8;
/** The maximum overhead per record, in bytes. */
const lengthBytesMax = 5;

/** Upper bound for the size of a batch with these records; additive over records. */
export function batchBytesMax(records: readonly Uint8Array[]): number {
  let bytes = headerBytesMax;
  for (const record of records) bytes += recordBytesMax(record);
  return bytes;
}

function recordBytesMax(record: Uint8Array): number {
  return lengthBytesMax + record.length;
}

export function drawBatchId(random: Random, writer: number = random.uint32()): BatchId {
  return [writer, random.uint32(), random.uint32(), random.uint32()];
}

export function isSameId(left: BatchId, right: BatchId): boolean {
  return left.every((word, at) => word === right[at]);
}

export function hexOf(id: BatchId): string {
  return id.map((word) => word.toString(16).padStart(8, "0")).join("");
}

/** Initial value of the checksums of a log. */
export function checksumSeed(log: string): number {
  return crc32(log);
}

export function encodeBatch(batch: Batch, seed: number): Uint8Array {
  const writer = new ByteWriter(batchBytesMax(batch.records));
  writer.u32(magic);
  writer.u32(0);
  for (const word of batch.id) writer.u32(word);
  writer.varint(batch.number);
  writer.varint(batch.first);
  writer.varint(batch.records.length);
  for (const record of batch.records) writer.varint(record.length);
  for (const record of batch.records) writer.raw(record);
  writer.setU32(4, crc32(writer.bytes().subarray(8), seed));
  return writer.bytes();
}

/** Returns the id of a batch that is known to be intact. */
export function idOfBatch(bytes: Uint8Array): BatchId {
  const reader = new ByteReader();
  reader.reset(bytes.subarray(8));
  return readId(reader);
}

function readId(reader: ByteReader): BatchId {
  return [reader.u32(), reader.u32(), reader.u32(), reader.u32()];
}

/** Throws {@link DecodeError} if {@link encodeBatch} did not produce the bytes for this log. */
export function decodeBatch(bytes: Uint8Array, seed: number): Batch {
  const reader = new ByteReader();
  reader.reset(bytes);
  if (reader.u32() !== magic) throw new DecodeError("not a batch");
  if (reader.u32() !== crc32(bytes.subarray(8), seed)) throw new DecodeError("wrong checksum");
  const id = readId(reader);
  const number = reader.varint();
  const first = reader.varint();
  const count = reader.varint();
  if (count === 0 || count > reader.remaining) throw new DecodeError(`${count} records`);
  const lengths: number[] = [];
  while (lengths.length < count) lengths.push(reader.varint());
  let at = reader.position;
  const records = lengths.map((length) => bytes.subarray(at, (at += length)));
  if (at !== bytes.length) throw new DecodeError(`the content ends at byte ${at} of ${bytes.length}`);
  return { id, number, first, records };
}

/** Returns VERSION_TOO_OLD if a later version, and not damage, is why the bytes do not decode. `what` names the batch. */
export function batchVersionError(what: string, bytes: Uint8Array, seed: number): QuipuError | undefined {
  if (bytes.length < 8) return undefined;
  const reader = new ByteReader();
  reader.reset(bytes);
  const start = reader.u32();
  const checksum = reader.u32();
  const found = start >>> 24;
  const isLater = (start & 0xff_ff_ff) === letters && found > version && checksum !== crc32(bytes.subarray(8), seed);
  return isLater ? versionError(`${what} has format`, found, version) : undefined;
}
