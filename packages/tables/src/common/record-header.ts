/**
 * The header of a record, 40 bytes, little-endian: `u8 format | u8 flags | u8 feature level | u8 more flags | u32
 * node | u32 incarnation | f64 number | f64 timestamp in ms | u32 command count | u32 epoch | u32 steps of each request`.
 *
 * Flags add trailers after the commands, in this order:
 * - `hasUsers`: `marks of users (record-users.ts) | u32 their length`.
 * - `hasHash`: `f64 position | state hash, 16 characters | version | u8 its length` (docs/design/replays.md).
 * - `hasClock`: `f64 the writer's clock in ms`; with `isHeard` too, the time by the clocks of other nodes.
 * - `hasVoided`: `(f64 position | u32 index) of each voided command | u32 their number`. No log contains this flag: a
 *   node adds it when it reads the record (docs/design/state-machine.md#failed-commands).
 * - `hasEndHash`: like `hasHash`, for the state after this record. A node adds it to the last record of a copy.
 */
import { ByteReader, ByteWriter, type Lsn, type QuipuError, versionError } from "@quipu/core";
import { firstEpoch } from "@quipu/routing";
import { featureLevelMax, noFeatureLevel } from "./feature-level.ts";
import { requestStepsRange } from "./limits.ts";
import type { CommandId } from "./resumed.ts";

const recordFormat = 4;
export const recordHeaderBytes = 40;
/** The writer's clock is ahead of log time, and not trusted yet (docs/design/state-machine.md#clocks). */
const hasClock = 1;
/** The time comes from the clocks of other nodes, because the writer's clock is wrong or outvoted. */
const isHeard = 2;
/**
 * The writer has no replica of the shard, so replicas remember the outcomes for it
 * (docs/design/sharding.md#forwarding).
 */
const ofForwarder = 4;
/** Users sent some of the commands (docs/design/backup.md#history). */
const hasUsers = 8;
/** An operator has voided commands that this record would apply. */
const hasVoided = 16;
/** One of the users who sent the commands has exhausted a resource (docs/design/security.md#user-isolation). */
const ofExhausted = 32;
/** The two highest flags are the `shortageBits` of the writer (shortage.ts). */
const shortageFlags = 192;
const shortageShift = 2;
// The second byte of flags.
const hasHash = 1;
const hasEndHash = 2;
/** No majority is known to have the end hash. */
const isUnconfirmed = 4;
/** A command may look up a retained entry (docs/design/storage.md#reading-ahead). It is a hint, and changes no outcome. */
const hasLookups = 8;
const hashCharacters = 16;
/** The size of a hash in a record, without its version. */
const hashBytesMin = 8 + hashCharacters + 1;
const voidedBytes = 12;
const voidedCountBytes = 4;
const noneVoided: readonly CommandId[] = [];
const clockBytes = 8;
export const usersLengthBytes = 4;

const flagsOffset = 1;
const featureLevelOffset = 2;
const moreFlagsOffset = 3;
const commandCountOffset = 28;
const epochOffset = 32;
const stepsOffset = 36;

/** The statement that this version of Quipu had this state hash after the record at `position`. */
export interface LoggedHash {
  readonly position: number;
  readonly hash: string;
  readonly version: string;
}

/** The hash of the state after the last record of a copy of the log. */
export interface EndHash extends LoggedHash {
  /** True if a majority of the shard's replicas has it. */
  readonly isConfirmed: boolean;
}

/** The permanently unique id of a record: its node, the node's incarnation, and a number that starts at 1. */
export interface RecordId {
  readonly node: number;
  readonly incarnation: number;
  readonly number: number;
  /** The writer has no replica of the shard. */
  readonly isRemote?: boolean;
}

/** The fields of a record's header that its writer supplies. */
export interface RecordOrigin extends RecordId {
  /** The epoch of the shard when the commands were sent to it. Defaults to the first epoch. */
  readonly epoch?: number;
  /** The `shortageBits` of a writer that has a replica of the shard. Default: none. */
  readonly shortages?: number;
  /** See {@link RecordHeader.stepsMax}. */
  readonly stepsMax?: number;
  /** See {@link RecordHeader.hash}. */
  readonly hash?: LoggedHash | undefined;
}

/** A header read in place; reused. */
export class RecordHeader {
  node = 0;
  incarnation = 0;
  number = 0;
  stampMs = 0;
  /** The writer's clock in ms, or 0 if the timestamp is the writer's time. */
  clockMs = 0;
  /** True if `clockMs` comes from the clocks of other nodes. */
  isClockHeard = false;
  isRemote = false;
  commandCount = 0;
  /**
   * The shard's epoch as the writer knew it. If the shard's slots have changed since, the record is void
   * (docs/design/sharding.md#splits).
   */
  epoch: number = firstEpoch;
  /**
   * The steps of each request that the record applies, by the writer's setting. So a replay has the original budget, whatever
   * the setting is by then. Only tests write 0, which stands for the machine's own limit.
   */
  stepsMax = 0;
  featureLevel: number = noFeatureLevel;
  /** The length of the marks of users, which begin where the commands end; 0 if there are none. */
  usersBytes = 0;
  /** True if the marks of users can change outcomes. */
  hasExhausted = false;
  /** False if no command needs to be read ahead. */
  hasLookups = false;
  shortages = 0;
  /** The commands to skip while this record is applied: its own, or earlier ones that resume during it. */
  voided: readonly CommandId[] = noneVoided;
  /** The hash of an earlier state, which a majority of the shard's replicas has. */
  hash: LoggedHash | undefined = undefined;
  endHash: EndHash | undefined = undefined;

  /**
   * Reads the header, and leaves the reader at the first command. False if it is invalid, or its level is above
   * `levelMax`.
   */
  read(reader: ByteReader, levelMax: number): boolean {
    this.hash = this.endHash = undefined;
    if (reader.remaining < recordHeaderBytes) return false;
    const format = reader.u8();
    const flags = reader.u8();
    this.featureLevel = reader.u8();
    const moreFlags = reader.u8();
    this.node = reader.u32();
    this.incarnation = reader.u32();
    this.number = reader.f64();
    this.stampMs = reader.f64();
    this.commandCount = reader.u32();
    this.epoch = reader.u32();
    this.stepsMax = reader.u32();
    if (format !== recordFormat || !areFlags(flags) || moreFlags >= 2 * hasLookups) return false;
    if (this.featureLevel < noFeatureLevel || this.featureLevel > levelMax) return false;
    if (this.stepsMax > requestStepsRange.max) return false;
    if (!Number.isSafeInteger(this.number) || this.number < 1) return false;
    if (!Number.isSafeInteger(this.stampMs) || this.stampMs < 0) return false;
    this.clockMs = 0;
    this.isClockHeard = (flags & isHeard) !== 0;
    this.isRemote = (flags & ofForwarder) !== 0;
    this.hasLookups = (moreFlags & hasLookups) !== 0;
    this.voided = noneVoided;
    if ((moreFlags & hasEndHash) !== 0) {
      const hash = takeHash(reader);
      if (hash === undefined) return false;
      this.endHash = { ...hash, isConfirmed: (moreFlags & isUnconfirmed) === 0 };
    }
    if ((flags & hasVoided) !== 0 && !this.#readVoided(reader)) return false;
    if ((flags & hasClock) !== 0 && !this.#readClock(reader)) return false;
    if ((moreFlags & hasHash) !== 0 && (this.hash = takeHash(reader)) === undefined) return false;
    this.usersBytes = 0;
    this.shortages = (flags & shortageFlags) << shortageShift;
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

/** Reads the hash at the end, and removes it from the reader. Undefined if it is invalid. */
function takeHash(reader: ByteReader): LoggedHash | undefined {
  const { source, position: from, end } = reader;
  const start = end - hashBytesMin - (source[end - 1] ?? 0);
  if (start < from) return undefined;
  reader.reset(source, start, end);
  const position = reader.f64();
  const text = String.fromCharCode(...source.subarray(reader.position, end - 1));
  reader.reset(source, from, start);
  if (!Number.isSafeInteger(position) || position < 0) return undefined;
  return { position, hash: text.slice(0, hashCharacters), version: text.slice(hashCharacters) };
}

/** Appends a hash to the trailers of a record. */
export function writeHash(writer: ByteWriter, { position, hash, version }: LoggedHash): void {
  writer.f64(position);
  for (const character of hash + version) writer.u8(character.charCodeAt(0));
  writer.u8(version.length);
}

function areFlags(flags: number): boolean {
  const clock = flags & ~(ofForwarder | hasUsers | hasVoided | ofExhausted | shortageFlags);
  return clock === 0 || clock === hasClock || clock === (hasClock | isHeard);
}

/** The id of the record, with the rest of its header. Undefined if that is invalid, or its level is above `levelMax`. */
export function readRecordId(
  record: Uint8Array,
  levelMax: number = featureLevelMax,
): Readonly<Omit<RecordHeader, "read">> | undefined {
  const header = new RecordHeader();
  return header.read(new ByteReader(record), levelMax) ? header : undefined;
}

/**
 * Returns a copy of the record without its commands. If the log cannot store the commands, this copy uses up the
 * record's number, so that the next records are valid.
 */
export function withoutCommands(record: Uint8Array): Uint8Array {
  const empty = record.slice(0, recordHeaderBytes);
  empty[flagsOffset] = (record[flagsOffset] as number) & ofForwarder;
  empty[moreFlagsOffset] = 0;
  new DataView(empty.buffer).setUint32(commandCountOffset, 0, true);
  return empty;
}

/**
 * Returns a copy of a record from a log, marked so that every machine skips the commands in `voided`, which must not be
 * empty.
 */
export function withVoided(record: Uint8Array, voided: readonly CommandId[]): Uint8Array {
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

/** Returns a copy of a record, with its marks of voided commands, that also has the hash of the state after it. */
export function withEndHash(record: Uint8Array, endHash: EndHash): Uint8Array {
  const writer = new ByteWriter(record.length + hashBytesMin + endHash.version.length);
  writer.raw(record);
  writeHash(writer, endHash);
  const marked = writer.copy();
  marked[moreFlagsOffset] =
    (record[moreFlagsOffset] as number) | hasEndHash | (endHash.isConfirmed ? 0 : isUnconfirmed);
  return marked;
}

/** Returns VERSION_TOO_OLD or VERSION_TOO_NEW if the record's format or feature level is why it cannot be read. */
export function recordVersionError(what: string, record: Uint8Array, levelMax: number): QuipuError | undefined {
  // No version has written format 0.
  if (record.length < recordHeaderBytes || record[0] === 0 || !areFlags(record[flagsOffset] as number))
    return undefined;
  return (
    versionError(`${what} has format`, record[0] as number, recordFormat) ??
    versionError(`${what} has feature level`, record[featureLevelOffset] as number, { min: 0, max: levelMax })
  );
}

/** Writes the header of a record whose other bytes are complete. */
export function writeHeader(
  record: Uint8Array,
  header: Readonly<Omit<RecordHeader, "read" | "voided" | "endHash">>,
): void {
  const { clockMs, isClockHeard, isRemote, featureLevel, node, incarnation, number, stampMs, commandCount, epoch } =
    header;
  const view = new DataView(record.buffer, record.byteOffset);
  view.setUint8(0, recordFormat);
  const clock = clockMs === 0 ? 0 : isClockHeard ? hasClock | isHeard : hasClock;
  const users = (header.usersBytes > 0 ? hasUsers : 0) | (header.hasExhausted ? ofExhausted : 0);
  view.setUint8(flagsOffset, clock | (isRemote ? ofForwarder : 0) | users | (header.shortages >>> shortageShift));
  view.setUint8(featureLevelOffset, featureLevel);
  view.setUint8(moreFlagsOffset, (header.hash === undefined ? 0 : hasHash) | (header.hasLookups ? hasLookups : 0));
  view.setUint32(4, node, true);
  view.setUint32(8, incarnation, true);
  view.setFloat64(12, number, true);
  view.setFloat64(20, stampMs, true);
  view.setUint32(commandCountOffset, commandCount, true);
  view.setUint32(epochOffset, epoch, true);
  view.setUint32(stepsOffset, header.stepsMax, true);
}

/** Tests only: returns a copy of the record that reports these `shortageBits` too. */
export function withShortages(record: Uint8Array, shortages: number): Uint8Array {
  return record.with(flagsOffset, (record[flagsOffset] as number) | (shortages >>> shortageShift));
}
