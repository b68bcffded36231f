/**
 * Encoding of log entries, the same in the write-ahead log and in messages: kind, term, content. The index is known
 * from the context. A record is encoded once, by the leader that proposes it. Every message and every member's log then
 * gets a copy of those bytes.
 */
import type { Entry, LogIndex, Term } from "@quipu/consensus";
import { ByteReader, type ByteWriter, unreachable } from "@quipu/core";
import { finished, finishedToKeep, keepable, writerFor } from "./blocks.ts";
import { decodeWhole, outOfBounds, positive, refuse } from "./fields.ts";
import { configurationBytesMax, configurationCodec } from "./group-state.ts";

/** First byte of an entry. These numbers are on disk: never reuse one. */
const entryKind = { record: 1, noop: 2, configuration: 3, seal: 4 } as const;

/** Kind and term of the smallest entry. */
export const entryBytesMin = 2;

/** Upper bound for an entry without its record or configuration: kind, term, length. */
const entryOverheadBytesMax = 1 + 8 + 8;

/** Upper bound for the size that {@link writeEntry} writes. */
export function entryBytesBound(entry: Entry): number {
  if (entry.kind === "record") return entryOverheadBytesMax + entry.data.length;
  return entry.kind === "configuration" ? entryOverheadBytesMax + configurationBytesMax : entryOverheadBytesMax;
}

/** The entry of a record, with its encoding. That is private, so that a copy under another term does not inherit it. */
class EncodedEntry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly kind = "record";
  readonly data: Uint8Array;
  readonly #bytes: Uint8Array;

  /** `bytes` end with the record. */
  constructor(index: LogIndex, term: Term, bytes: Uint8Array, recordBytes: number) {
    this.index = index;
    this.term = term;
    this.data = bytes.subarray(bytes.length - recordBytes);
    this.#bytes = bytes;
  }

  static bytesOf(entry: Entry): Uint8Array | undefined {
    return #bytes in entry ? entry.#bytes : undefined;
  }
}

/** Makes the entry for a proposed record, and encodes it. */
export function encodedEntry(index: LogIndex, term: Term, data: Uint8Array): Entry {
  const writer = writerFor(entryOverheadBytesMax + data.length);
  writeEntry(writer, { index, term, kind: "record", data });
  return new EncodedEntry(index, term, finishedToKeep(writer), data.length);
}

export function writeEntry(writer: ByteWriter, entry: Entry): void {
  const encoded = EncodedEntry.bytesOf(entry);
  if (encoded !== undefined) return writer.raw(encoded);
  if (entry.term === 0) outOfBounds("term of an entry", entry.term);
  writer.u8(entryKind[entry.kind]);
  writer.varint(entry.term);
  switch (entry.kind) {
    case "record":
      writer.bytesWithLength(entry.data);
      return;
    case "configuration":
      configurationCodec.write(writer, entry.configuration);
      return;
    case "noop":
    case "seal":
      return;
    default:
      unreachable(entry);
  }
}

/** A record's data may be a view of the reader's bytes. */
export function readEntry(reader: ByteReader, index: LogIndex): Entry {
  const start = reader.position;
  const kind = reader.u8();
  const term = positive.read(reader) as Term;
  switch (kind) {
    case entryKind.record: {
      const recordBytes = reader.skipBytes();
      return new EncodedEntry(index, term, keepable(reader.source.subarray(start, reader.position)), recordBytes);
    }
    case entryKind.noop:
      return { index, term, kind: "noop" };
    case entryKind.configuration:
      return { index, term, kind: "configuration", configuration: configurationCodec.read(reader) };
    case entryKind.seal:
      return { index, term, kind: "seal" };
    default:
      return refuse(`entry of kind ${kind}`);
  }
}

const sharedReader = new ByteReader();

/** Encodes an entry as a record of the write-ahead log, which is stored at `entry.index`. The bytes are read-only. */
export function encodeEntry(entry: Entry): Uint8Array {
  const encoded = EncodedEntry.bytesOf(entry);
  if (encoded !== undefined) return encoded;
  const writer = writerFor(entryBytesBound(entry));
  writeEntry(writer, entry);
  return finished(writer);
}

/**
 * Undefined unless {@link encodeEntry} could have produced `bytes`. A record's data may be a view of `bytes`, which
 * then belong to the entry and must not be changed.
 */
export function decodeEntry(index: LogIndex, bytes: Uint8Array): Entry | undefined {
  if (!(Number.isSafeInteger(index) && index >= 1)) outOfBounds("index of an entry", index);
  return decodeWhole(bytes, sharedReader, (reader) => readEntry(reader, index));
}
