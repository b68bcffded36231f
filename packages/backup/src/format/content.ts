/**
 * The format of a backup's chunks (docs/design/backup-format.md). A chunk has whole items: entries of a state, as key and
 * value, or records of a log, as position and bytes.
 */
import { ByteReader, ByteWriter, DecodeError, lsn, type Lsn, QuipuError } from "@quipu/core";

/** A chunk is complete when it has this size. The last item may make it larger. */
const chunkBytes = 256 * 1024;

/** Collects items into chunks. */
export class ChunkBuilder {
  readonly #writer = new ByteWriter(chunkBytes + 4096);

  get isFull(): boolean {
    return this.#writer.length >= chunkBytes;
  }

  get isEmpty(): boolean {
    return this.#writer.length === 0;
  }

  entry(key: Uint8Array, value: Uint8Array): void {
    this.#writer.bytesWithLength(key);
    this.#writer.bytesWithLength(value);
  }

  record(position: Lsn, record: Uint8Array): void {
    this.#writer.varint(position);
    this.#writer.bytesWithLength(record);
  }

  /** Returns the current chunk and begins the next one. */
  take(): Uint8Array {
    const chunk = this.#writer.copy();
    this.#writer.reset();
    return chunk;
  }
}

/** Yields the state entries of a chunk, as views into it. Throws BACKUP_CORRUPT. */
export function* entriesOf(chunk: Uint8Array): Generator<readonly [key: Uint8Array, value: Uint8Array], void> {
  const reader = new ByteReader();
  reader.reset(chunk);
  while (reader.remaining > 0) yield decoding(() => [reader.bytes(), reader.bytes()] as const);
}

/** Yields the log records of a chunk, as views into it. Throws BACKUP_CORRUPT. */
export function* recordsOf(chunk: Uint8Array): Generator<readonly [position: Lsn, record: Uint8Array], void> {
  const reader = new ByteReader();
  reader.reset(chunk);
  while (reader.remaining > 0) yield nextRecord(reader);
}

/** Decodes one record. It avoids a closure, because a history search reads millions of records. */
function nextRecord(reader: ByteReader): readonly [position: Lsn, record: Uint8Array] {
  try {
    return [lsn(reader.varint()), reader.bytes()];
  } catch (cause) {
    throw undecodable(cause);
  }
}

/** Returns the position of the last record in a chunk. Throws BACKUP_CORRUPT. */
export function lastPositionOf(chunk: Uint8Array): number {
  let last = 0;
  for (const [position] of recordsOf(chunk)) last = position;
  return last;
}

function decoding<Item>(read: () => Item): Item {
  try {
    return read();
  } catch (cause) {
    throw undecodable(cause);
  }
}

function undecodable(cause: unknown): unknown {
  if (!(cause instanceof DecodeError)) return cause;
  return new QuipuError("BACKUP_CORRUPT", `the backup does not decode: ${cause.message}`, { cause });
}
