/**
 * The state machine of a cluster's metadata: versioned registers that are changed by transactions. It is pure. This
 * file also encodes its commands and its state:
 *
 * - Command: u8 format, f64 id (random); count, and the key and varint version of each register that was read; count,
 *   and for each register that is written its key, u8 1 and its value, or u8 0 if it is deleted.
 * - State: u8 format, f64 position, encoded log start (`logStart`), count, and for each register its key, varint
 *   version and value.
 */
import { ByteReader, ByteWriter, DecodeError, QuipuError, requireSupported } from "@quipu/core";
import type { Register } from "@quipu/log";
import { shardsMax } from "@quipu/routing";

const commandFormat = 2;
const stateFormat = 1;

/**
 * The maximum number of registers: a chain, the reserved groups and a placement for each shard, as many for those that
 * have ended lately, and a few more. Exceeding it means a bug in the caller.
 */
const registersMax = 8 * shardsMax + 64;
/** A KiB for each shard, and as much again for ended shards, the shard map and the rest. */
const stateBytesMax = 2 * 1024 * shardsMax;

/** The writes of a transaction, and the condition for them. Both maps are by key. */
export interface MetadataWrites {
  /** The version that each of these registers must have; 0 if it must not exist. */
  readonly versions: ReadonlyMap<string, number>;
  /** The new values. Undefined deletes a register, whose key must never be used again. */
  readonly values: ReadonlyMap<string, Uint8Array | undefined>;
}

export interface MetadataCommand extends MetadataWrites {
  /** A random id, by which the caller recognizes its command, even if it is in the log twice. */
  readonly id: number;
}

/** The registers as of one log position. `logStart` encodes how the log continues above that position. */
export interface MetadataState {
  readonly position: number;
  readonly logStart: Uint8Array;
  readonly registers: ReadonlyMap<string, Register>;
}

export const emptyState: MetadataState = { position: 0, logStart: new Uint8Array(), registers: new Map() };

export function encodeCommand({ id, versions, values }: MetadataCommand): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(commandFormat);
  writer.f64(id);
  writer.varint(versions.size);
  for (const [key, version] of versions) {
    writer.bytesWithLength(Buffer.from(key));
    writer.varint(version);
  }
  writer.varint(values.size);
  for (const [key, value] of values) {
    writer.bytesWithLength(Buffer.from(key));
    writer.u8(Number(value !== undefined));
    if (value !== undefined) writer.bytesWithLength(value);
  }
  return writer.copy();
}

/**
 * Decodes a command. Throws LOG_CORRUPT if the bytes are invalid, since a node that skipped them would diverge from the
 * others. Throws VERSION_TOO_OLD or VERSION_TOO_NEW for another format.
 */
export function decodeCommand(position: number, bytes: Uint8Array): MetadataCommand {
  return decoded(`the metadata record at ${position}`, commandFormat, bytes, (reader) => {
    const id = reader.f64();
    const versions = new Map<string, number>();
    const values = new Map<string, Uint8Array | undefined>();
    for (let rest = reader.itemCount(registersMax, 2); rest > 0; rest--) versions.set(text(reader), reader.varint());
    for (let rest = reader.itemCount(registersMax, 2); rest > 0; rest--)
      values.set(text(reader), reader.u8() === 0 ? undefined : reader.bytes().slice());
    return { id, versions, values };
  });
}

/** Applies a command. Returns false, and changes nothing, if a version differs or a size limit would be exceeded. */
export function applyCommand(registers: Map<string, Register>, { versions, values }: MetadataWrites): boolean {
  if (!hasVersions(registers, versions)) return false;
  let count = registers.size;
  let bytes = sizeOf(registers);
  for (const [key, value] of values) {
    const old = registers.get(key)?.value;
    count += Number(value !== undefined) - Number(old !== undefined);
    bytes += (value?.length ?? -key.length) - (old?.length ?? -key.length);
  }
  if (count > registersMax || bytes > stateBytesMax) return false;
  for (const [key, value] of values) {
    if (value === undefined) registers.delete(key);
    else registers.set(key, { version: (registers.get(key)?.version ?? 0) + 1, value });
  }
  return true;
}

/** True if each register has its version. */
export function hasVersions(registers: ReadonlyMap<string, Register>, versions: MetadataWrites["versions"]): boolean {
  return [...versions].every(([key, version]) => (registers.get(key)?.version ?? 0) === version);
}

export function encodeState({ position, logStart, registers }: MetadataState): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(stateFormat);
  writer.f64(position);
  writer.bytesWithLength(logStart);
  writer.varint(registers.size);
  for (const [key, { version, value }] of registers) {
    writer.bytesWithLength(Buffer.from(key));
    writer.varint(version);
    writer.bytesWithLength(value);
  }
  return writer.copy();
}

/** Decodes a state, or throws like {@link decodeCommand}. `where` names the source in the error message. */
export function decodeState(where: string, bytes: Uint8Array): MetadataState {
  return decoded(where, stateFormat, bytes, (reader) => {
    const position = reader.f64();
    const logStart = reader.bytes().slice();
    const registers = new Map<string, Register>();
    for (let rest = reader.itemCount(registersMax, 3); rest > 0; rest--) {
      const key = text(reader);
      registers.set(key, { version: reader.varint(), value: reader.bytes().slice() });
    }
    return { position, logStart, registers };
  });
}

function sizeOf(registers: ReadonlyMap<string, Register>): number {
  let bytes = 0;
  for (const [key, { value }] of registers) bytes += key.length + value.length;
  return bytes;
}

function text(reader: ByteReader): string {
  return new TextDecoder("utf8", { fatal: true }).decode(reader.bytes());
}

function decoded<Result>(
  where: string,
  format: number,
  bytes: Uint8Array,
  read: (reader: ByteReader) => Result,
): Result {
  const reader = new ByteReader(bytes);
  try {
    requireSupported(`${where} has format`, reader.u8(), format);
    const result = read(reader);
    if (reader.remaining > 0) throw new DecodeError("bytes after the end");
    return result;
  } catch (cause) {
    if (!(cause instanceof DecodeError || cause instanceof TypeError)) throw cause;
    throw new QuipuError("LOG_CORRUPT", `${where} cannot be decoded: ${cause.message}`, { cause });
  }
}
