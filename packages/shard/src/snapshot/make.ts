/**
 * Creates a state snapshot from the state store, page by page, so that it blocks neither the machine nor the event
 * loop.
 */
import { crc32 } from "node:zlib";
import { ByteWriter, type KeyValueView, type Lsn, QuipuError } from "@quipu/core";
import type { Checkpointer } from "../checkpoint/checkpointer.ts";
import { type SnapshotBytes, writeEnd, writeEntry, writeHead } from "../checkpoint/snapshot-format.ts";
import { stateRange } from "../checkpoint/state-keys.ts";
import type { SnapshotSettings } from "./settings.ts";
import type { OfferedSnapshot } from "./source.ts";

export interface MakeSnapshotOptions {
  readonly checkpointer: Pick<Checkpointer, "viewState">;
  readonly settings: Pick<SnapshotSettings, "snapshotBytesMax" | "chunkBytes">;
  /** Called as soon as the position of the snapshot is known. Returns the total size of the records applied so far. */
  readonly onPosition: (position: Lsn) => number;
}

/** Returns undefined if the store has no log start for the current state. */
export async function makeSnapshot(options: MakeSnapshotOptions): Promise<OfferedSnapshot | undefined> {
  const { checkpointer, settings } = options;
  const { logStart, ...content } = await checkpointer.viewState();
  const recordBytesBefore = options.onPosition(content.position);
  if (logStart === undefined) {
    await content.view.close();
    return undefined;
  }
  const { snapshotBytesMax, chunkBytes } = settings;
  const bytes = await ViewedSnapshot.of(content, { snapshotBytesMax, markBytes: chunkBytes });
  return { bytes, logStart, recordBytesBefore };
}

export interface SnapshotContent {
  readonly position: Lsn;
  readonly stateHash: string;
  /** A view of the store at that position. The snapshot owns it from now on. */
  readonly view: KeyValueView;
}

export interface SnapshotSizes {
  /** See {@link SnapshotSettings.snapshotBytesMax}. */
  readonly snapshotBytesMax: number;
  /** Distance between two places at which reading can begin: the usual size of a piece. */
  readonly markBytes: number;
}

/**
 * A place at which reading can begin: the snapshot offset and the store key of the item that contains a multiple of
 * `markBytes`.
 */
interface Mark {
  readonly offset: number;
  readonly key: Uint8Array;
}

const [firstKey, afterLastKey] = stateRange;

/**
 * A snapshot whose bytes stay in the state store. It is read once to find out its length and checksum, and then again,
 * piece by piece, whenever a piece is sent. A view of the store shows the same entries each time, while checkpoints go
 * on.
 *
 * Memory: a key for each `markBytes`, and the pieces that are being read.
 */
export class ViewedSnapshot implements SnapshotBytes {
  readonly position: Lsn;
  readonly #content: SnapshotContent;
  readonly #sizes: SnapshotSizes;
  readonly #marks: Mark[] = [];
  #totalBytes = 0;
  #checksum = 0;
  #entries = 0;

  private constructor(content: SnapshotContent, sizes: SnapshotSizes) {
    this.position = content.position;
    this.#content = content;
    this.#sizes = sizes;
  }

  /** Reads the whole state once. Rejects with OVERLOADED if the snapshot would exceed its size limit. */
  static async of(content: SnapshotContent, sizes: SnapshotSizes): Promise<ViewedSnapshot> {
    const snapshot = new ViewedSnapshot(content, sizes);
    try {
      await snapshot.#scan();
      return snapshot;
    } catch (error) {
      await content.view.close();
      throw error;
    }
  }

  get totalBytes(): number {
    return this.#totalBytes;
  }

  get checksum(): number {
    return this.#checksum;
  }

  async read(offset: number, length: number): Promise<Uint8Array> {
    const end = Math.min(offset + length, this.#totalBytes);
    const mark = this.#marks[Math.floor(offset / this.#sizes.markBytes)];
    if (mark === undefined || end <= offset) return new Uint8Array(0);
    const wanted = end - mark.offset;
    const writer = new ByteWriter(wanted + 4096);
    if (mark.offset === 0) this.#writeHead(writer);
    for await (const page of this.#content.view.entries(mark.key, afterLastKey)) {
      for (const [key, value] of page) {
        if (writer.length < wanted) writeEntry(writer, key, value);
      }
      if (writer.length >= wanted) break;
    }
    if (writer.length < wanted) writeEnd(writer, this.#entries);
    if (writer.length < wanted) {
      throw new QuipuError("STORE_CORRUPT", `the state store has lost entries of the state at ${this.position}`);
    }
    return writer.bytes().slice(offset - mark.offset, wanted);
  }

  close(): Promise<void> {
    return this.#content.view.close();
  }

  async #scan(): Promise<void> {
    const writer = new ByteWriter(4096);
    this.#writeHead(writer);
    this.#mark(0, writer, firstKey);
    for await (const page of this.#content.view.entries(...stateRange)) {
      for (const [key, value] of page) {
        const from = writer.length;
        writeEntry(writer, key, value);
        this.#entries += 1;
        this.#mark(from, writer, key);
      }
      this.#take(writer);
    }
    const from = writer.length;
    writeEnd(writer, this.#entries);
    this.#mark(from, writer, afterLastKey);
    this.#take(writer);
  }

  #writeHead(writer: ByteWriter): void {
    writeHead(writer, this.#content.position, this.#content.stateHash);
  }

  /** Adds the marks that fall into the writer's last item, which begins at offset `from` of the writer. */
  #mark(from: number, writer: ByteWriter, key: Uint8Array): void {
    const end = this.#totalBytes + writer.length;
    while (this.#marks.length * this.#sizes.markBytes < end) {
      this.#marks.push({ offset: this.#totalBytes + from, key: key.slice() });
    }
  }

  #take(writer: ByteWriter): void {
    this.#checksum = crc32(writer.bytes(), this.#checksum);
    this.#totalBytes += writer.length;
    writer.reset();
    const { snapshotBytesMax } = this.#sizes;
    if (this.#totalBytes > snapshotBytesMax) {
      const text = `the state is larger than the limit of ${snapshotBytesMax} bytes for a snapshot`;
      throw new QuipuError("OVERLOADED", text);
    }
  }
}
