/**
 * The metadata store of one node: one small file, always replaced as a whole. A change is written under a
 * temporary name, synced, renamed over the old file, and the directory is synced, so a crash leaves either the old file
 * or the new one. The lock of the data directory keeps other processes from writing.
 *
 * The file has two copies. Layout of each, little-endian: "QMD2", CRC-32 of the rest, u32 length of the copy, then for each
 * register u32 key length, key (UTF-8), f64 version, u32 value length, value.
 */
import { crc32 } from "node:zlib";
import {
  type Disk,
  DiskError,
  type DiskFile,
  QuipuError,
  readTwoCopies,
  Serial,
  type TwoCopies,
  twoCopiesOf,
} from "@quipu/core";
import type { MetadataStore, Register } from "../loglet.ts";
import { isDiskFull, writeAllAndSync } from "../write-ahead-log/segment.ts";

const magic = 0x32444d51;
const headerBytes = 12;

/** Chains and maps take kilobytes. This is not a database for larger data. */
const copyBytesMax = 4 * 1024 * 1024;

type Registers = ReadonlyMap<string, Register>;

class FileMetadataStore implements MetadataStore {
  readonly #disk: Disk;
  readonly #directory: string;
  readonly #path: string;
  readonly #onFatal: (error: unknown) => void;
  #registers: Registers;
  /** The damage of one copy when the file was opened, until a scrub reports it. Any change repairs it. */
  #damageAtOpen: QuipuError | undefined;
  /** Changes run one at a time, because each replaces the whole file. */
  readonly #queue = new Serial();
  #failed: QuipuError | undefined;
  #isClosed = false;

  constructor(
    disk: Disk,
    directory: string,
    path: string,
    { content, damage }: TwoCopies<Registers>,
    onFatal: (error: unknown) => void,
  ) {
    if (content instanceof QuipuError) throw content;
    this.#onFatal = onFatal;
    this.#disk = disk;
    this.#directory = directory;
    this.#path = path;
    this.#registers = content;
    this.#damageAtOpen = damage;
  }

  get(key: string): Promise<Register | undefined> {
    // Wait for changes in progress, so that the answer covers every change acknowledged before.
    return this.#next(() => Promise.resolve(this.#registers.get(key)));
  }

  compareAndSet(key: string, expectedVersion: number, value: Uint8Array): Promise<boolean> {
    return this.#change(async () => {
      if ((this.#registers.get(key)?.version ?? 0) !== expectedVersion) return false;
      const registers = new Map(this.#registers);
      registers.set(key, { version: expectedVersion + 1, value: value.slice() });
      await this.#replace(encode(registers));
      this.#registers = registers;
      return true;
    });
  }

  remove(matches: (key: string) => boolean): Promise<void> {
    return this.#change(async () => {
      const registers = new Map([...this.#registers].filter(([key]) => !matches(key)));
      if (registers.size < this.#registers.size) await this.#replace(encode(registers));
      this.#registers = registers;
    });
  }

  scrub(): Promise<string | undefined> {
    return this.#change(async () => {
      const { damage } = await load(this.#disk, this.#path);
      if (damage !== undefined) await this.#replace(encode(this.#registers));
      const found = damage ?? this.#damageAtOpen;
      this.#damageAtOpen = undefined;
      return found?.message;
    });
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#queue.drained();
  }

  /** A node that rejoins opens the file again. A late change through the old store would bring its old identity back. */
  #change<Result>(action: () => Promise<Result>): Promise<Result> {
    if (this.#isClosed) return Promise.reject(new QuipuError("SHUTTING_DOWN", `${this.#path} is closed`));
    return this.#next(action);
  }

  #next<Result>(action: () => Promise<Result>): Promise<Result> {
    return this.#queue.run(() => {
      if (this.#failed !== undefined) throw this.#failed;
      return action();
    });
  }

  async #replace(bytes: Uint8Array): Promise<void> {
    if (bytes.length > copyBytesMax) {
      throw new QuipuError("VALUE_TOO_LARGE", `${this.#path} would have ${bytes.length} bytes`);
    }
    const temporary = `${this.#path}.new`;
    try {
      if (await this.#disk.exists(temporary)) await this.#disk.remove(temporary);
      const file = await this.#disk.open(temporary, { create: "new" });
      try {
        await writeAllAndSync(file, temporary, twoCopiesOf(bytes), 0);
      } finally {
        await file.close();
      }
      await this.#disk.rename(temporary, this.#path);
      await this.#disk.syncDirectory(this.#directory);
    } catch (error) {
      if (isDiskFull(error))
        throw new QuipuError("DISK_FULL", `the disk is full: no room to replace ${this.#path}. Free up disk space`, {
          cause: error,
        });
      // It is unknown whether the new file is in place; the next start reads what is there.
      this.#failed = new QuipuError("DISK_FAILED", `could not replace ${this.#path}: ${String(error)}`, {
        cause: error,
      });
      this.#onFatal(this.#failed);
      throw this.#failed;
    }
  }
}

/** The file's name in the directory. */
const fileName = "metadata";

/**
 * Opens the file in `directory`, which must exist. Rejects with LOG_CORRUPT if both copies are damaged. `onFatal`
 * is called when a replacement failed half-way: if the chain cannot change, the log may stay sealed, so production ends
 * the process, and the next start reads what is on disk.
 */
export async function fileMetadataStore(
  disk: Disk,
  directory: string,
  onFatal: (error: unknown) => void = () => undefined,
): Promise<MetadataStore> {
  const path = `${directory}/${fileName}`;
  // A killed process may have replaced the file without syncing the directory: a power failure would then restore the
  // old one.
  await disk.syncDirectory(directory);
  return new FileMetadataStore(disk, directory, path, await load(disk, path), onFatal);
}

async function load(disk: Disk, path: string): Promise<TwoCopies<Registers>> {
  let file: DiskFile;
  try {
    file = await disk.open(path, { create: "no" });
  } catch (error) {
    if (error instanceof DiskError && error.code === "ENOENT") return { content: new Map(), damage: undefined };
    throw error;
  }
  try {
    const size = await file.size();
    const damaged = (offset: number, what: string): QuipuError =>
      new QuipuError("LOG_CORRUPT", `${path} at offset ${offset}: ${what}`);
    if (size > 2 * copyBytesMax) {
      const damage = damaged(0, `it has ${size} bytes, more than the maximum`);
      return { content: damage, damage };
    }
    return await readTwoCopies(file, (bytes, offset) => decode(bytes, (what) => damaged(offset, what)), damaged);
  } finally {
    await file.close();
  }
}

function encode(registers: Registers): Uint8Array {
  const encoder = new TextEncoder();
  const entries = [...registers].map(([key, register]) => ({ key: encoder.encode(key), ...register }));
  const size = entries.reduce((sum, { key, value }) => sum + 16 + key.length + value.length, headerBytes);
  const bytes = new Uint8Array(size);
  const view = new DataView(bytes.buffer);
  let at = headerBytes;
  for (const { key, version, value } of entries) {
    view.setUint32(at, key.length, true);
    bytes.set(key, at + 4);
    at += 4 + key.length;
    view.setFloat64(at, version, true);
    view.setUint32(at + 8, value.length, true);
    bytes.set(value, at + 12);
    at += 12 + value.length;
  }
  view.setUint32(0, magic, true);
  view.setUint32(8, size, true);
  view.setUint32(4, crc32(bytes.subarray(8)), true);
  return bytes;
}

function decode(padded: Uint8Array, damaged: (what: string) => QuipuError): Registers {
  const view = new DataView(padded.buffer);
  if (padded.length < headerBytes || view.getUint32(0, true) !== magic) throw damaged("not a metadata file");
  const bytes = padded.subarray(0, Math.max(headerBytes, view.getUint32(8, true)));
  if (view.getUint32(4, true) !== crc32(bytes.subarray(8))) throw damaged("the checksum does not match");
  const decoder = new TextDecoder();
  const registers = new Map<string, Register>();
  // The checksum covers the whole copy, so the lengths are those that encode() wrote.
  for (let at = headerBytes; at < bytes.length;) {
    const keyEnd = at + 4 + view.getUint32(at, true);
    const key = decoder.decode(bytes.subarray(at + 4, keyEnd));
    const valueEnd = keyEnd + 12 + view.getUint32(keyEnd + 8, true);
    registers.set(key, { version: view.getFloat64(keyEnd, true), value: bytes.slice(keyEnd + 12, valueEnd) });
    at = valueEnd;
  }
  return registers;
}
