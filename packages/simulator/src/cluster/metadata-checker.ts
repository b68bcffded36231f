/**
 * Reconstructs a cluster's metadata without the code under test: from the committed records of the metadata group, and
 * from a node's metadata file as a crash right now would leave it.
 */
import { crc32 } from "node:zlib";
import type { Entry, MemberId } from "@quipu/consensus";
import { ByteReader, DecodeError } from "@quipu/core";
import type { Register } from "@quipu/log";
import type { SimulatedDisk } from "../disk.ts";

/** The number of the group that stores the metadata, in every cluster. */
export const metadataGroup = 1;

/** A member id is `generation * nodesMax + node`. */
const nodesMax = 1024;
export const metadataFile = "metadata/metadata";
const fileHeaderBytes = 12;
const statePrefix = "cluster-metadata/";

/** Replays the committed commands of the metadata group, and reports each change of a register. */
export class MetadataChecker {
  readonly registers: Map<string, Register> = new Map();
  readonly #changed: (key: string, version: number, value: Uint8Array) => void;

  constructor(changed: (key: string, version: number, value: Uint8Array) => void) {
    this.#changed = changed;
  }

  /**
   * Applies a committed entry. Call it in log order. Ignores records that are not commands (of nodes without a metadata
   * store).
   */
  committed(entry: Entry): void {
    if (entry.kind === "record") this.apply(entry.data);
  }

  apply(record: Uint8Array): void {
    const command = decodeCommand(record);
    if (command === undefined) return;
    const versionOf = (key: string): number => this.registers.get(key)?.version ?? 0;
    if (command.versions.some(([key, version]) => versionOf(key) !== version)) return;
    for (const [key, value] of command.values) {
      if (value === undefined) {
        this.registers.delete(key);
        continue;
      }
      this.registers.set(key, { version: versionOf(key) + 1, value });
      this.#changed(key, versionOf(key), value);
    }
  }
}

interface Command {
  readonly versions: readonly (readonly [key: string, version: number])[];
  /** A register without a value is deleted. */
  readonly values: readonly (readonly [key: string, value: Uint8Array | undefined])[];
}

function decodeCommand(bytes: Uint8Array): Command | undefined {
  const reader = new ByteReader();
  reader.reset(bytes);
  const list = <Value>(read: () => Value): readonly (readonly [string, Value])[] =>
    Array.from({ length: reader.itemCount(bytes.length, 2) }, () => [new TextDecoder().decode(reader.bytes()), read()]);
  try {
    reader.u8();
    reader.f64();
    const versions = list(() => reader.varint());
    const values = list(() => (reader.u8() === 0 ? undefined : reader.bytes().slice()));
    return reader.remaining === 0 ? { versions, values } : undefined;
  } catch (error) {
    if (error instanceof DecodeError) return undefined;
    throw error;
  }
}

/** Returns the generation in a member id, which tells the members of one node apart. */
export function generationOf(member: MemberId): number {
  return Math.floor(member / nodesMax);
}

/** Returns the index up to which the node's file has the registers of its member of `generation`, or 0 if it has none. */
export function durableMetadataPosition(disk: SimulatedDisk, generation: number): number {
  const value = storedRegister(disk, `${statePrefix}${generation}`);
  return value === undefined || value.length < 9 ? 0 : new DataView(value.buffer, value.byteOffset).getFloat64(1, true);
}

/** Returns a register of the node's file as a crash right now would leave it, or undefined if it is not there. */
export function storedRegister(disk: SimulatedDisk, key: string): Uint8Array | undefined {
  for (const [found, value] of registersOf(intactCopyIn(disk.durable(metadataFile)))) {
    if (found === key) return value;
  }
  return undefined;
}

/** Returns the first intact copy in a metadata file, without its padding. It is empty if there is none. */
export function intactCopyIn(file: Uint8Array = new Uint8Array(0)): Uint8Array {
  for (const half of [file, file.subarray(file.length >> 1)]) {
    if (half.length < fileHeaderBytes) continue;
    const view = new DataView(half.buffer, half.byteOffset);
    const copy = half.subarray(0, view.getUint32(8, true));
    if (view.getUint32(4, true) === crc32(copy.subarray(8))) return copy;
  }
  return new Uint8Array(0);
}

/** Yields the registers of one copy. */
function* registersOf(bytes: Uint8Array): Iterable<readonly [key: string, value: Uint8Array]> {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  for (let at = fileHeaderBytes; at < bytes.length;) {
    const keyEnd = at + 4 + view.getUint32(at, true);
    const valueEnd = keyEnd + 12 + view.getUint32(keyEnd + 8, true);
    yield [new TextDecoder().decode(bytes.subarray(at + 4, keyEnd)), bytes.subarray(keyEnd + 12, valueEnd)];
    at = valueEnd;
  }
}
