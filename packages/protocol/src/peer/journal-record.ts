/**
 * Encoding of one record of a Multi-Paxos group in the write-ahead log. Slots are accepted in any order and more than
 * once, so each record names its slot, and the last record of a slot counts.
 */
import type { Entry, LogIndex } from "@quipu/consensus";
import { ByteReader } from "@quipu/core";
import { finished, writerFor } from "./blocks.ts";
import { entryBytesBound, readEntry, writeEntry } from "./entry.ts";
import { decodeWhole, positive } from "./fields.ts";

export type JournalRecord =
  /** Slot `entry.index` holds this entry, accepted in ballot `entry.term`. */
  | { readonly kind: "entry"; readonly entry: Entry }
  /** All slots from here on are empty. */
  | { readonly kind: "cut"; readonly from: LogIndex };

/** Written instead of a slot number: the position of the cut follows, and no entry. */
const cutMark = 0;

/** Size of a slot number, which is a safe integer. */
const slotBytesMax = 8;

/** Encodes an `entry` without a wrapper object, because this runs for every record of the log. */
export function encodeJournalEntry(entry: Entry): Uint8Array {
  const writer = writerFor(slotBytesMax + entryBytesBound(entry));
  positive.write(writer, entry.index);
  writeEntry(writer, entry);
  return finished(writer);
}

/** Encodes a `cut`. */
export function encodeJournalCut(from: LogIndex): Uint8Array {
  const writer = writerFor(1 + slotBytesMax);
  writer.varint(cutMark);
  positive.write(writer, from);
  return finished(writer);
}

const sharedReader = new ByteReader();

/** Undefined unless {@link encodeJournalRecord} could have produced `bytes`. A record's data is a view of `bytes`. */
export function decodeJournalRecord(bytes: Uint8Array): JournalRecord | undefined {
  return decodeWhole(bytes, sharedReader, (reader): JournalRecord => {
    const slot = reader.varint();
    if (slot === cutMark) return { kind: "cut", from: positive.read(reader) as LogIndex };
    return { kind: "entry", entry: readEntry(reader, slot as LogIndex) };
  });
}
