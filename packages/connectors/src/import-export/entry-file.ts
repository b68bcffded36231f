/**
 * Directories that partition entries into 256 files by the hash of their name. Two directories are compared file by
 * file, so that neither is in memory as a whole.
 */
import { closeSync, fsync, mkdirSync, openSync, writeSync } from "node:fs";
import { readFile, rename, writeFile } from "node:fs/promises";
import path from "node:path";
import { promisify } from "node:util";
import { undefinedIfMissing } from "@quipu/platform/ports/known-files";
import { type Entry, type EntryName, nameText } from "./entry.ts";

const syncFile = promisify(fsync);

/** An entry that an earlier run has imported, or could not import. */
export interface Taken extends Entry {
  /** True if Quipu had a different value of its own, which was kept. */
  readonly isLeftAlone: boolean;
}

/** The number of files in a directory. Of a hundred million keys, each has 400,000, which are in memory together. */
export const partCount = 256;

/** The write buffer of one part. All parts together buffer 16 MiB. */
const bufferBytes = 64 * 1024;

/** The size of an entry's header: the lengths of name and value, the expiry as a double (NaN for none), and flags. */
const headerBytes = 17;
const leftAloneFlag = 1;
/**
 * Set if the name is that of a field: the length of the key in two bytes, the key, and the field. Otherwise the name is
 * the key.
 */
const fieldFlag = 2;
const isHeaderFlag = 4;
/** The two bits above the flags have the index of `memberOf`. */
const typeShift = 3;
const setTypes = [undefined, "set", "zset"] as const;
const keyLengthBytes = 2;

function nameBytes({ key, field }: EntryName): number {
  return field === undefined ? key.length : keyLengthBytes + key.length + field.length;
}

/** Returns the part of a name, by FNV-1a. Unlike the hash slot, it spreads keys with the same hash tag. */
function partOf(key: Uint8Array, field: Uint8Array | undefined): number {
  let hash = 0x811c9dc5;
  for (let index = 0; index < key.length; index++) hash = Math.imul(hash ^ (key[index] as number), 0x01000193);
  for (const byte of field ?? []) hash = Math.imul(hash ^ byte, 0x01000193);
  return (hash ^ (hash >>> 8) ^ (hash >>> 16) ^ (hash >>> 24)) & (partCount - 1);
}

function partFile(directory: string, part: number): string {
  return path.join(directory, String(part).padStart(3, "0"));
}

class PartFile {
  readonly #file: string;
  #buffer = Buffer.allocUnsafeSlow(bufferBytes);
  #length = 0;
  #descriptor: number | undefined;

  constructor(file: string) {
    this.#file = file;
  }

  add(entry: Entry): void {
    const bytes = headerBytes + nameBytes(entry) + entry.value.length;
    if (this.#length + bytes > this.#buffer.length) {
      this.#flush();
      if (bytes > this.#buffer.length) this.#buffer = Buffer.allocUnsafeSlow(bytes);
    }
    this.#length = writeEntry(this.#buffer, this.#length, entry, false);
  }

  async finish(): Promise<void> {
    this.#flush();
    if (this.#descriptor !== undefined) await syncFile(this.#descriptor);
    this.close();
  }

  close(): void {
    if (this.#descriptor !== undefined) closeSync(this.#descriptor);
    this.#descriptor = undefined;
  }

  #flush(): void {
    this.#descriptor ??= openSync(this.#file, "w", 0o600);
    for (let at = 0; at < this.#length;) at += writeSync(this.#descriptor, this.#buffer, at, this.#length - at);
    this.#length = 0;
  }
}

/** Writes a new directory. */
export class EntryWriter {
  readonly #directory: string;
  readonly #parts = new Map<number, PartFile>();

  constructor(directory: string) {
    mkdirSync(directory, { recursive: true, mode: 0o700 });
    this.#directory = directory;
  }

  /** Unless `isSpread`, the entry comes into the same part as the others of its key, which keeps their order. */
  add(entry: Entry, isSpread: boolean): void {
    const part = partOf(entry.key, isSpread ? entry.field : undefined);
    let file = this.#parts.get(part);
    if (file === undefined) {
      file = new PartFile(partFile(this.#directory, part));
      this.#parts.set(part, file);
    }
    file.add(entry);
  }

  /**
   * All entries are on disk when it resolves. The files are synced together, because the disk needs hardly longer for
   * all than for one.
   */
  async finish(): Promise<void> {
    await Promise.all([...this.#parts.values()].map((file) => file.finish()));
  }

  close(): void {
    for (const file of this.#parts.values()) file.close();
  }
}

/**
 * Reads the entries of a part, keyed by {@link nameText}. If several have the same name, the last one wins. The result
 * is empty if the file does not exist.
 */
export async function readPart(directory: string, part: number): Promise<Map<string, Taken>> {
  const entries = new Map<string, Taken>();
  const bytes = (await readFile(partFile(directory, part)).catch(undefinedIfMissing)) ?? Buffer.alloc(0);
  for (let at = 0; at < bytes.length;) {
    const valueAt = at + headerBytes + bytes.readUInt32LE(at);
    const end = valueAt + bytes.readUInt32LE(at + 4);
    const expiresAtMs = bytes.readDoubleLE(at + 8);
    const flags = bytes[at + 16] as number;
    const name = readName(bytes.subarray(at + headerBytes, valueAt), flags);
    // Do not spread `name`: V8 would make a slow object of each entry, and an import would take twice as long.
    entries.set(nameText(name), {
      key: name.key,
      field: name.field,
      memberOf: name.memberOf,
      isHeader: name.isHeader,
      value: bytes.subarray(valueAt, end),
      expiresAtMs: Number.isNaN(expiresAtMs) ? null : expiresAtMs,
      isLeftAlone: (flags & leftAloneFlag) !== 0,
    });
    at = end;
  }
  return entries;
}

function readName(name: Buffer, flags: number): EntryName {
  if ((flags & fieldFlag) === 0) return { key: name, isHeader: (flags & isHeaderFlag) !== 0 };
  const fieldAt = keyLengthBytes + name.readUInt16LE(0);
  return {
    key: name.subarray(keyLengthBytes, fieldAt),
    field: name.subarray(fieldAt),
    memberOf: setTypes[flags >> typeShift],
  };
}

/** Replaces the file of a part atomically, even if the machine loses power meanwhile. */
export async function replacePart(directory: string, part: number, entries: readonly Taken[]): Promise<void> {
  const bytes = Buffer.allocUnsafe(
    entries.reduce((sum, entry) => sum + headerBytes + nameBytes(entry) + entry.value.length, 0),
  );
  let length = 0;
  for (const entry of entries) length = writeEntry(bytes, length, entry, entry.isLeftAlone);
  await replaceFile(partFile(directory, part), bytes);
}

export async function replaceFile(file: string, content: Uint8Array | string): Promise<void> {
  await writeFile(`${file}.new`, content, { mode: 0o600, flush: true });
  await rename(`${file}.new`, file);
}

/** Writes an entry at `at`, and returns the offset of the next one. */
function writeEntry(buffer: Buffer, at: number, entry: Entry, isLeftAlone: boolean): number {
  const { key, field, value, expiresAtMs } = entry;
  const valueAt = at + headerBytes + nameBytes(entry);
  buffer.writeUInt32LE(valueAt - at - headerBytes, at);
  buffer.writeUInt32LE(value.length, at + 4);
  buffer.writeDoubleLE(expiresAtMs ?? Number.NaN, at + 8);
  buffer[at + 16] =
    (isLeftAlone ? leftAloneFlag : 0) |
    (entry.isHeader === true ? isHeaderFlag : 0) |
    (field === undefined ? 0 : fieldFlag | (setTypes.indexOf(entry.memberOf) << typeShift));
  if (field === undefined) buffer.set(key, at + headerBytes);
  else {
    buffer.writeUInt16LE(key.length, at + headerBytes);
    buffer.set(key, at + headerBytes + keyLengthBytes);
    buffer.set(field, valueAt - field.length);
  }
  buffer.set(value, valueAt);
  return valueAt + value.length;
}
