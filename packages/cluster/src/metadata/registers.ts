/**
 * The state machine of a cluster's metadata: versioned registers that are changed by compare-and-set. It is pure. This
 * file also encodes its commands and its state:
 *
 * - Command: u8 format, f64 id (random), key, varint expected version, value, and optionally the key and varint version
 *   of a guard register.
 * - State: u8 format, f64 position, encoded log start (`logStart`), count, and for each register its key, varint
 *   version and value.
 */
import { ByteReader, ByteWriter, DecodeError, QuipuError } from "@quipu/core";
import type { Register } from "@quipu/log";
import { shardsMax } from "@quipu/routing";
import { mapKey, shardOfRegister } from "./register-names.ts";
import { decodeMap } from "./stored-map.ts";

const commandFormat = 1;
const stateFormat = 1;

/**
 * The maximum number of registers: a chain, two group numbers and a placement for each shard, as many for those that
 * have ended lately, and a few more. Exceeding it means a bug in the caller.
 */
const registersMax = 8 * shardsMax + 64;
/** A KiB for each shard, and as much again for ended shards, the shard map and the rest. */
const stateBytesMax = 2 * 1024 * shardsMax;

export interface MetadataCommand {
  /** A random id, by which the caller recognizes its command, even if it is in the log twice. */
  readonly id: number;
  readonly key: string;
  readonly expectedVersion: number;
  readonly value: Uint8Array;
  /** A second register, which must have this version for the command to take effect. */
  readonly guard?: { readonly key: string; readonly version: number } | undefined;
}

/** The registers as of one log position. `logStart` encodes how the log continues above that position. */
export interface MetadataState {
  readonly position: number;
  readonly logStart: Uint8Array;
  readonly registers: ReadonlyMap<string, Register>;
}

export const emptyState: MetadataState = { position: 0, logStart: new Uint8Array(), registers: new Map() };

export function encodeCommand({ id, key, expectedVersion, value, guard }: MetadataCommand): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(commandFormat);
  writer.f64(id);
  writer.bytesWithLength(new TextEncoder().encode(key));
  writer.varint(expectedVersion);
  writer.bytesWithLength(value);
  if (guard !== undefined) {
    writer.bytesWithLength(new TextEncoder().encode(guard.key));
    writer.varint(guard.version);
  }
  return writer.copy();
}

/**
 * Decodes a command. Throws LOG_CORRUPT if the bytes are invalid, since a node that skipped them would diverge from the
 * others.
 */
export function decodeCommand(position: number, bytes: Uint8Array): MetadataCommand {
  return decoded(`the metadata record at ${position}`, bytes, (reader) => {
    if (reader.u8() !== commandFormat) throw new DecodeError("another format");
    const command = {
      id: reader.f64(),
      key: text(reader),
      expectedVersion: reader.varint(),
      value: reader.bytes().slice(),
    };
    return reader.remaining === 0 ? command : { ...command, guard: { key: text(reader), version: reader.varint() } };
  });
}

/**
 * Applies a command. Returns false, and changes nothing, if a version differs or a size limit would be exceeded. The
 * registers of a shard are deleted when the map forgets it, and a late command cannot make them again.
 */
export function applyCommand(
  registers: Map<string, Register>,
  { key, expectedVersion, value, guard }: MetadataCommand,
): boolean {
  const version = registers.get(key)?.version ?? 0;
  if (version !== expectedVersion) return false;
  if (guard !== undefined && (registers.get(guard.key)?.version ?? 0) !== guard.version) return false;
  const isTooMuch = registers.size >= registersMax && version === 0;
  const added = value.length - (registers.get(key)?.value.length ?? -key.length);
  if (isTooMuch || sizeOf(registers) + added > stateBytesMax) return false;
  if (version === 0 && shardOfRegister(key) !== undefined && ofForgottenShards(registers, [key]).length > 0)
    return false;
  registers.set(key, { version: version + 1, value });
  if (key === mapKey) for (const each of ofForgottenShards(registers, [...registers.keys()])) registers.delete(each);
  return true;
}

function ofForgottenShards(registers: ReadonlyMap<string, Register>, keys: readonly string[]): readonly string[] {
  const stored = registers.get(mapKey);
  const map = stored && decodeMap(stored.value);
  return keys.filter((key) => map?.isForgotten(shardOfRegister(key) ?? 0) === true);
}

export function encodeState({ position, logStart, registers }: MetadataState): Uint8Array {
  const writer = new ByteWriter();
  writer.u8(stateFormat);
  writer.f64(position);
  writer.bytesWithLength(logStart);
  writer.varint(registers.size);
  for (const [key, { version, value }] of registers) {
    writer.bytesWithLength(new TextEncoder().encode(key));
    writer.varint(version);
    writer.bytesWithLength(value);
  }
  return writer.copy();
}

/** Decodes a state, or throws LOG_CORRUPT. `where` names the source in the error message. */
export function decodeState(where: string, bytes: Uint8Array): MetadataState {
  return decoded(where, bytes, (reader) => {
    if (reader.u8() !== stateFormat) throw new DecodeError("another format");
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

function decoded<Result>(where: string, bytes: Uint8Array, read: (reader: ByteReader) => Result): Result {
  const reader = new ByteReader();
  reader.reset(bytes);
  try {
    const result = read(reader);
    if (reader.remaining > 0) throw new DecodeError("bytes after the end");
    return result;
  } catch (cause) {
    if (!(cause instanceof DecodeError || cause instanceof TypeError)) throw cause;
    throw new QuipuError("LOG_CORRUPT", `${where} does not decode: ${cause.message}`, { cause });
  }
}
