/**
 * The format of state files (docs/design/storage.md#files). A file never changes. It has entries (store-entry.ts) in the
 * order of their keys, in blocks:
 *
 *     block   u32 length | u32 checksum | whole entries
 *
 * The checksum is a CRC-32 that starts from the block's offset, so a block in the wrong place does not pass. A file of
 * retained entries ends with an index (file-index.ts). Everything else about a file is in the manifest that names it.
 */
import { createHash, type Hash } from "node:crypto";
import { crc32 } from "node:zlib";
import { type Disk, DiskError, type DiskFile, hasCode, QuipuError } from "@quipu/core";

/** The directory of the state store in a data directory. */
export const storeDirectory = "store";

/** Describes a state file in a manifest. */
export interface StateFile {
  /** The SHA-256 of the content, in hexadecimal. */
  readonly name: string;
  readonly bytes: number;
  /** The number of entries, including deletions. */
  readonly entries: number;
  /** Set for a file of retained entries. */
  readonly index?: IndexExtent | undefined;
  /** Absent for a temporary file. */
  readonly interval?: Interval | undefined;
}

/**
 * The part of a shard's history whose changes are in a file, so that a repair finds them in the files of another replica.
 * For counters, these are positions of the log. For retained entries, they are the numbers of entries added so far.
 */
export interface Interval {
  readonly after: number;
  readonly upTo: number;
}

/** Returns the shortest interval that includes those of all files. */
export function intervalOf(files: readonly StateFile[]): Interval {
  const all = files.map(({ interval }) => interval ?? { after: 0, upTo: Number.MAX_SAFE_INTEGER });
  return { after: Math.min(...all.map(({ after }) => after)), upTo: Math.max(0, ...all.map(({ upTo }) => upTo)) };
}

/** A file, or only the blocks in the bytes `[start, end)` of a damaged one. */
export interface FilePart extends StateFile {
  readonly part?: { readonly start: number; readonly end: number };
}

export interface IndexExtent {
  /** The offset of the index, which is the end of the blocks. */
  readonly offset: number;
  /** CRC-32 of the index. */
  readonly checksum: number;
  /** The hash of the blocks alone, which shows that they are intact if the index is not. */
  readonly blocksHash: string;
  /** The epoch of the shard when the file was written. After a later split, it has entries of another shard too. */
  readonly epoch: number;
}

export const blockHeadBytes = 8;
/** A longer block is damage. The longest entry, a session or a prepared transaction, has about 32 MiB. */
export const blockBytesMax: number = 128 * 1024 * 1024;

/** Begins the hash of a file's content. Its hexadecimal digest is the name of the file. */
export function newNameHash(): Hash {
  return createHash("sha256");
}

/** Returns the {@link IndexExtent.blocksHash} of the bytes so far. */
export function blocksHashOf(hash: Hash): string {
  return hash.copy().digest("hex").slice(0, 16);
}

export function pathOf({ name }: Pick<StateFile, "name">): string {
  return `${storeDirectory}/${name}`;
}

/** Returns the checksum of the entries of a block that begins at `offset` in its file. */
export function blockChecksum(entries: Uint8Array, offset: number): number {
  return crc32(entries, offset % 2 ** 32);
}

export function u32At(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] as number) | ((bytes[at + 1] as number) << 8);
  return (low | ((bytes[at + 2] as number) << 16) | ((bytes[at + 3] as number) << 24)) >>> 0;
}

export function damagedAt(file: Pick<StateFile, "name">, offset: number, what: string): QuipuError {
  return new QuipuError("STORE_CORRUPT", `${pathOf(file)} is damaged at offset ${offset}: ${what}`);
}

export function isStoreDamage(error: unknown): error is QuipuError {
  return hasCode(error, "STORE_CORRUPT");
}

/** Throws the error of a read. A bad sector is damage like any other, which a peer can repair. */
export function readFailed(error: unknown, file: Pick<StateFile, "name">, offset: number): never {
  throw error instanceof DiskError && error.code === "EIO"
    ? damagedAt(file, offset, "the disk cannot read it (EIO)")
    : error;
}

/** Opens a state file. Rejects with STORE_CORRUPT if it is missing or has another size. */
export async function openStateFile(disk: Disk, file: FilePart, path: string = pathOf(file)): Promise<DiskFile> {
  const opened = await disk.open(path, { create: "no" }).catch(async (cause: unknown) => {
    if (!(cause instanceof DiskError) || cause.code !== "ENOENT" || !(await disk.exists(storeDirectory))) throw cause;
    throw new QuipuError("STORE_CORRUPT", `${pathOf(file)} is missing`);
  });
  const size = await opened.size();
  if (file.part === undefined ? size === file.bytes : size >= file.part.end) return opened;
  await opened.close();
  throw damagedAt(file, Math.min(size, file.bytes), `it has ${size} bytes instead of ${file.bytes}`);
}

/** Unsynced data of this size is synced. A sync of the log may have to wait for all of it, about 2 ms. */
export const unsyncedBytesMax: number = 1024 * 1024;

/** Checkpoints and their compactions write files up to this size all the time, so these are synced in smaller pieces. */
const smallFileBytesMax = 16 * 1024 * 1024;

/** A new file that is written from its start to its end. */
export class NewFile {
  readonly #file: DiskFile;
  #size = 0;
  #syncedSize = 0;
  readonly #smallBytes: number;

  private constructor(file: DiskFile, smallBytes: number) {
    this.#file = file;
    this.#smallBytes = smallBytes;
  }

  /** A copy from elsewhere is rare, and somebody waits for it. So it is synced in large pieces from its start. */
  static async create(disk: Disk, path: string, kind: "own" | "copy" = "own"): Promise<NewFile> {
    return new NewFile(await disk.open(path, { create: "new" }), kind === "own" ? smallFileBytesMax : 0);
  }

  get size(): number {
    return this.#size;
  }

  async append(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length;) {
      const pieceBytes = this.#size < this.#smallBytes ? unsyncedBytesMax / 4 : unsyncedBytesMax;
      const written = await this.#file.write(bytes.subarray(at, at + pieceBytes), this.#size);
      at += written;
      this.#size += written;
      if (this.#size - this.#syncedSize >= pieceBytes) await this.sync();
    }
  }

  async sync(): Promise<void> {
    await this.#file.sync();
    this.#syncedSize = this.#size;
  }

  close(): Promise<void> {
    return this.#file.close();
  }
}
