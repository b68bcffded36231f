/** An open file of retained entries, in which the state machine looks up keys. */
import { crc32 } from "node:zlib";
import { DecodeError, type Disk, type DiskFile, invariant, type QuipuError } from "@quipu/core";
import type { SlotSet } from "@quipu/routing";
import { EntryCursor } from "@quipu/tables/common/store-entry";
import type { RetainedCounts, RetainedKey } from "@quipu/tables/retained/retained-entry";
import type { RetainedFile } from "@quipu/tables/retained/retained-table";
import { FileIndex, headOf } from "../format/file-index.ts";
import {
  blockChecksum,
  blockHeadBytes,
  damagedAt,
  type IndexExtent,
  isStoreDamage,
  openStateFile,
  readFailed,
  type StateFile,
  u32At,
} from "../format/state-file.ts";

/** The part of an index that is read and checked in one turn of the event loop. */
const indexBytesAtOnce = 1024 * 1024;

/** The buffer for all blocks of a usual size. */
const scratch = new Uint8Array(8192);

export class OpenRetainedFile implements RetainedFile {
  readonly file: StateFile;
  readonly entries: number;
  readonly counts: RetainedCounts;
  /** Set once a lookup or a check has found the file damaged. Its other blocks can still be read. */
  damage: QuipuError | undefined;
  /** True from the start of a replica until the scrub has read the file. Damage that was known before is forgotten. */
  isUnchecked = false;
  readonly #extent: IndexExtent;
  readonly #index: FileIndex;
  #opened: DiskFile | undefined;
  readonly #shares = new WeakMap<object, number>();

  private constructor(file: StateFile, extent: IndexExtent, opened: DiskFile, index: FileIndex) {
    this.file = file;
    this.entries = file.entries;
    this.#extent = extent;
    this.#opened = opened;
    this.#index = index;
    this.counts = index.counts;
  }

  /** Reads the index, and none of the blocks. Rejects with STORE_CORRUPT. */
  static async open(disk: Disk, file: StateFile): Promise<OpenRetainedFile> {
    const extent = file.index;
    invariant(extent !== undefined, `${file.name} has no retained entries`);
    const opened = await openStateFile(disk, file);
    try {
      const bytes = new Uint8Array(file.bytes - extent.offset);
      let checksum = 0;
      for (let at = 0; at < bytes.length; at += indexBytesAtOnce) {
        const piece = bytes.subarray(at, at + indexBytesAtOnce);
        await opened
          .read(piece, extent.offset + at)
          .catch((error: unknown) => readFailed(error, file, extent.offset + at));
        checksum = crc32(piece, checksum);
      }
      if (checksum !== extent.checksum) throw damagedAt(file, extent.offset, "the index does not have its checksum");
      return new OpenRetainedFile(file, extent, opened, new FileIndex(bytes.buffer));
    } catch (error) {
      await opened.close();
      const isMalformed = error instanceof RangeError || error instanceof SyntaxError || error instanceof TypeError;
      throw isMalformed ? damagedAt(file, extent.offset, "the index cannot be decoded") : error;
    }
  }

  /** Throws STORE_CORRUPT if a block is damaged: that must never look like a key that is not there. */
  find(key: RetainedKey): EntryCursor | undefined {
    if (!this.#index.mayHave(key.hash.low, key.hash.high)) return undefined;
    try {
      return this.#search(key);
    } catch (error) {
      if (isStoreDamage(error)) this.damage ??= error;
      throw error;
    }
  }

  /** The bytes of the index, as they were when the file was opened. */
  get indexBytes(): ArrayBuffer {
    return this.#index.heads.buffer as ArrayBuffer;
  }

  #search(key: RetainedKey): EntryCursor | undefined {
    const head = headOf(key.bytes, 0);
    // Nearly always, only one block is in question.
    let low = Math.max(0, this.#index.blocksBelow(head) - 1);
    for (let high = this.#index.blocksBelow(head + 1); low < high;) {
      const block = (low + high) >>> 1;
      const found = this.#searchBlock(block, key);
      if (found === "before") high = block;
      else if (found === "after") low = block + 1;
      else return found;
    }
    return undefined;
  }

  #searchBlock(block: number, key: RetainedKey): EntryCursor | "before" | "after" | undefined {
    const offset = this.#index.offsets[block] as number;
    const length = (this.#index.offsets[block + 1] ?? this.#extent.offset) - offset;
    const bytes = length <= scratch.length ? scratch.subarray(0, length) : new Uint8Array(length);
    try {
      if (this.#opened?.readNow(bytes, offset) !== length) throw damagedAt(this.file, offset, "the block is gone");
    } catch (error) {
      readFailed(error, this.file, offset);
    }
    if (blockChecksum(bytes.subarray(blockHeadBytes), offset) !== u32At(bytes, 4)) {
      throw damagedAt(this.file, offset, "the block does not have its checksum");
    }
    const entry = new EntryCursor();
    try {
      for (let at = blockHeadBytes; at < length; at = entry.end) {
        entry.moveTo(bytes, at, length);
        if (at === blockHeadBytes && headOf(bytes, entry.keyStart) !== this.#index.heads[block]) {
          throw damagedAt(this.file, offset, "the block belongs to another file");
        }
        const order = entry.compareKey(key.bytes, 0, key.length);
        if (order > 0) return at === blockHeadBytes ? "before" : undefined;
        if (order < 0) continue;
        // An outcome keeps views of its entry.
        entry.moveTo(bytes.slice(at, entry.end), 0, entry.end - at);
        return entry;
      }
      return "after";
    } catch (error) {
      throw error instanceof DecodeError ? damagedAt(this.file, offset, error.message) : error;
    }
  }

  shareOf(slots: SlotSet | undefined): number {
    if (slots === undefined) return 1;
    const share = this.#shares.get(slots) ?? this.#index.blocksIn(slots) / this.#index.heads.length;
    this.#shares.set(slots, share);
    return share;
  }

  /** Closes the file. If a good copy has replaced it on the disk, lookups go on with that `replacement`. */
  async close(replacement?: DiskFile): Promise<void> {
    const opened = this.#opened;
    this.#opened = replacement;
    this.damage = undefined;
    await opened?.close();
  }
}
