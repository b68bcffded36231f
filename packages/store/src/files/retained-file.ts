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
import type { ReadSlots } from "./read-slots.ts";

/** The part of an index that is read and checked in one turn of the event loop. */
const indexBytesAtOnce = 1024 * 1024;

/** A block's answer: the entry, the side on which the key is, or undefined if the file lacks it. */
type InBlock = EntryCursor | "before" | "after" | undefined;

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
  readonly #slots: ReadSlots;
  /** The blocks that are being read or wait for a slot, by their number. Lookups share them. */
  readonly #reading = new Map<number, Promise<Uint8Array>>();
  readonly #shares = new WeakMap<object, number>();

  private constructor(file: StateFile, extent: IndexExtent, opened: DiskFile, index: FileIndex, slots: ReadSlots) {
    this.#slots = slots;
    this.file = file;
    this.entries = file.entries;
    this.#extent = extent;
    this.#opened = opened;
    this.#index = index;
    this.counts = index.counts;
  }

  /** Reads the index, and none of the blocks. Rejects with STORE_CORRUPT. */
  static async open(disk: Disk, file: StateFile, slots: ReadSlots): Promise<OpenRetainedFile> {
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
      if (checksum !== extent.checksum) throw damagedAt(file, extent.offset, "the index fails its checksum");
      return new OpenRetainedFile(file, extent, opened, new FileIndex(bytes.buffer), slots);
    } catch (error) {
      await opened.close();
      const isMalformed = error instanceof RangeError || error instanceof SyntaxError || error instanceof TypeError;
      throw isMalformed ? damagedAt(file, extent.offset, "the index cannot be decoded") : error;
    }
  }

  mayHave({ hash }: RetainedKey): boolean {
    return this.#index.mayHave(hash.low, hash.high);
  }

  blockBytesOf(key: Uint8Array): number {
    return this.#bytesOf(Math.max(0, this.#index.blocksBelow(headOf(key, 0) + 1) - 1));
  }

  #bytesOf(block: number): number {
    return (this.#index.offsets[block + 1] ?? this.#extent.offset) - (this.#index.offsets[block] as number);
  }

  /** Rejects with STORE_CORRUPT if a block is damaged: that must never look like a key that is not there. */
  async find(key: Uint8Array): Promise<EntryCursor | undefined> {
    try {
      const search = this.#search(key);
      let step = search.next();
      while (step.done !== true) step = search.next(await this.#readShared(step.value));
      return step.value;
    } catch (error) {
      return this.#failed(error);
    }
  }

  /** Like {@link OpenRetainedFile.find}, but blocks the thread. For replays that serve no clients, such as a restore. */
  findNow(key: Uint8Array): EntryCursor | undefined {
    try {
      const search = this.#search(key);
      let step = search.next();
      while (step.done !== true) step = search.next(this.#readNow(step.value));
      return step.value;
    } catch (error) {
      return this.#failed(error);
    }
  }

  #failed(error: unknown): never {
    if (isStoreDamage(error)) this.damage ??= error;
    throw error;
  }

  /** The bytes of the index, as they were when the file was opened. */
  get indexBytes(): ArrayBuffer {
    return this.#index.heads.buffer as ArrayBuffer;
  }

  /** Yields the number of each block that it needs, and takes its bytes. */
  *#search(key: Uint8Array): Generator<number, EntryCursor | undefined, Uint8Array> {
    const head = headOf(key, 0);
    // Nearly always, only one block is in question.
    let low = Math.max(0, this.#index.blocksBelow(head) - 1);
    for (let high = this.#index.blocksBelow(head + 1); low < high;) {
      const block = (low + high) >>> 1;
      const found = this.#searchBlock(block, yield block, key);
      if (found === "before") high = block;
      else if (found === "after") low = block + 1;
      else return found;
    }
    return undefined;
  }

  #readShared(block: number): Promise<Uint8Array> {
    const reading =
      this.#reading.get(block) ?? this.#slots.run(() => this.#read(block).finally(() => this.#reading.delete(block)));
    this.#reading.set(block, reading);
    return reading;
  }

  /** Every block that a serving node looks into comes from here. Rejects with STORE_CORRUPT. */
  async #read(block: number): Promise<Uint8Array> {
    const [opened, { offset, bytes }] = [this.#opened, this.#roomFor(block)];
    try {
      return this.#checked(bytes, offset, await opened?.read(bytes, offset));
    } catch (error) {
      // The file was replaced by a good copy meanwhile, so the failure says nothing about it.
      return opened === this.#opened ? readFailed(error, this.file, offset) : await this.#read(block);
    }
  }

  #readNow(block: number): Uint8Array {
    const { offset, bytes } = this.#roomFor(block);
    try {
      return this.#checked(bytes, offset, this.#opened?.readNow(bytes, offset));
    } catch (error) {
      return readFailed(error, this.file, offset);
    }
  }

  #roomFor(block: number): { readonly offset: number; readonly bytes: Uint8Array } {
    return { offset: this.#index.offsets[block] as number, bytes: new Uint8Array(this.#bytesOf(block)) };
  }

  #checked(bytes: Uint8Array, offset: number, bytesRead: number | undefined): Uint8Array {
    if (bytesRead !== bytes.length) throw damagedAt(this.file, offset, "the block is gone");
    if (blockChecksum(bytes.subarray(blockHeadBytes), offset) !== u32At(bytes, 4)) {
      throw damagedAt(this.file, offset, "the block fails its checksum");
    }
    return bytes;
  }

  #searchBlock(block: number, bytes: Uint8Array, key: Uint8Array): InBlock {
    const [offset, { length }] = [this.#index.offsets[block] as number, bytes];
    const entry = new EntryCursor();
    try {
      for (let at = blockHeadBytes; at < length; at = entry.end) {
        entry.moveTo(bytes, at, length);
        if (at === blockHeadBytes && headOf(bytes, entry.keyStart) !== this.#index.heads[block]) {
          throw damagedAt(this.file, offset, "the block belongs to another file");
        }
        const order = entry.compareKey(key, 0, key.length);
        if (order > 0) return at === blockHeadBytes ? "before" : undefined;
        if (order < 0) continue;
        // An outcome keeps views of its entry, and should not keep the whole block.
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
