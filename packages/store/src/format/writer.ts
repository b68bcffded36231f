/** Writes sorted entries as a state file. */
import { crc32 } from "node:zlib";
import { ByteWriter } from "@quipu/core";
import type { EntryCursor } from "@quipu/tables/common/store-entry";
import type { IndexBuilder } from "./file-index.ts";
import {
  blockChecksum,
  blockHeadBytes,
  blocksHashOf,
  type Interval,
  type NewFile,
  newNameHash,
  type StateFile,
} from "./state-file.ts";

/** The size of one write. */
const writeBytes = 512 * 1024;

export class FileWriter {
  readonly #file: Pick<NewFile, "append" | "size">;
  readonly #blockBytes: number;
  readonly #index: IndexBuilder | undefined;
  readonly #hash = newNameHash();
  readonly #out = new ByteWriter(4096);
  /** The offset of the open block in `#out`, or -1. */
  #blockStart = -1;
  #entries = 0;

  /** A block has at most `blockBytes`, unless it has only one entry. */
  constructor(file: Pick<NewFile, "append" | "size">, blockBytes: number, index: IndexBuilder | undefined) {
    this.#file = file;
    this.#blockBytes = blockBytes;
    this.#index = index;
  }

  /** True if {@link FileWriter.flush} should be called before more is added. */
  get isFull(): boolean {
    return this.#out.length >= writeBytes;
  }

  /** Adds an entry, whose key must be above all earlier ones. */
  add(entry: EntryCursor): void {
    const out = this.#out;
    if (out.length - this.#blockStart + entry.end - entry.start > this.#blockBytes) this.#closeBlock();
    if (this.#blockStart < 0) {
      this.#blockStart = out.extend(blockHeadBytes);
      this.#index?.beginBlock(entry, this.#file.size + this.#blockStart);
    }
    out.rawFrom(entry.view, entry.start, entry.end);
    this.#index?.add(entry);
    this.#entries++;
  }

  async flush(): Promise<void> {
    this.#closeBlock();
    await this.#append(this.#out.bytes());
    this.#out.reset();
  }

  /** Writes the rest, and describes the file. `epoch` is needed for a file with an index. */
  async finish(epoch: number = 0, interval?: Interval): Promise<StateFile> {
    await this.flush();
    const index = { offset: this.#file.size, checksum: 0, blocksHash: blocksHashOf(this.#hash), epoch };
    for (const piece of this.#index?.finish(epoch, interval?.upTo ?? 0) ?? []) {
      index.checksum = crc32(piece, index.checksum);
      await this.#append(piece);
    }
    const file = {
      name: this.#hash.digest("hex"),
      bytes: this.#file.size,
      entries: this.#entries,
      ...(interval && { interval }),
    };
    return this.#index === undefined ? file : { ...file, index };
  }

  #append(bytes: Uint8Array): Promise<void> {
    this.#hash.update(bytes);
    return this.#file.append(bytes);
  }

  #closeBlock(): void {
    const start = this.#blockStart;
    if (start < 0) return;
    const entries = this.#out.bytes(start + blockHeadBytes);
    this.#out.setU32(start, entries.length);
    this.#out.setU32(start + 4, blockChecksum(entries, this.#file.size + start));
    this.#blockStart = -1;
  }
}
