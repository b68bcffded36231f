/**
 * The format of a state snapshot: one stream with all entries of a machine in key order. Equal states at equal
 * positions give equal bytes on every node, so a transfer can continue with another node.
 *
 * Little-endian: "QSS1", u32 format, f64 position, 8 bytes state hash; then for each entry varint key length, key,
 * varint value length, value; then a key length of 0 (no key is empty) and f64 number of entries. A CRC-32 of the whole
 * stream is sent separately. Sessions, idempotency entries, writers, log time and expiry are entries too.
 */
import { ByteReader, ByteWriter, DecodeError, lsn, type Lsn, QuipuError } from "@quipu/core";

const magic = 0x3153_5351;
const format = 1;
const headBytes = 24;
const hashDigits = 16;

/** Identifies a snapshot. */
export interface SnapshotIdentity {
  readonly position: Lsn;
  readonly totalBytes: number;
  /** CRC-32 of the whole snapshot. */
  readonly checksum: number;
}

export function isSameSnapshot(left: SnapshotIdentity, right: SnapshotIdentity): boolean {
  return left.position === right.position && left.totalBytes === right.totalBytes && left.checksum === right.checksum;
}

/** A snapshot that can be read in any order. */
export interface SnapshotBytes extends SnapshotIdentity {
  /**
   * Returns `length` bytes from `offset` on; fewer only at the end. Rejects if the state store cannot be read any more.
   */
  read(offset: number, length: number): Promise<Uint8Array>;
  /** Must be called when the snapshot is no longer needed. */
  close(): Promise<void>;
}

export function writeHead(writer: ByteWriter, position: Lsn, stateHash: string): void {
  writer.u32(magic);
  writer.u32(format);
  writer.f64(position);
  for (let at = 0; at < hashDigits; at += 2) writer.u8(Number.parseInt(stateHash.slice(at, at + 2), 16));
}

export function writeEntry(writer: ByteWriter, key: Uint8Array, value: Uint8Array): void {
  writer.bytesWithLength(key);
  writer.bytesWithLength(value);
}

export function writeEnd(writer: ByteWriter, entries: number): void {
  writer.varint(0);
  writer.f64(entries);
}

export interface SnapshotHead {
  readonly position: Lsn;
  readonly stateHash: string;
}

/** Key and value, as views of the bytes. */
export type SnapshotEntry = readonly [key: Uint8Array, value: Uint8Array];

/** An item that is longer than this is damage. Values have at most a few megabytes. */
const itemBytesMax = 64 * 1024 * 1024;

/**
 * Reads a received snapshot, chunk by chunk. Rejects with STORE_CORRUPT if the bytes are not a valid snapshot.
 */
export class SnapshotReader {
  readonly #chunks: AsyncIterator<Uint8Array>;
  readonly #reader = new ByteReader();
  readonly #isUnchecked: boolean;
  /** The buffered bytes, starting at the first unread item. */
  #bytes: Uint8Array = new Uint8Array(0);
  #entries = 0;
  #isOver = false;

  /** `isUnchecked`: for tests only; treats undecodable bytes as the end. */
  constructor(chunks: AsyncIterator<Uint8Array>, isUnchecked: boolean = false) {
    this.#chunks = chunks;
    this.#isUnchecked = isUnchecked;
  }

  /** Reads the head of the snapshot. Must be called first. */
  async head(): Promise<SnapshotHead> {
    while (this.#bytes.length < headBytes && (await this.#more()));
    return decoding(() => {
      this.#reader.reset(this.#bytes);
      const head = readHead(this.#reader);
      this.#bytes = this.#bytes.subarray(headBytes);
      return head;
    });
  }

  /** Returns the next entries, or undefined after the last. */
  async next(): Promise<readonly SnapshotEntry[] | undefined> {
    try {
      while (!this.#isOver) {
        const entries = this.#decode();
        if (entries.length > 0) return entries;
        if (this.#isOver) break;
        if (!(await this.#more())) throw corrupt("it ends too early");
      }
      if (await this.#more()) throw corrupt("there is more after its end");
      return undefined;
    } catch (error) {
      if (this.#isUnchecked) return undefined;
      throw error;
    }
  }

  /** Decodes all complete entries in the buffered bytes. */
  #decode(): readonly SnapshotEntry[] {
    const entries: SnapshotEntry[] = [];
    const reader = this.#reader;
    reader.reset(this.#bytes);
    let read = 0;
    try {
      while (!this.#isOver) {
        const key = reader.bytes();
        if (key.length === 0) this.#end(reader.f64() - this.#entries - entries.length);
        else entries.push([key, reader.bytes()]);
        read = this.#bytes.length - reader.remaining;
      }
    } catch (error) {
      // The rest of the item is in the next chunk.
      if (!(error instanceof DecodeError)) throw error;
    }
    this.#entries += entries.length;
    this.#bytes = this.#bytes.subarray(read);
    if (this.#isOver && this.#bytes.length > 0) throw corrupt(`${this.#bytes.length} bytes too many`);
    return entries;
  }

  #end(missing: number): void {
    if (missing !== 0) throw corrupt(`${missing} entries are missing`);
    this.#isOver = true;
  }

  async #more(): Promise<boolean> {
    if (this.#bytes.length > itemBytesMax) throw corrupt("an entry is too long");
    const next = await this.#chunks.next();
    if (next.done === true) return false;
    const joined = new Uint8Array(this.#bytes.length + next.value.length);
    joined.set(this.#bytes);
    joined.set(next.value, this.#bytes.length);
    this.#bytes = joined;
    return true;
  }
}

function readHead(reader: ByteReader): SnapshotHead {
  if (reader.remaining < headBytes || reader.u32() !== magic) throw new DecodeError("not a snapshot");
  const found = reader.u32();
  if (found !== format) throw new DecodeError(`format ${found}, expected ${format}`);
  const position = reader.f64();
  if (!Number.isSafeInteger(position) || position < 0) throw new DecodeError(`position ${position}`);
  let stateHash = "";
  while (stateHash.length < hashDigits) stateHash += reader.u8().toString(16).padStart(2, "0");
  return { position: lsn(position), stateHash };
}

function decoding<Result>(action: () => Result): Result {
  try {
    return action();
  } catch (error) {
    if (!(error instanceof DecodeError)) throw error;
    throw corrupt(error.message, error);
  }
}

function corrupt(text: string, cause?: unknown): QuipuError {
  return new QuipuError("STORE_CORRUPT", `cannot decode a state snapshot: ${text}`, { cause });
}
