/** Reads the intact blocks of a state file that may be damaged, and tells which keys the others may have had. */
import { DecodeError, DiskError, type DiskFile } from "@quipu/core";
import { eachEntry, type EntryCursor } from "@quipu/tables/common/store-entry";
import type { StateStore } from "../files/state-store.ts";
import { FileIndex, headOf } from "../format/file-index.ts";
import {
  blockBytesMax,
  blockChecksum,
  blockHeadBytes,
  isStoreDamage,
  pathOf,
  type StateFile,
  u32At,
} from "../format/state-file.ts";

/** The keys from `from` up to, but without, `to`. Each character is a byte, so strings compare as keys do. */
export interface KeyRange {
  readonly from: string;
  readonly to: string;
}

export const allKeys: KeyRange = { from: "", to: "\xff\xff" };

/** Damaged blocks: the bytes `[start, end)` of their file, and the keys between their intact neighbors. */
export interface Hole extends KeyRange {
  readonly start: number;
  readonly end: number;
}

interface Block {
  readonly start: number;
  readonly end: number;
  readonly entries: Uint8Array;
}

/** The size of one read. A search for the next block does not consider longer ones. */
const windowBytes = 64 * 1024;
/** The unit in which a disk fails to read. */
const pageBytes = 4096;

export function keyOf({ key }: EntryCursor): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString("latin1");
}

function keysOf({ entries }: Block): readonly string[] {
  const keys: string[] = [];
  eachEntry(entries, (entry) => keys.push(keyOf(entry)));
  return keys;
}

/** Returns the lowest key above all of the block. */
function keyAfter(block: Block | undefined): string {
  return block === undefined ? allKeys.from : `${keysOf(block).at(-1)}\0`;
}

function keyAt(block: Block | undefined): string {
  return block === undefined ? allKeys.to : (keysOf(block)[0] as string);
}

/** Returns the index of a pinned file of retained entries, from memory if it is open. Undefined if it is damaged. */
export async function indexOf(store: StateStore, file: StateFile): Promise<FileIndex | undefined> {
  try {
    const [open] = file.index === undefined ? [] : await store.openRetained([file]);
    return open && new FileIndex(open.indexBytes);
  } catch (error) {
    if (isStoreDamage(error)) return undefined;
    throw error;
  }
}

export class BlockFile {
  /** Undefined if no block can be used. */
  readonly #opened: DiskFile | undefined;
  readonly #index: FileIndex | undefined;
  readonly #blocksEnd: number;
  #window = new Uint8Array(0);
  #windowStart = 0;

  private constructor(file: StateFile, opened: DiskFile | undefined, index: FileIndex | undefined) {
    this.#opened = opened;
    this.#index = index;
    this.#blocksEnd = file.index?.offset ?? file.bytes;
  }

  /** Runs `action` on a pinned file, which may be missing. */
  static async with<Result>(
    store: StateStore,
    file: StateFile,
    action: (blocks: BlockFile) => Promise<Result>,
  ): Promise<Result> {
    const index = await indexOf(store, file);
    // No state hash covers retained entries, so only the index shows that a block belongs to this file.
    const isUsable = file.index === undefined || index !== undefined;
    const opened = isUsable ? await store.disk.open(pathOf(file), { create: "no" }).catch(ifMissing) : undefined;
    try {
      return await action(new BlockFile(file, opened, index));
    } finally {
      await opened?.close();
    }
  }

  /** Reads all blocks. */
  async findHoles(signal: AbortSignal): Promise<readonly Hole[]> {
    const holes: Hole[] = [];
    for (let last: Block | undefined; (last?.end ?? 0) < this.#blocksEnd;) {
      signal.throwIfAborted();
      const start = last?.end ?? 0;
      const next = await this.#nextBlock(start);
      const end = next?.start ?? this.#blocksEnd;
      if (end > start) holes.push({ start, end, from: keyAfter(last), to: keyAt(next) });
      if (next === undefined) break;
      last = next;
    }
    return holes;
  }

  /**
   * Visits the entries of the range, until a hole or about `bytesMax`. Resolves to the key below which none is left out.
   */
  async readRange(
    { from, to }: KeyRange,
    bytesMax: number,
    visit: (key: string, entry: EntryCursor) => void,
  ): Promise<string> {
    let [upTo, bytes] = [from, 0];
    for (let start = await this.#seek(from); start < this.#blocksEnd && upTo < to;) {
      const block = bytes < bytesMax ? await this.#nextBlock(start) : undefined;
      if (block === undefined || (block.start > start && keyAt(block) > from)) return upTo;
      eachEntry(block.entries, (entry) => {
        const key = keyOf(entry);
        if (key < from) return;
        upTo = `${key}\0`;
        bytes += entry.end - entry.start;
        if (key < to) visit(key, entry);
      });
      start = block.end;
    }
    return to;
  }

  /** Visits the entries of the blocks in `[start, end)`. Resolves to false if one of them is damaged. */
  async readBlocks(start: number, end: number, visit: (key: string, entry: EntryCursor) => void): Promise<boolean> {
    for (let at = start; at < end;) {
      const block = await this.#blockAt(at, blockBytesMax);
      if (block === undefined) return false;
      eachEntry(block.entries, (entry) => visit(keyOf(entry), entry));
      at = block.end;
    }
    return true;
  }

  /** Returns the offset of a block before which all keys are below `key`. */
  async #seek(key: string): Promise<number> {
    let low = 0;
    for (let high = this.#blocksEnd; high - low > windowBytes;) {
      const middle = Math.floor((low + high) / 2);
      const block = await this.#search(middle);
      if (block !== undefined && keyAt(block) <= key) low = block.start;
      else high = middle;
    }
    return low;
  }

  /** Returns the block that should begin at `start`, or else the next intact one. */
  async #nextBlock(start: number): Promise<Block | undefined> {
    return (await this.#blockAt(start, blockBytesMax)) ?? (await this.#search(start + 1));
  }

  /** Returns the first intact block from any offset on. Its checksum depends on its offset, which identifies it. */
  async #search(from: number): Promise<Block | undefined> {
    if (this.#opened === undefined) return undefined;
    for (const start of this.#index?.offsets.subarray(this.#blocksBefore(from)) ?? []) {
      const block = await this.#blockAt(start, blockBytesMax);
      if (block !== undefined) return block;
    }
    for (let page = from; page < this.#blocksEnd && this.#index === undefined; page += pageBytes) {
      const bytes = await this.#read(page, pageBytes + blockHeadBytes);
      for (let at = 0; at < pageBytes; at++) {
        const length = u32At(bytes, at);
        const block = length > 0 && length <= windowBytes ? await this.#blockAt(page + at, length) : undefined;
        if (block !== undefined) return block;
      }
    }
    return undefined;
  }

  /** Returns the number of blocks of the index that begin before the offset. */
  #blocksBefore(offset: number): number {
    const { offsets } = this.#index as FileIndex;
    let low = 0;
    for (let high = offsets.length; low < high;) {
      const middle = (low + high) >>> 1;
      if ((offsets[middle] as number) < offset) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  async #blockAt(start: number, lengthMax: number): Promise<Block | undefined> {
    const head = await this.#read(start, blockHeadBytes);
    const length = u32At(head, 0);
    const end = start + blockHeadBytes + length;
    if (length === 0 || length > lengthMax || end > this.#blocksEnd) return undefined;
    const entries = await this.#read(start + blockHeadBytes, length);
    if (blockChecksum(entries, start) !== u32At(head, 4)) return undefined;
    let firstHead: number | undefined;
    try {
      eachEntry(entries, ({ keyStart }) => (firstHead ??= headOf(entries, keyStart)));
    } catch (error) {
      if (error instanceof DecodeError) return undefined;
      throw error;
    }
    const isForeign = this.#index !== undefined && this.#index.heads[this.#blocksBefore(start)] !== firstHead;
    return isForeign ? undefined : { start, end, entries };
  }

  /** What is missing, or what the disk cannot read, is zero. The result never changes. */
  async #read(start: number, length: number): Promise<Uint8Array> {
    if (start < this.#windowStart || start + length > this.#windowStart + this.#window.length) {
      const first = start - (start % pageBytes);
      const window = new Uint8Array(start - first + length + windowBytes);
      if (!(await this.#fill(window, first))) {
        for (let at = 0; at < window.length; at += pageBytes)
          await this.#fill(window.subarray(at, at + pageBytes), first + at);
      }
      [this.#window, this.#windowStart] = [window, first];
    }
    return this.#window.subarray(start - this.#windowStart, start - this.#windowStart + length);
  }

  async #fill(bytes: Uint8Array, position: number): Promise<boolean> {
    try {
      await this.#opened?.read(bytes, position);
      return true;
    } catch (error) {
      if (error instanceof DiskError && error.code === "EIO") return false;
      throw error;
    }
  }
}

function ifMissing(error: unknown): undefined {
  if (!(error instanceof DiskError) || error.code !== "ENOENT") throw error;
}
