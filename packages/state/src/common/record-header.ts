/**
 * The header of a record, 36 bytes, little-endian: `u8 format | u8 flags | u16 feature level | u32 node | u32 incarnation | f64 number |
 * f64 stamp in ms | u32 command count | u32 epoch`. With the flag `hasClock`, behind the commands: `f64 what the writer's clock shows, in ms`;
 * with `isHeard` too, what those of other nodes show. With the flag `hasUsers`, between the commands and the clock:
 * `marks of users (record-users.ts) | u32 their length`. With the flag `hasVoided`, at the very end: `(f64 position | u32 index) of each
 * voided command | u32 their number`. No log has this flag: a node adds it when it reads the record (decision 0064).
 */
import { ByteReader, ByteWriter, type Lsn } from "@quipu/core";
import { firstEpoch } from "@quipu/routing";
import { featureLevelMax, firstFeatureLevel } from "./feature-level.ts";
import type { LinePlace } from "./resumed.ts";

const recordFormat = 3;
export const recordHeaderBytes = 36;
/** The writer's clock is ahead of log time, and not trusted yet (decision 0025). */
const hasClock = 1;
/** The time comes from the clocks of other nodes, because the writer's clock is wrong or outvoted. */
const isHeard = 2;
/** The writer has no replica of the shard, so replicas remember the outcomes for it (decision 0040). */
const ofForwarder = 4;
/** Users sent some of the commands (decision 0047). */
const hasUsers = 8;
/** An operator has voided commands that this record would apply. */
const hasVoided = 16;
/** One of these users has exhausted a resource (decision 0077). */
const ofExhausted = 32;
const voidedBytes = 12;
const voidedCountBytes = 4;
const noneVoided: readonly LinePlace[] = [];
const clockBytes = 8;
export const usersLengthBytes = 4;

const flagsOffset = 1;
const featureLevelOffset = 2;
const commandCountOffset = 28;
const epochOffset = 32;

/** Identifies a record for ever: its node, the node's incarnation, and a number from 1 on. */
export interface RecordId {
  readonly node: number;
  readonly incarnation: number;
  readonly number: number;
  /** The writer has no replica of the shard. */
  readonly isRemote?: boolean;
}

/** What the writer of a record says of it. */
export interface RecordOrigin extends RecordId {
  /** Since when the shard had its slots when the commands were sent to it. Default: since the cluster was bootstrapped. */
  readonly epoch?: number;
}

/** A header read in place; reused. */
export class RecordHeader {
  node = 0;
  incarnation = 0;
  number = 0;
  stampMs = 0;
  /** 0: the stamp is the writer's time. */
  clockMs = 0;
  /** True if this time comes from other nodes. */
  isClockHeard = false;
  isRemote = false;
  commandCount = 0;
  /** The shard's slots may have changed since: then the record is void (decision 0041). */
  epoch: number = firstEpoch;
  featureLevel: number = firstFeatureLevel;
  /** The length of the marks of users, which begin where the commands end. 0: there are none. */
  usersBytes = 0;
  /** True if the marks of users can change outcomes. */
  hasExhausted = false;
  /** Commands that do nothing while this record is applied: its own, or earlier ones that have waited until now. */
  voided: readonly LinePlace[] = noneVoided;

  /**
   * Reads the header, and leaves the reader at the first command. False if it is invalid, or its level is above
   * `levelMax`.
   */
  read(reader: ByteReader, levelMax: number): boolean {
    if (reader.remaining < recordHeaderBytes) return false;
    const format = reader.u8();
    const flags = reader.u8();
    this.featureLevel = reader.u16();
    this.node = reader.u32();
    this.incarnation = reader.u32();
    this.number = reader.f64();
    this.stampMs = reader.f64();
    this.commandCount = reader.u32();
    this.epoch = reader.u32();
    if (format !== recordFormat || !areFlags(flags)) return false;
    if (this.featureLevel < firstFeatureLevel || this.featureLevel > levelMax) return false;
    if (!Number.isSafeInteger(this.number) || this.number < 1) return false;
    if (!Number.isSafeInteger(this.stampMs) || this.stampMs < 0) return false;
    this.clockMs = 0;
    this.isClockHeard = (flags & isHeard) !== 0;
    this.isRemote = (flags & ofForwarder) !== 0;
    this.voided = noneVoided;
    if ((flags & hasVoided) !== 0 && !this.#readVoided(reader)) return false;
    if ((flags & hasClock) !== 0 && !this.#readClock(reader)) return false;
    this.usersBytes = 0;
    this.hasExhausted = (flags & ofExhausted) !== 0;
    if ((flags & hasUsers) !== 0 && !this.#passUsers(reader)) return false;
    // Every command has at least one byte, so a wrong count cannot cause a long loop.
    return this.commandCount <= reader.remaining;
  }

  /** Reads the voided commands at the end, and removes them from the reader. */
  #readVoided(reader: ByteReader): boolean {
    if (reader.remaining < voidedCountBytes) return false;
    const { source, position, end } = reader;
    reader.reset(source, end - voidedCountBytes, end);
    const count = reader.u32();
    const start = end - voidedCountBytes - count * voidedBytes;
    if (count === 0 || start < position) return false;
    reader.reset(source, start, end);
    this.voided = Array.from({ length: count }, () => ({ lsn: reader.f64() as Lsn, command: reader.u32() }));
    reader.reset(source, position, start);
    return true;
  }

  /** Reads the clock after the commands, and removes it from the reader. */
  #readClock(reader: ByteReader): boolean {
    if (reader.remaining < clockBytes) return false;
    const { source, position, end } = reader;
    reader.reset(source, end - clockBytes, end);
    this.clockMs = reader.f64();
    reader.reset(source, position, end - clockBytes);
    return Number.isSafeInteger(this.clockMs) && this.clockMs > 0;
  }

  /** Removes the marks of users from the reader. */
  #passUsers(reader: ByteReader): boolean {
    if (reader.remaining < usersLengthBytes) return false;
    const { source, position, end } = reader;
    reader.reset(source, end - usersLengthBytes, end);
    this.usersBytes = reader.u32();
    const commandsEnd = end - usersLengthBytes - this.usersBytes;
    if (this.usersBytes === 0 || commandsEnd < position) return false;
    reader.reset(source, position, commandsEnd);
    return true;
  }
}

function areFlags(flags: number): boolean {
  const clock = flags & ~(ofForwarder | hasUsers | hasVoided | ofExhausted);
  return clock === 0 || clock === hasClock || clock === (hasClock | isHeard);
}

/** The id of the record. Undefined if its header is invalid, or its level is above `levelMax`. */
export function readRecordId(
  record: Uint8Array,
  levelMax: number = featureLevelMax,
):
  | (RecordId & Pick<RecordHeader, "stampMs" | "clockMs" | "isClockHeard" | "isRemote" | "commandCount" | "epoch">)
  | undefined {
  const header = new RecordHeader();
  const reader = new ByteReader();
  reader.reset(record);
  return header.read(reader, levelMax) ? header : undefined;
}

/**
 * The same record without its commands. If the log cannot store the commands, this one takes their number, so that the
 * next records are valid.
 */
export function withoutCommands(record: Uint8Array): Uint8Array {
  const empty = record.slice(0, recordHeaderBytes);
  empty[flagsOffset] = (record[flagsOffset] as number) & ofForwarder;
  new DataView(empty.buffer).setUint32(commandCountOffset, 0, true);
  return empty;
}

/** A copy of a record from a log, with a mark that makes every machine skip these commands. There is at least one. */
export function withVoided(record: Uint8Array, voided: readonly LinePlace[]): Uint8Array {
  const writer = new ByteWriter(record.length + voided.length * voidedBytes + voidedCountBytes);
  writer.raw(record);
  for (const { lsn, command } of voided) {
    writer.f64(lsn);
    writer.u32(command);
  }
  writer.u32(voided.length);
  const marked = writer.copy();
  marked[flagsOffset] = (record[flagsOffset] as number) | hasVoided;
  return marked;
}

/** The feature level that a reader needs. Undefined: not a record of this format. */
export function recordFeatureLevel(record: Uint8Array): number | undefined {
  if (record.length < recordHeaderBytes || record[0] !== recordFormat) return undefined;
  if (!areFlags(record[flagsOffset] as number)) return undefined;
  return new DataView(record.buffer, record.byteOffset).getUint16(featureLevelOffset, true);
}

/** Writes the header of a record whose other bytes are complete. */
export function writeHeader(record: Uint8Array, header: Readonly<Omit<RecordHeader, "read" | "voided">>): void {
  const { clockMs, isClockHeard, isRemote, featureLevel, node, incarnation, number, stampMs, commandCount, epoch } =
    header;
  const view = new DataView(record.buffer, record.byteOffset);
  view.setUint8(0, recordFormat);
  const clock = clockMs === 0 ? 0 : isClockHeard ? hasClock | isHeard : hasClock;
  const users = (header.usersBytes > 0 ? hasUsers : 0) | (header.hasExhausted ? ofExhausted : 0);
  view.setUint8(flagsOffset, clock | (isRemote ? ofForwarder : 0) | users);
  view.setUint16(featureLevelOffset, featureLevel, true);
  view.setUint32(4, node, true);
  view.setUint32(8, incarnation, true);
  view.setFloat64(12, number, true);
  view.setFloat64(20, stampMs, true);
  view.setUint32(commandCountOffset, commandCount, true);
  view.setUint32(epochOffset, epoch, true);
}
