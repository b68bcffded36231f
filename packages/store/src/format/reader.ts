/** The one reader of state files: starts, compactions, restores and searches of the history all use it. */
import { DecodeError, type Disk, type DiskFile } from "@quipu/core";
import { compareRanges, EntryCursor } from "@quipu/tables/common/store-entry";
import {
  blockBytesMax,
  blockChecksum,
  blockHeadBytes,
  damagedAt,
  type FilePart,
  openStateFile,
  readFailed,
  type StateFile,
  u32At,
} from "./state-file.ts";

/** Opens a file. The reader reads it once, from its start on, so it may be a stream. */
export type FileSource = (file: StateFile) => Promise<Pick<DiskFile, "read" | "close">>;

export function filesOn(disk: Disk): FileSource {
  return (file) => openStateFile(disk, file);
}

/** Returns a source whose files arrive in chunks of any size. */
export function filesFrom(chunksOf: (file: StateFile) => AsyncIterable<Uint8Array>): FileSource {
  return (file) => {
    const chunks = chunksOf(file)[Symbol.asyncIterator]();
    let rest: Uint8Array = new Uint8Array(0);
    const read = async (into: Uint8Array): Promise<number> => {
      for (let filled = 0; ;) {
        const count = Math.min(rest.length, into.length - filled);
        into.set(rest.subarray(0, count), filled);
        rest = rest.subarray(count);
        filled += count;
        const next = filled < into.length ? await chunks.next() : undefined;
        if (next === undefined || next.done === true) return filled;
        rest = next.value;
      }
    };
    return Promise.resolve({ read, close: async () => void (await chunks.return?.()) });
  };
}

/** The size of one read. Loading its counters takes about 2 ms, after which the event loop gets a turn. */
const readBytes = 256 * 1024;

class FileReader {
  readonly entry = new EntryCursor();
  /** The index of the file in its list. A later file has newer entries. */
  readonly index: number;
  /** The first three bytes of the key, which decide most comparisons. */
  head = 0;
  readonly #file: FilePart;
  readonly #opened: Pick<DiskFile, "read">;
  readonly #blocksEnd: number;
  #buffer = new Uint8Array(0);
  /** The offset of the buffer in the file. The other offsets are in the buffer. */
  #base: number;
  #filled = 0;
  #next = 0;
  #blockEnd = 0;
  #entries = 0;

  constructor(file: FilePart, index: number, opened: Pick<DiskFile, "read">) {
    this.#file = file;
    this.index = index;
    this.#opened = opened;
    this.#base = file.part?.start ?? 0;
    this.#blocksEnd = file.part?.end ?? file.index?.offset ?? file.bytes;
  }

  /** Moves to the next entry. Returns false if that is not in the buffer: then call {@link FileReader.fill}. */
  advance(): boolean {
    if (this.#next === this.#blockEnd && !this.#enterBlock()) return false;
    const { entry } = this;
    try {
      entry.moveTo(this.#buffer, this.#next, this.#blockEnd);
    } catch (error) {
      throw error instanceof DecodeError ? this.#damaged(error.message) : error;
    }
    this.head = (entry.prefix << 16) | entry.slot;
    this.#next = entry.end;
    this.#entries++;
    return true;
  }

  /** Lets the present entry begin a run of entries that come before `bound`. Returns the number of the others. */
  findRun(bound: EntryCursor | undefined): number {
    const count = this.entry.findRun(this.#blockEnd, bound);
    this.#entries += count;
    this.#next = Math.max(this.#next, this.entry.runEnd);
    return count;
  }

  /** Reads on, and moves to the next entry. Resolves to false at the end of the file. */
  async fill(): Promise<boolean> {
    while (this.#base + this.#next < this.#blocksEnd) {
      const rest = this.#buffer.subarray(this.#next, this.#filled);
      const size = Math.min(Math.max(readBytes, this.#nextBlockBytes()), this.#blocksEnd - this.#base - this.#next);
      if (size > this.#buffer.length) this.#buffer = new Uint8Array(size);
      this.#buffer.set(rest);
      this.#base += this.#next;
      this.#next = this.#blockEnd = 0;
      const count = await this.#opened
        .read(this.#buffer.subarray(rest.length, size), this.#base + rest.length)
        .catch((error: unknown) => readFailed(error, this.#file, this.#base));
      if (count === 0) throw this.#damaged("the file ends inside this block");
      this.#filled = rest.length + count;
      if (this.advance()) return true;
    }
    if (this.#entries === this.#file.entries || this.#file.part !== undefined) return false;
    throw this.#damaged(`the file has ${this.#entries} entries instead of ${this.#file.entries}`);
  }

  /** Returns the size of the next block, or that of its head if the buffer lacks even that. */
  #nextBlockBytes(): number {
    if (this.#filled - this.#next < blockHeadBytes) return blockHeadBytes;
    const length = u32At(this.#buffer, this.#next);
    if (length === 0 || length > blockBytesMax) throw this.#damaged(`a block of ${length} bytes`);
    return blockHeadBytes + length;
  }

  #enterBlock(): boolean {
    const start = this.#next;
    const end = start + this.#nextBlockBytes();
    if (end > this.#filled) return false;
    const checksum = blockChecksum(this.#buffer.subarray(start + blockHeadBytes, end), this.#base + start);
    if (checksum !== u32At(this.#buffer, start + 4)) throw this.#damaged("the block fails its checksum");
    this.#next = start + blockHeadBytes;
    this.#blockEnd = end;
    return true;
  }

  #damaged(what: string): Error {
    return damagedAt(this.#file, this.#base + this.#next, what);
  }
}

/**
 * Reads files as one: calls `visit` for each key in order, with the entry or deletion of the last file that has it. The
 * cursor is valid during the call, and `visit` may take more entries with `nextInRun`.
 *
 * `between` is called before each read with the number of keys so far, and may throw to end the work. Rejects with
 * STORE_CORRUPT, which names the file and the offset.
 */
export async function readNewest(
  files: readonly FilePart[],
  source: FileSource,
  visit: (entry: EntryCursor) => void,
  between?: (entries: number) => Promise<void> | void,
): Promise<void> {
  const opened: Awaited<ReturnType<FileSource>>[] = [];
  const queue = new ReaderQueue();
  const refill = async (first: FileReader): Promise<void> => {
    for (let reader: FileReader | undefined = first; reader !== undefined;) {
      await between?.(queue.visited);
      reader = (await reader.fill()) ? queue.insert(reader) : undefined;
    }
  };
  try {
    for (const [index, file] of files.entries()) {
      const each = await source(file);
      opened.push(each);
      await refill(new FileReader(file, index, each));
    }
    for (let reader = queue.drain(visit); reader !== undefined; reader = queue.drain(visit)) await refill(reader);
  } finally {
    for (const each of opened) await each.close();
  }
}

function compareKeys(left: EntryCursor, right: EntryCursor): number {
  return compareRanges(left.view, left.keyStart, left.keyEnd, right.view, right.keyStart, right.keyEnd);
}

/** Readers by their present keys, which are all different. The lowest is the last. */
class ReaderQueue {
  readonly #readers: FileReader[] = [];
  #length = 0;
  visited = 0;

  /** Visits entries until a reader has to be filled, and returns that reader. Returns undefined at the end. */
  drain(visit: (entry: EntryCursor) => void): FileReader | undefined {
    for (let last: FileReader | undefined; this.#length > 0;) {
      const reader = this.#readers[--this.#length] as FileReader;
      this.visited++;
      // Where files take turns, the search for a run would only cost time.
      if (reader === last)
        this.visited += reader.findRun(this.#length > 0 ? this.#readers[this.#length - 1]?.entry : undefined);
      last = reader;
      do visit(reader.entry);
      while (reader.entry.nextInRun());
      const empty = reader.advance() ? this.insert(reader) : reader;
      if (empty !== undefined) return empty;
    }
    return undefined;
  }

  /** Adds a reader, and skips hidden entries. Returns a reader that has to be filled before it is added, if any. */
  insert(first: FileReader): FileReader | undefined {
    for (let hidden = this.#index(first); hidden !== undefined; hidden = this.#index(hidden)) {
      if (!hidden.advance()) return hidden;
    }
    return undefined;
  }

  /** Adds a reader. If another one has the same key, only the newer one stays, and the older one is returned. */
  #index(reader: FileReader): FileReader | undefined {
    const readers = this.#readers;
    let low = 0;
    let high = this.#length;
    // A binary search that begins at the end, where the reader of the largest file nearly always stays.
    for (let at = high - 1; low < high; at = (low + high) >>> 1) {
      const other = readers[at] as FileReader;
      const order = reader.head - other.head || compareKeys(reader.entry, other.entry);
      if (order < 0) low = at + 1;
      else if (order > 0) high = at;
      else if (reader.index < other.index) return reader;
      else {
        readers[at] = reader;
        return other;
      }
    }
    for (let at = this.#length++; at > low; at--) readers[at] = readers[at - 1] as FileReader;
    readers[low] = reader;
    return undefined;
  }
}
